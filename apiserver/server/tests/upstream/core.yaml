apiVersion: v1
kind: Pod
metadata: {name: full, namespace: default, labels: {app: web}, annotations: {note: "a b"}, finalizers: [example.com/keep]}
spec:
  activeDeadlineSeconds: 600
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions: [{key: zone, operator: In, values: [a, b]}]
          matchFields: [{key: metadata.name, operator: In, values: [n1]}]
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 5
        preference: {matchExpressions: [{key: gen, operator: Gt, values: ["3"]}]}
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: zone
        namespaces: [default]
        matchLabelKeys: [app]
        labelSelector: {matchLabels: {tier: db}, matchExpressions: [{key: x, operator: Exists}]}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 7
        podAffinityTerm: {topologyKey: host, namespaceSelector: {matchLabels: {a: b}}, labelSelector: {matchLabels: {app: web}}}
  automountServiceAccountToken: false
  serviceAccountName: default
  dnsPolicy: None
  dnsConfig: {nameservers: [1.2.3.4], searches: [a.b], options: [{name: ndots, value: "2"}]}
  enableServiceLinks: true
  hostAliases: [{ip: 10.0.0.1, hostnames: [a.b]}]
  hostname: web
  subdomain: sub
  imagePullSecrets: [{name: pull}]
  nodeSelector: {disk: ssd}
  os: {name: linux}
  preemptionPolicy: PreemptLowerPriority
  readinessGates: [{conditionType: example.com/ready}]
  restartPolicy: Always
  schedulingGates: [{name: example.com/gate}]
  securityContext:
    fsGroup: 2000
    fsGroupChangePolicy: OnRootMismatch
    runAsUser: 1000
    runAsGroup: 1000
    runAsNonRoot: true
    supplementalGroups: [5]
    supplementalGroupsPolicy: Merge
    seccompProfile: {type: Localhost, localhostProfile: a/b.json}
    appArmorProfile: {type: RuntimeDefault}
    seLinuxOptions: {level: "s0:c1"}
    sysctls: [{name: net.ipv4.ip_local_port_range, value: "1 2"}]
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 20
  tolerations:
  - {key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 5}
  - {key: c, operator: Exists, effect: NoSchedule}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, minDomains: 2, labelSelector: {matchLabels: {app: web}}, matchLabelKeys: [ver], nodeAffinityPolicy: Honor, nodeTaintsPolicy: Ignore}
  initContainers:
  - name: init
    image: busybox
    command: [sh]
  - name: side
    image: busybox
    restartPolicy: Always
    startupProbe: {exec: {command: [a]}}
  containers:
  - name: main
    image: "registry.local/web:v1"
    imagePullPolicy: IfNotPresent
    command: [a, b]
    args: [c]
    workingDir: /x
    tty: true
    stdin: true
    stdinOnce: true
    ports: [{name: http, containerPort: 80, protocol: TCP}, {name: dns, containerPort: 53, protocol: UDP, hostPort: 5353, hostIP: 127.0.0.1}]
    env:
    - {name: A, value: b}
    - {name: B, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: C, valueFrom: {resourceFieldRef: {containerName: main, resource: limits.cpu, divisor: 1m}}}
    - {name: D, valueFrom: {configMapKeyRef: {name: cm, key: k, optional: true}}}
    - {name: E, valueFrom: {secretKeyRef: {name: s, key: k}}}
    envFrom: [{prefix: P_, configMapRef: {name: cm}}, {secretRef: {name: s, optional: true}}]
    resources: {limits: {cpu: "1", memory: 1Gi, example.com/dev: "1"}, requests: {cpu: 500m, memory: 512Mi, ephemeral-storage: 1Gi}}
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    lifecycle: {postStart: {exec: {command: [x]}}, preStop: {httpGet: {path: /stop, port: http, scheme: HTTPS, host: a, httpHeaders: [{name: X-A, value: b}]}}}
    livenessProbe: {httpGet: {path: /, port: 80}, initialDelaySeconds: 1, periodSeconds: 2, timeoutSeconds: 3, failureThreshold: 4, successThreshold: 1, terminationGracePeriodSeconds: 5}
    readinessProbe: {tcpSocket: {port: http}, successThreshold: 2}
    startupProbe: {grpc: {port: 90, service: s}}
    securityContext:
      capabilities: {add: [NET_ADMIN], drop: [ALL]}
      allowPrivilegeEscalation: true
      readOnlyRootFilesystem: true
      procMount: Default
      privileged: false
      runAsUser: 5
    terminationMessagePath: /dev/t
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - {name: cm, mountPath: /cm, readOnly: true, recursiveReadOnly: IfPossible}
    - {name: empty, mountPath: /e, subPath: a/b}
    - {name: sec, mountPath: /s, subPathExpr: "$(A)"}
    - {name: host, mountPath: /h, mountPropagation: HostToContainer}
    volumeDevices: [{name: blk, devicePath: /dev/x}]
  volumes:
  - {name: cm, configMap: {name: cm, defaultMode: 420, optional: true, items: [{key: k, path: p/q, mode: 384}]}}
  - {name: empty, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: sec, secret: {secretName: s, items: [{key: k, path: p}]}}
  - {name: host, hostPath: {path: /h, type: Directory}}
  - {name: blk, persistentVolumeClaim: {claimName: c, readOnly: false}}
  - name: proj
    projected:
      defaultMode: 256
      sources:
      - serviceAccountToken: {path: tok, expirationSeconds: 3600, audience: a}
      - configMap: {name: cm, items: [{key: k, path: x}]}
      - secret: {name: s}
      - downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}]}
      - clusterTrustBundle: {name: b, path: ctb}
  - {name: down, downwardAPI: {items: [{path: cpu, resourceFieldRef: {containerName: main, resource: requests.cpu}}, {path: n, fieldRef: {fieldPath: "metadata.annotations['note']"}, mode: 256}]}}
  - {name: nfs, nfs: {server: s, path: /p}}
  - {name: csi, csi: {driver: d.example.com, fsType: ext4, volumeAttributes: {a: b}, nodePublishSecretRef: {name: x}}}
  - {name: eph, ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: fast}}}}
  - {name: img, image: {reference: "registry.local/data:v1", pullPolicy: IfNotPresent}}
  - {name: iscsi, iscsi: {targetPortal: 1.2.3.4, iqn: "iqn.2015-02.example.com:test", lun: 0}}
  - {name: fc, fc: {targetWWNs: ["x"], lun: 1}}
  - {name: rbd, rbd: {monitors: [m], image: i}}
  - {name: cephfs, cephfs: {monitors: [m], path: /}}
  - {name: git, gitRepo: {repository: r, directory: d}}
  - {name: gce, gcePersistentDisk: {pdName: p, partition: 1}}
  - {name: az, azureFile: {secretName: s, shareName: x}}
status: {phase: Running, observedGeneration: 1, podIP: 10.0.0.1, podIPs: [{ip: 10.0.0.1}], hostIP: 10.0.0.2, hostIPs: [{ip: 10.0.0.2}], conditions: [{type: a.io/b, status: "True", observedGeneration: 1}]}
---
apiVersion: v1
kind: Pod
metadata: {name: small, namespace: default}
spec: {containers: [{name: c, image: busybox}], hostNetwork: true, hostPID: true, hostIPC: true, nodeName: n1, priorityClassName: system-node-critical, serviceAccountName: default, resourceClaims: [{name: r, resourceClaimName: x}], setHostnameAsFQDN: true, schedulerName: own}
---
apiVersion: v1
kind: Pod
metadata: {generateName: gen-, namespace: default}
spec: {containers: [{name: c, image: busybox, resources: {claims: [{name: r}], limits: {cpu: 1, memory: 1Gi}}}], resources: {limits: {cpu: 2}, requests: {cpu: 1, memory: 1Gi}}, resourceClaims: [{name: r, resourceClaimTemplateName: t}], restartPolicy: Never}
---
apiVersion: v1
kind: Service
metadata: {name: cluster, namespace: default, labels: {a: b}}
spec:
  selector: {app: web}
  type: ClusterIP
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
  internalTrafficPolicy: Local
  publishNotReadyAddresses: true
  externalIPs: [1.2.3.4]
  ipFamilyPolicy: SingleStack
  ipFamilies: [IPv4]
  trafficDistribution: PreferClose
  ports: [{name: http, port: 80, targetPort: web, protocol: TCP, appProtocol: http}, {name: dns, port: 53, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: lb, namespace: default}
spec:
  selector: {app: web}
  type: LoadBalancer
  externalTrafficPolicy: Local
  healthCheckNodePort: 31234
  allocateLoadBalancerNodePorts: true
  loadBalancerClass: example.com/lb
  loadBalancerSourceRanges: [10.0.0.0/8]
  loadBalancerIP: 1.2.3.4
  ports: [{port: 80, nodePort: 30080}]
---
apiVersion: v1
kind: Service
metadata: {name: ext, namespace: default}
spec: {type: ExternalName, externalName: a.example.com}
---
apiVersion: v1
kind: Service
metadata: {name: headless, namespace: default}
spec: {clusterIP: None, clusterIPs: [None], selector: {a: b}, ports: [{port: 1}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: cm, namespace: default}
data: {a: b, c.d: e}
binaryData: {x: AAEC}
immutable: false
---
apiVersion: v1
kind: Secret
metadata: {name: sec, namespace: default}
type: Opaque
data: {a: Yg==}
stringData: {c: d}
immutable: false
---
apiVersion: v1
kind: Secret
metadata: {name: tls, namespace: default}
type: kubernetes.io/tls
data: {tls.crt: Yg==, tls.key: Yg==}
---
apiVersion: v1
kind: Secret
metadata: {name: docker, namespace: default}
type: kubernetes.io/dockerconfigjson
data: {.dockerconfigjson: e30=}
---
apiVersion: v1
kind: Secret
metadata: {name: basic, namespace: default}
type: kubernetes.io/basic-auth
data: {username: Yg==, password: Yg==}
---
apiVersion: v1
kind: Secret
metadata: {name: ssh, namespace: default}
type: kubernetes.io/ssh-auth
data: {ssh-privatekey: Yg==}
---
apiVersion: v1
kind: Secret
metadata: {name: satok, namespace: default, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Namespace
metadata: {name: team, labels: {a: b}}
spec: {finalizers: [kubernetes]}
status: {phase: Active}
---
apiVersion: v1
kind: Node
metadata: {name: node-a, labels: {zone: a}}
spec:
  podCIDR: 10.1.0.0/24
  podCIDRs: [10.1.0.0/24]
  providerID: p://x
  taints: [{key: a, value: b, effect: NoSchedule}]
  unschedulable: true
status: {capacity: {cpu: "4", memory: 8Gi, pods: "110"}, allocatable: {cpu: "4", memory: 8Gi, pods: "110"}, addresses: [{type: InternalIP, address: 1.2.3.4}], conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pv, labels: {a: b}}
spec:
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: fast
  volumeMode: Filesystem
  mountOptions: [ro]
  claimRef: {namespace: default, name: pvc}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n]}]}]}}
  local: {path: /data, fsType: ext4}
status: {phase: Bound}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvcsi}
spec:
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteMany, ReadOnlyMany]
  persistentVolumeReclaimPolicy: Delete
  csi: {driver: d.example.com, volumeHandle: h, fsType: ext4, readOnly: true, volumeAttributes: {a: b}, controllerPublishSecretRef: {name: a, namespace: b}, nodeStageSecretRef: {name: a, namespace: b}, nodePublishSecretRef: {name: a, namespace: b}, controllerExpandSecretRef: {name: a, namespace: b}, nodeExpandSecretRef: {name: a, namespace: b}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvnfs}
spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteMany], nfs: {server: s, path: /p}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pvc, namespace: default}
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: fast
  volumeMode: Filesystem
  volumeName: pv
  selector: {matchLabels: {a: b}, matchExpressions: [{key: k, operator: NotIn, values: [v]}]}
  resources: {requests: {storage: 1Gi}, limits: {storage: 2Gi}}
status: {phase: Bound, capacity: {storage: 1Gi}, allocatedResources: {storage: 1Gi}, allocatedResourceStatuses: {storage: NodeResizePending}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pvcsnap, namespace: default}
spec:
  accessModes: [ReadWriteOncePod]
  storageClassName: fast
  volumeAttributesClassName: gold
  dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Endpoints
metadata: {name: eps, namespace: default}
subsets:
- addresses: [{ip: 10.0.0.1, hostname: a, nodeName: n, targetRef: {kind: Pod, name: p, namespace: default}}]
  notReadyAddresses: [{ip: 10.0.0.2}]
  ports: [{name: http, port: 80, protocol: TCP, appProtocol: http}]
---
apiVersion: v1
kind: Event
metadata: {name: ev, namespace: default}
involvedObject: {kind: Pod, namespace: default, name: p, apiVersion: v1, uid: u, fieldPath: "spec.containers{c}"}
reason: Started
message: m
source: {component: kubelet, host: n}
type: Normal
count: 1
firstTimestamp: "2026-01-01T00:00:00Z"
lastTimestamp: "2026-01-01T00:00:00Z"
---
apiVersion: v1
kind: LimitRange
metadata: {name: lr, namespace: team-limits}
spec:
  limits:
  - {type: Container, max: {cpu: "2", memory: 2Gi}, min: {cpu: 10m}, default: {cpu: "1"}, defaultRequest: {cpu: 100m}, maxLimitRequestRatio: {cpu: "20"}}
  - {type: Pod, max: {cpu: "4"}}
  - {type: PersistentVolumeClaim, max: {storage: 10Gi}, min: {storage: 1Gi}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: rq, namespace: team-limits}
spec:
  hard: {pods: "10", requests.cpu: "4", count/deployments.apps: "5"}
  scopes: [NotTerminating]
status: {hard: {pods: "2"}, used: {pods: "1"}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: rq2, namespace: team-limits}
spec:
  hard: {pods: "10"}
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sa, namespace: default}
automountServiceAccountToken: false
imagePullSecrets: [{name: x}]
secrets: [{name: y}]
---
apiVersion: v1
kind: PodTemplate
metadata: {name: pt, namespace: default}
template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: rc, namespace: default}
spec: {replicas: 2, minReadySeconds: 3, selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}
status: {replicas: 3, fullyLabeledReplicas: 2, readyReplicas: 2, availableReplicas: 1}
