kind: AdmissionConfiguration
apiVersion: apiserver.config.k8s.io/v1
plugins:
- name: EventRateLimit
  configuration:
    kind: Configuration
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    limits:
    - {type: Namespace, qps: 50, burst: 100, cacheSize: 2000}
    - {type: SourceAndObject, qps: 1, burst: 10}
- name: ImagePolicyWebhook
  configuration:
    imagePolicy: {kubeConfigFile: $dir/webhook.kubeconfig, allowTTL: 50, denyTTL: 50, retryBackoff: 500, defaultAllow: false}
- name: PodNodeSelector
  configuration:
    podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: pool=common, narrow: "pool=own,disk=ssd"}
- name: PodTolerationRestriction
  configuration:
    kind: Configuration
    apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1
    default: [{key: common, operator: Exists, effect: NoSchedule}]
    whitelist:
    - {operator: Exists, effect: NoSchedule}
    - {operator: Exists, effect: NoExecute, tolerationSeconds: 60}
