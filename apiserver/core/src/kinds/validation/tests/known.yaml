# The cluster's names: CoreDNS.
kind: Deployment
metadata:
  name: coredns
  labels: {k8s-app: kube-dns, kubernetes.io/name: CoreDNS}
spec:
  strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      priorityClassName: system-cluster-critical
      serviceAccountName: coredns
      tolerations: [{key: CriticalAddonsOnly, operator: Exists}]
      nodeSelector: {kubernetes.io/os: linux}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector: {matchExpressions: [{key: k8s-app, operator: In, values: [kube-dns]}]}
            topologyKey: kubernetes.io/hostname
      dnsPolicy: Default
      containers:
      - name: coredns
        image: registry.k8s.io/coredns/coredns:v1.12.0
        resources: {limits: {memory: 170Mi}, requests: {cpu: 100m, memory: 70Mi}}
        args: [-conf, /etc/coredns/Corefile]
        volumeMounts: [{name: config-volume, mountPath: /etc/coredns, readOnly: true}]
        ports:
        - {containerPort: 53, name: dns, protocol: UDP}
        - {containerPort: 53, name: dns-tcp, protocol: TCP}
        - {containerPort: 9153, name: metrics, protocol: TCP}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}
          readOnlyRootFilesystem: true
        livenessProbe:
          httpGet: {path: /health, port: 8080, scheme: HTTP}
          initialDelaySeconds: 60
          timeoutSeconds: 5
          successThreshold: 1
          failureThreshold: 5
        readinessProbe: {httpGet: {path: /ready, port: 8181, scheme: HTTP}}
      volumes:
      - name: config-volume
        configMap: {name: coredns, items: [{key: Corefile, path: Corefile}]}
---
kind: Service
metadata: {name: kube-dns, annotations: {prometheus.io/port: "9153", prometheus.io/scrape: "true"}}
spec:
  selector: {k8s-app: kube-dns}
  clusterIP: 10.96.0.10
  ports:
  - {name: dns, port: 53, protocol: UDP}
  - {name: dns-tcp, port: 53, protocol: TCP}
  - {name: metrics, port: 9153, protocol: TCP}
---
# On each node, as privileged as can be: a network's agent.
kind: DaemonSet
metadata: {name: calico-node, labels: {k8s-app: calico-node}}
spec:
  selector: {matchLabels: {k8s-app: calico-node}}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}
  template:
    metadata: {labels: {k8s-app: calico-node}}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      hostNetwork: true
      tolerations:
      - {effect: NoSchedule, operator: Exists}
      - {key: CriticalAddonsOnly, operator: Exists}
      - {effect: NoExecute, operator: Exists}
      serviceAccountName: calico-node
      terminationGracePeriodSeconds: 0
      priorityClassName: system-node-critical
      initContainers:
      - name: upgrade-ipam
        image: docker.io/calico/cni:v3.29.0
        command: [/opt/cni/bin/calico-ipam, -upgrade]
        envFrom: [{configMapRef: {name: kubernetes-services-endpoint, optional: true}}]
        env:
        - {name: KUBERNETES_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: CALICO_NETWORKING_BACKEND, valueFrom: {configMapKeyRef: {name: calico-config, key: calico_backend}}}
        volumeMounts:
        - {mountPath: /var/lib/cni/networks, name: host-local-net-dir}
        - {mountPath: /host/opt/cni/bin, name: cni-bin-dir}
        securityContext: {privileged: true}
      containers:
      - name: calico-node
        image: docker.io/calico/node:v3.29.0
        env:
        - {name: WAIT_FOR_DATASTORE, value: "true"}
        - {name: IP, value: autodetect}
        - {name: FELIX_IPINIPMTU, valueFrom: {configMapKeyRef: {name: calico-config, key: veth_mtu}}}
        securityContext: {privileged: true}
        resources: {requests: {cpu: 250m}}
        lifecycle: {preStop: {exec: {command: [/bin/calico-node, -shutdown]}}}
        livenessProbe:
          exec: {command: [/bin/calico-node, -felix-live, -bird-live]}
          periodSeconds: 10
          initialDelaySeconds: 10
          failureThreshold: 6
          timeoutSeconds: 10
        volumeMounts:
        - {mountPath: /lib/modules, name: lib-modules, readOnly: true}
        - {mountPath: /run/xtables.lock, name: xtables-lock, readOnly: false}
        - {mountPath: /sys/fs/bpf, name: bpffs, mountPropagation: Bidirectional}
      volumes:
      - {name: lib-modules, hostPath: {path: /lib/modules}}
      - {name: xtables-lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
      - {name: bpffs, hostPath: {path: /sys/fs/bpf, type: Directory}}
      - {name: cni-bin-dir, hostPath: {path: /opt/cni/bin, type: DirectoryOrCreate}}
      - {name: host-local-net-dir, hostPath: {path: /var/lib/cni/networks}}
---
# What is measured on nodes: the Prometheus node exporter, behind a proxy for those who may.
kind: DaemonSet
metadata: {name: node-exporter}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: node-exporter, app.kubernetes.io/part-of: kube-prometheus}}
  template:
    metadata:
      annotations: {kubectl.kubernetes.io/default-container: node-exporter}
      labels: {app.kubernetes.io/name: node-exporter, app.kubernetes.io/part-of: kube-prometheus, app.kubernetes.io/version: 1.8.2}
    spec:
      automountServiceAccountToken: true
      hostNetwork: true
      hostPID: true
      securityContext: {runAsGroup: 65534, runAsNonRoot: true, runAsUser: 65534}
      containers:
      - name: node-exporter
        image: quay.io/prometheus/node-exporter:v1.8.2
        args: [--web.listen-address=127.0.0.1:9100, --path.rootfs=/host/root]
        resources: {limits: {cpu: 250m, memory: 180Mi}, requests: {cpu: 102m, memory: 180Mi}}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {add: [SYS_TIME], drop: [ALL]}, readOnlyRootFilesystem: true}
        volumeMounts: [{mountPath: /host/root, mountPropagation: HostToContainer, name: root, readOnly: true}]
      - name: kube-rbac-proxy
        image: quay.io/brancz/kube-rbac-proxy:v0.18.1
        env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
        ports: [{containerPort: 9100, hostPort: 9100, name: https}]
      volumes: [{hostPath: {path: /}, name: root}]
---
# A way into the cluster: ingress-nginx.
kind: Service
metadata: {name: ingress-nginx-controller}
spec:
  externalTrafficPolicy: Local
  ipFamilies: [IPv4]
  ipFamilyPolicy: SingleStack
  ports:
  - {appProtocol: http, name: http, port: 80, protocol: TCP, targetPort: http}
  - {appProtocol: https, name: https, port: 443, protocol: TCP, targetPort: https}
  selector: {app.kubernetes.io/name: ingress-nginx}
  type: LoadBalancer
---
kind: Job
metadata: {name: ingress-nginx-admission-create}
spec:
  template:
    metadata: {name: ingress-nginx-admission-create, labels: {app.kubernetes.io/name: ingress-nginx}}
    spec:
      containers:
      - name: create
        image: registry.k8s.io/ingress-nginx/kube-webhook-certgen:v1.4.4@sha256:a9f03b34a3cbfbb26d103a14046ab2c5130a80c3d69d526ff8063d2b37b9fd3f
        imagePullPolicy: IfNotPresent
        args: [create, "--host=ingress-nginx-controller-admission,ingress-nginx-controller-admission.$(POD_NAMESPACE).svc"]
        env: [{name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}]
        securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      restartPolicy: OnFailure
      serviceAccountName: ingress-nginx-admission
---
kind: ValidatingWebhookConfiguration
metadata: {name: ingress-nginx-admission}
webhooks:
- admissionReviewVersions: [v1]
  clientConfig: {service: {name: ingress-nginx-controller-admission, namespace: ingress-nginx, path: /networking/v1/ingresses, port: 443}}
  failurePolicy: Fail
  matchPolicy: Equivalent
  name: validate.nginx.ingress.kubernetes.io
  rules: [{apiGroups: [networking.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [ingresses]}]
  sideEffects: None
---
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx}
---
kind: Ingress
metadata: {name: shop, annotations: {cert-manager.io/cluster-issuer: letsencrypt, nginx.ingress.kubernetes.io/rewrite-target: /$2}}
spec:
  ingressClassName: nginx
  tls: [{hosts: [shop.example.com, "*.shop.example.com"], secretName: shop-tls}]
  rules:
  - host: shop.example.com
    http:
      paths:
      - {path: "/api(/|$)(.*)", pathType: ImplementationSpecific, backend: {service: {name: api, port: {number: 80}}}}
      - {path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - host: "*.shop.example.com"
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]}
---
# A database as charts install it.
kind: StatefulSet
metadata: {name: postgresql}
spec:
  serviceName: postgresql-hl
  replicas: 3
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {}}
  selector: {matchLabels: {app.kubernetes.io/instance: db, app.kubernetes.io/component: primary}}
  template:
    metadata: {labels: {app.kubernetes.io/instance: db, app.kubernetes.io/component: primary}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector: {matchLabels: {app.kubernetes.io/instance: db}}
              topologyKey: kubernetes.io/hostname
            weight: 1
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app.kubernetes.io/instance: db}}}
      securityContext: {fsGroup: 1001, fsGroupChangePolicy: Always, supplementalGroups: [], sysctls: []}
      containers:
      - name: postgresql
        image: docker.io/bitnami/postgresql:17.2.0
        env:
        - {name: BITNAMI_DEBUG, value: "false"}
        - {name: POSTGRES_PASSWORD_FILE, value: /opt/secrets/password}
        - {name: MY_MEMORY, valueFrom: {resourceFieldRef: {containerName: postgresql, resource: limits.memory, divisor: 1Mi}}}
        ports: [{name: tcp-postgresql, containerPort: 5432}]
        livenessProbe:
          exec: {command: [/bin/sh, -c, exec pg_isready -U "postgres" -h 127.0.0.1 -p 5432]}
          failureThreshold: 6
        startupProbe: {tcpSocket: {port: tcp-postgresql}, failureThreshold: 30}
        resources: {limits: {cpu: 150m, ephemeral-storage: 2Gi, memory: 192Mi}, requests: {cpu: 100m, ephemeral-storage: 50Mi, memory: 128Mi}}
        securityContext: {runAsUser: 1001, runAsGroup: 1001, seLinuxOptions: {}, privileged: false, seccompProfile: {type: RuntimeDefault}}
        volumeMounts:
        - {name: empty-dir, mountPath: /tmp, subPath: tmp-dir}
        - {name: empty-dir, mountPath: /opt/bitnami/postgresql/conf, subPath: app-conf-dir}
        - {name: dshm, mountPath: /dev/shm}
        - {name: data, mountPath: /bitnami/postgresql}
        - {name: password, mountPath: /opt/secrets/}
      volumes:
      - {name: empty-dir, emptyDir: {}}
      - {name: dshm, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
      - {name: password, secret: {secretName: postgresql, defaultMode: 256, items: [{key: postgres-password, path: password}]}}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
---
kind: Service
metadata: {name: postgresql-hl}
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  ports: [{name: tcp-postgresql, port: 5432, targetPort: tcp-postgresql}]
  selector: {app.kubernetes.io/instance: db}
---
kind: PodDisruptionBudget
metadata: {name: postgresql}
spec: {maxUnavailable: 1, selector: {matchLabels: {app.kubernetes.io/instance: db}}}
---
kind: NetworkPolicy
metadata: {name: postgresql}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/instance: db}}
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress: [{ports: [{port: 5432}], from: [{namespaceSelector: {}, podSelector: {matchLabels: {db-client: "true"}}}, {ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]
---
kind: CronJob
metadata: {name: backup}
spec:
  schedule: "@daily"
  timeZone: Europe/Zurich
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      ttlSecondsAfterFinished: 86400
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: dump
            image: postgres:17
            command: [sh, -c, "pg_dump -Fc > /backup/$(date +%F)"]
            volumeMounts: [{name: backup, mountPath: /backup}]
          volumes: [{name: backup, persistentVolumeClaim: {claimName: backup}}]
---
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 10
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}
  - {type: Pods, pods: {metric: {name: http_requests_per_second}, target: {type: AverageValue, averageValue: 500m}}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 300, policies: [{type: Percent, value: 10, periodSeconds: 60}]}}
---
# Storage of a cloud, and of a node.
kind: StorageClass
metadata: {name: gp3, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: ebs.csi.aws.com
parameters: {type: gp3, csi.storage.k8s.io/fstype: ext4}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: topology.kubernetes.io/zone, values: [eu-central-1a]}]}]
---
kind: PersistentVolume
metadata: {name: pvc-5dca9ff3-8a9e-4bd5-b4a4-0f2ae4ea5a5e, annotations: {pv.kubernetes.io/provisioned-by: ebs.csi.aws.com}}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 8Gi}
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, name: data-postgresql-0, namespace: default, uid: 5dca9ff3, resourceVersion: "7"}
  csi: {driver: ebs.csi.aws.com, fsType: ext4, volumeHandle: vol-0123456789abcdef0, volumeAttributes: {storage.kubernetes.io/csiProvisionerIdentity: 1-8081-ebs.csi.aws.com}}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [eu-central-1a]}]}]}}
  persistentVolumeReclaimPolicy: Delete
  storageClassName: gp3
  volumeMode: Filesystem
---
# A pod as a mesh leaves it: a sidecar that starts first, tokens of its own, names of files.
kind: Pod
metadata:
  generateName: web-7c5ddbdf54-
  annotations: {sidecar.istio.io/status: '{"initContainers":["istio-init"]}'}
  labels: {app: web, pod-template-hash: 7c5ddbdf54, service.istio.io/canonical-name: web}
spec:
  hostname: web
  subdomain: web-hl
  serviceAccountName: default
  hostAliases: [{ip: 127.0.0.1, hostnames: [foo.local, bar.local]}]
  dnsConfig: {options: [{name: ndots, value: "2"}, {name: edns0}], searches: [corp.example.com]}
  enableServiceLinks: false
  imagePullSecrets: [{name: registry}]
  initContainers:
  - name: istio-init
    image: docker.io/istio/proxyv2:1.24.0
    securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW], drop: [ALL]}, runAsUser: 0, runAsNonRoot: false, privileged: false}
  - name: istio-proxy
    image: docker.io/istio/proxyv2:1.24.0
    restartPolicy: Always
    ports: [{containerPort: 15090, name: http-envoy-prom, protocol: TCP}]
    startupProbe: {httpGet: {path: /healthz/ready, port: 15021}, failureThreshold: 600, periodSeconds: 1}
    lifecycle: {postStart: {exec: {command: [pilot-agent, wait]}}}
    env:
    - {name: ISTIO_META_APP_CONTAINERS, value: web}
    - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
    - {name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: "0"}}}
    volumeMounts:
    - {name: istio-token, mountPath: /var/run/secrets/tokens}
    - {name: istio-podinfo, mountPath: /etc/istio/pod}
  containers:
  - name: web
    image: web
    lifecycle: {preStop: {sleep: {seconds: 5}}}
    readinessProbe: {grpc: {port: 9000}}
    resources: {limits: {nvidia.com/gpu: 1, hugepages-2Mi: 4Mi, memory: 1Gi, cpu: "1"}}
  volumes:
  - name: istio-token
    projected:
      defaultMode: 420
      sources:
      - {serviceAccountToken: {audience: istio-ca, expirationSeconds: 43200, path: istio-token}}
      - {configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}}
  - name: istio-podinfo
    downwardAPI:
      items:
      - {path: labels, fieldRef: {fieldPath: metadata.labels}}
      - {path: app, fieldRef: {fieldPath: "metadata.labels['app']"}}
      - {path: cpu, resourceFieldRef: {containerName: web, resource: limits.cpu, divisor: 1m}}
  - {name: scratch, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
---
kind: ClusterRole
metadata: {name: "system:aggregated-metrics-reader", labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}
rules:
- {apiGroups: [metrics.k8s.io], resources: [pods, nodes], verbs: [get, list, watch]}
- {nonResourceURLs: [/metrics, /healthz/*], verbs: [get]}
---
kind: RoleBinding
metadata: {name: "cert-manager:leaderelection"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "cert-manager:leaderelection"}
subjects: [{kind: ServiceAccount, name: cert-manager, namespace: cert-manager}, {kind: User, apiGroup: rbac.authorization.k8s.io, name: alice@example.com}]
---
kind: Secret
metadata: {name: sh.helm.release.v1.web.v1, labels: {owner: helm, status: deployed}}
type: helm.sh/release.v1
data: {release: SDRzSUFBQUE=}
---
kind: Lease
metadata: {name: cert-manager-controller}
spec: {holderIdentity: cert-manager-7d_0b1c, leaseDurationSeconds: 60, leaseTransitions: 0, acquireTime: "2026-01-01T00:00:00.000000Z", renewTime: "2026-01-01T00:00:00.000000Z"}
---
kind: ResourceQuota
metadata: {name: team}
spec: {hard: {requests.cpu: "10", limits.memory: 20Gi, pods: "50", count/deployments.apps: "20", gp3.storageclass.storage.k8s.io/requests.storage: 1Ti, services.loadbalancers: "2"}}
---
kind: LimitRange
metadata: {name: team}
spec: {limits: [{type: Container, default: {cpu: 500m, memory: 512Mi}, defaultRequest: {cpu: 100m, memory: 128Mi}, max: {cpu: "4"}}, {type: PersistentVolumeClaim, min: {storage: 1Gi}}]}
---
kind: PriorityClass
metadata: {name: batch}
value: -100
preemptionPolicy: Never
---
kind: RuntimeClass
metadata: {name: gvisor}
handler: runsc
overhead: {podFixed: {memory: 64Mi}}
---
kind: CSIDriver
metadata: {name: ebs.csi.aws.com}
spec: {attachRequired: true, podInfoOnMount: false, fsGroupPolicy: File, volumeLifecycleModes: [Persistent]}
---
kind: Endpoints
metadata: {name: outside}
subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 5432, name: db}]}]
---
kind: EndpointSlice
metadata: {name: web-x1, labels: {kubernetes.io/service-name: web, endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io}}
addressType: IPv4
ports: [{name: "", port: 80, protocol: TCP}]
endpoints: [{addresses: [10.0.0.1], conditions: {ready: true}, nodeName: n1, zone: a, hints: {forZones: [{name: a}]}}]
---
# What a cluster itself makes.
kind: PersistentVolume
metadata: {name: pvc-1, finalizers: [keelson.dev/folder], annotations: {pv.kubernetes.io/provisioned-by: local}}
spec:
  capacity: {storage: 8Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: local-path
  volumeMode: Filesystem
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, name: data, namespace: default, uid: u}
  local: {path: /var/lib/volumes/pvc-1}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}
---
kind: EndpointSlice
metadata: {generateName: web-, labels: {kubernetes.io/service-name: web, service.kubernetes.io/headless: ""}}
addressType: IPv4
endpoints: []
ports: []
---
kind: Pod
metadata:
  name: db-0
  labels: {apps.kubernetes.io/pod-index: "0", controller-revision-hash: db-6f5c8d, statefulset.kubernetes.io/pod-name: db-0}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: u, controller: true, blockOwnerDeletion: true}]
spec:
  hostname: db-0
  subdomain: db
  serviceAccountName: default
  serviceAccount: default
  priority: 0
  preemptionPolicy: PreemptLowerPriority
  containers: [{name: main, image: "db:1", volumeMounts: [{name: data, mountPath: /data}, {name: kube-api-access-x1, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}]}]
  tolerations:
  - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
  - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data-db-0}}
  - name: kube-api-access-x1
    projected:
      sources:
      - {serviceAccountToken: {expirationSeconds: 3607, path: token}}
      - {configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}}
      - {downwardAPI: {items: [{path: namespace, fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}]}}
---
# What is new in specs.
kind: Pod
metadata: {name: more}
spec:
  terminationGracePeriodSeconds: 0
  runtimeClassName: usual
  restartPolicy: Never
  volumes:
  - {name: tools, image: {reference: "example.com/demo:1", pullPolicy: Never}}
  - {name: trust, projected: {sources: [{clusterTrustBundle: {name: friends, path: ca.pem}}]}}
  - {name: notes, emptyDir: {sizeLimit: 1Mi}}
  containers:
  - name: main
    image: example.com/demo:1
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
    volumeMounts: [{name: tools, mountPath: /tools}, {name: trust, mountPath: /trust}, {name: notes, mountPath: /notes}]
---
kind: Pod
metadata: {name: bounded}
spec:
  hostUsers: false
  restartPolicy: Never
  shareProcessNamespace: true
  resources: {limits: {memory: 48Mi}}
  dnsPolicy: None
  hostname: front
  subdomain: site
  setHostnameAsFQDN: true
  dnsConfig: {nameservers: [192.0.2.53], searches: [my.domain], options: [{name: ndots, value: "2"}]}
  containers: [{name: main, image: "demo:1", ports: [{containerPort: 8080, hostPort: 31999}]}]
---
kind: Pod
metadata: {name: lamp}
spec:
  resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]
  containers: [{name: main, image: "demo:1", resources: {limits: {example.org/lamp: 1}, claims: [{name: gpu}]}}]
---
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "@every 1s"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "work:1"}]}}}}
---
kind: Job
metadata: {name: five}
spec:
  completions: 5
  parallelism: 2
  completionMode: Indexed
  backoffLimitPerIndex: 1
  podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}, {action: FailJob, onExitCodes: {operator: In, values: [42]}}]}
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: "work:1"}]}}
---
kind: Node
metadata: {name: n1, labels: {kubernetes.io/hostname: n1}}
spec: {podCIDR: 10.244.0.0/24, podCIDRs: [10.244.0.0/24], providerID: "own://1", taints: [{key: node.cloudprovider.kubernetes.io/uninitialized, value: "true", effect: NoSchedule}]}
---
kind: CSINode
metadata: {name: n1}
spec: {drivers: [{name: ebs.csi.aws.com, nodeID: i-0123, topologyKeys: [topology.ebs.csi.aws.com/zone], allocatable: {count: 25}}]}
---
kind: ClusterTrustBundle
metadata: {name: friends}
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBOjCB7aADAgECAhRxYE4b/tBh4Vw97AyyuGGsonNGHTAFBgMrZXAwEjEQMA4G
    A1UEAwwHZnJpZW5kczAgFw0yNjEyMjUwOTU2MzdaGA8yMTI2MTIwMTA5NTYzN1ow
    EjEQMA4GA1UEAwwHZnJpZW5kczAqMAUGAytlcAMhAEr8AQEDSAgfaCwuJdWbyfPK
    FFQj/YsNA8wNv8ORj7Bco1MwUTAdBgNVHQ4EFgQUwl4WXMh9yJkrDr2g/KGemtfF
    WgswHwYDVR0jBBgwFoAUwl4WXMh9yJkrDr2g/KGemtfFWgswDwYDVR0TAQH/BAUw
    AwEB/zAFBgMrZXADQQCCkNx6WfOJygYpALHAc5ESZAaCSAYAS5S1sq5mc4Z80rst
    6YJCU5l4rMziYgmt9kq9ySc27eav8q+lmD/+XwwB
    -----END CERTIFICATE-----
