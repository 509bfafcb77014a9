apiVersion: apps/v1
kind: Deployment
metadata: {name: dep, namespace: default, labels: {a: b}}
spec:
  replicas: 3
  minReadySeconds: 5
  paused: true
  progressDeadlineSeconds: 100
  revisionHistoryLimit: 5
  selector: {matchLabels: {app: web}, matchExpressions: [{key: app, operator: In, values: [web]}]}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 1}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: "i:v1", ports: [{containerPort: 80}], resources: {requests: {cpu: 100m}}}], restartPolicy: Always}
status: {replicas: 3, updatedReplicas: 2, readyReplicas: 2, availableReplicas: 1, unavailableReplicas: 2, terminatingReplicas: 1, collisionCount: 1, observedGeneration: 1}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sts, namespace: default}
spec:
  replicas: 3
  serviceName: db
  minReadySeconds: 2
  ordinals: {start: 3}
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
  revisionHistoryLimit: 4
  selector: {matchLabels: {app: db}}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: c, image: "i:v1", volumeMounts: [{name: data, mountPath: /d}]}]}
status: {replicas: 3, updatedReplicas: 2, readyReplicas: 2, currentReplicas: 1, availableReplicas: 1, collisionCount: 1, observedGeneration: 1}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: ds, namespace: default}
spec:
  minReadySeconds: 2
  revisionHistoryLimit: 4
  selector: {matchLabels: {app: ds}}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 0, maxSurge: 10%}}
  template:
    metadata: {labels: {app: ds}}
    spec: {containers: [{name: c, image: "i:v1"}]}
status: {currentNumberScheduled: 1, numberMisscheduled: 1, desiredNumberScheduled: 1, numberReady: 1, updatedNumberScheduled: 1, numberAvailable: 1, numberUnavailable: 1}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: rs, namespace: default}
spec:
  replicas: 2
  minReadySeconds: 2
  selector: {matchLabels: {app: rs}}
  template:
    metadata: {labels: {app: rs}}
    spec: {containers: [{name: c, image: "i:v1"}]}
status: {replicas: 3, fullyLabeledReplicas: 2, readyReplicas: 2, availableReplicas: 1}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: cr, namespace: default}
revision: 3
data: {a: b}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job, namespace: default}
spec:
  activeDeadlineSeconds: 100
  backoffLimit: 4
  completionMode: Indexed
  completions: 4
  parallelism: 2
  podReplacementPolicy: Failed
  suspend: true
  ttlSecondsAfterFinished: 10
  podFailurePolicy:
    rules:
    - {action: FailJob, onExitCodes: {containerName: c, operator: In, values: [1, 2]}}
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  successPolicy: {rules: [{succeededIndexes: "0-1", succeededCount: 1}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}
status: {active: 2, ready: 1, succeeded: 1, failed: 1, terminating: 1, startTime: "2001-01-01T00:00:00Z", uncountedTerminatedPods: {succeeded: [a], failed: [b]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: jobidx, namespace: default}
spec:
  backoffLimitPerIndex: 1
  maxFailedIndexes: 2
  completionMode: Indexed
  completions: 4
  managedBy: example.com/own
  manualSelector: true
  selector: {matchLabels: {x: y}}
  template: {metadata: {labels: {x: y}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: cj, namespace: default}
spec:
  schedule: "*/5 * * * *"
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 2
  successfulJobsHistoryLimit: 3
  startingDeadlineSeconds: 100
  suspend: false
  jobTemplate: {metadata: {labels: {a: b}}, spec: {backoffLimit: 2, template: {spec: {restartPolicy: OnFailure, containers: [{name: c, image: i}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: hpa2, namespace: default}
spec:
  minReplicas: 1
  maxReplicas: 5
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: ContainerResource, containerResource: {name: cpu, container: c, target: {type: AverageValue, averageValue: 100m}}}
  - {type: Pods, pods: {metric: {name: m, selector: {matchLabels: {a: b}}}, target: {type: AverageValue, averageValue: "5"}}}
  - {type: Object, object: {describedObject: {kind: Service, name: s, apiVersion: v1}, metric: {name: m}, target: {type: Value, value: "5"}}}
  - {type: External, external: {metric: {name: m}, target: {type: Value, value: "5"}}}
  behavior:
    scaleUp: {stabilizationWindowSeconds: 5, selectPolicy: Max, policies: [{type: Pods, value: 4, periodSeconds: 15}]}
    scaleDown: {stabilizationWindowSeconds: 300, selectPolicy: Min, policies: [{type: Percent, value: 10, periodSeconds: 60}]}
status: {currentReplicas: 1, desiredReplicas: 2}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: hpa1, namespace: default}
spec: {minReplicas: 1, maxReplicas: 5, targetCPUUtilizationPercentage: 50, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: pdb, namespace: default}
spec: {minAvailable: 50%, selector: {matchLabels: {a: b}}, unhealthyPodEvictionPolicy: AlwaysAllow}
status: {disruptionsAllowed: 1, currentHealthy: 1, desiredHealthy: 1, expectedPods: 1, conditions: [{type: Ready, status: "True", reason: Fine, message: m, observedGeneration: 1, lastTransitionTime: "2001-01-01T00:00:00Z"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: pdb2, namespace: default}
spec: {maxUnavailable: 1, selector: {}}
