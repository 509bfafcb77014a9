kind: AdmissionConfiguration
apiVersion: apiserver.config.k8s.io/v1
plugins:
- name: PodSecurity
  configuration:
    kind: PodSecurityConfiguration
    apiVersion: pod-security.admission.config.k8s.io/v1
    defaults: {enforce: baseline, enforce-version: v1.30, warn: baseline, warn-version: v1.25, audit: restricted}
    exemptions:
      usernames: [root]
      namespaces: [kube-system, free, open, plain]
      runtimeClasses: [kata]
- name: MutatingAdmissionWebhook
  configuration: {kind: WebhookAdmissionConfiguration, apiVersion: apiserver.config.k8s.io/v1, kubeConfigFile: $dir/mutating.yaml}
- name: ValidatingAdmissionWebhook
  configuration: {kind: WebhookAdmissionConfiguration, apiVersion: apiserver.config.k8s.io/v1, kubeConfigFile: $dir/validating.yaml}
