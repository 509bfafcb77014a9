# Something for nearly each of kube-controller-manager's controllers, with text that encoders spell in different ways.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: t}, spec: {hard: {pods: "100", count/jobs.batch: "50", services: "9", requests.storage: 10Gi}}}
- {apiVersion: v1, kind: LimitRange, metadata: {name: l, namespace: t}, spec: {limits: [{type: Container, default: {cpu: "0.01", memory: 1e7}}]}}
- {apiVersion: apps/v1, kind: Deployment, metadata: {name: d, namespace: t}, spec: {replicas: 3, selector: {matchLabels: {a: d}}, template: {metadata: {labels: {a: d}, annotations: {x: "<é&\u2028>"}}, spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "0.005"}}, ports: [{containerPort: 80, name: w}], securityContext: {}}], volumes: [{name: v, emptyDir: {sizeLimit: 1500Mi}}]}}}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: ds, namespace: t}, spec: {selector: {matchLabels: {a: ds}}, template: {metadata: {labels: {a: ds}}, spec: {containers: [{name: c, image: i, args: ["é\t\b\x01\x7f/ a && b < c"], securityContext: {runAsUser: 2000000000}}]}}}}
- {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s, namespace: t}, spec: {replicas: 2, serviceName: h, selector: {matchLabels: {a: s}}, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, template: {metadata: {labels: {a: s}}, spec: {containers: [{name: c, image: i, args: ["a && b < c"]}]}}, volumeClaimTemplates: [{metadata: {name: v}, spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: p1}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /none}}}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: p2}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: a.io, volumeHandle: h}}}
- {apiVersion: v1, kind: ReplicationController, metadata: {name: rc, namespace: t}, spec: {replicas: 1, template: {metadata: {labels: {a: rc}}, spec: {containers: [{name: c, image: i}]}}}}
- {apiVersion: v1, kind: Service, metadata: {name: d, namespace: t}, spec: {type: LoadBalancer, trafficDistribution: PreferClose, selector: {a: d}, ports: [{port: 80, targetPort: w}]}}
- {apiVersion: v1, kind: Service, metadata: {name: h, namespace: t}, spec: {clusterIP: None, selector: {a: s}}}
- {apiVersion: v1, kind: Service, metadata: {name: m, namespace: t}, spec: {ports: [{port: 80}]}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: m, namespace: t}, subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b, namespace: t}, spec: {maxUnavailable: 1, selector: {matchLabels: {a: d}}}}
- {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a, namespace: t}, spec: {minReplicas: 4, maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}
- {apiVersion: batch/v1, kind: Job, metadata: {name: j, namespace: t}, spec: {completionMode: Indexed, completions: 3, parallelism: 2, activeDeadlineSeconds: 15, backoffLimitPerIndex: 1, ttlSecondsAfterFinished: 5, template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: c, namespace: t}, spec: {schedule: "* * * * *", timeZone: Europe/Berlin, jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}
- {apiVersion: v1, kind: Secret, metadata: {name: k, namespace: t, annotations: {kubernetes.io/service-account.name: default}}, type: kubernetes.io/service-account-token}
- {apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: g}, spec: {config: [{opaque: {driver: a.io, parameters: {z: "<1>", a: 1.5}}}]}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: g}, spec: {driver: a.io, nodeName: hollow-0, pool: {name: p, generation: 1, resourceSliceCount: 1}, devices: [{name: d}]}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: g, namespace: t}, spec: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: g}}]}}}}
- {apiVersion: v1, kind: Pod, metadata: {name: g, namespace: t}, spec: {resourceClaims: [{name: g, resourceClaimTemplateName: g}], containers: [{name: c, image: i}]}}
- {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: more}, spec: {cidrs: [10.97.0.0/24]}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: v}, spec: {matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]}, validations: [{expression: "object.spec.replicaz < 5"}]}}
---
apiVersion: v1
kind: Secret
metadata: {name: token, namespace: t, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
