# What is observed of objects, and what few of them ask for.
apiVersion: v1
kind: Pod
metadata: {name: seldom, namespace: default, ownerReferences: [{apiVersion: v1, kind: Node, name: m, uid: u, controller: true}]}
spec:
  hostUsers: false
  serviceAccount: a
  securityContext: {seLinuxChangePolicy: Recursive, windowsOptions: {gmsaCredentialSpecName: g, gmsaCredentialSpec: s, runAsUserName: u}}
  affinity:
    podAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: k, labelSelector: {}, mismatchLabelKeys: [a]}}]}
    podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: k}]}
  resourceClaims: [{name: r, resourceClaimTemplateName: t}]
  volumes:
  - {name: v, projected: {sources: [{clusterTrustBundle: {signerName: a.io/s, labelSelector: {}, path: p}}, {secret: {name: s, items: [{key: k, path: q}]}}]}}
  - {name: w, secret: {secretName: s, defaultMode: 1}}
  - {name: x, downwardAPI: {defaultMode: 1, items: [{path: p, fieldRef: {apiVersion: v1, fieldPath: metadata.name}}]}}
  initContainers: [{name: i, image: i}]
  containers:
  - name: c
    image: i
    lifecycle: {preStop: {sleep: {seconds: 1}}, postStart: {tcpSocket: {port: 1}}}
    resources: {claims: [{name: r, request: a}], limits: {a.io/g: 1}}
    securityContext: {runAsGroup: 1, appArmorProfile: {type: Localhost, localhostProfile: p}, seccompProfile: {type: RuntimeDefault}}
status:
  qosClass: BestEffort
  nominatedNodeName: m
  resourceClaimStatuses: [{name: r, resourceClaimName: c}]
  extendedResourceClaimStatus: {resourceClaimName: e, requestMappings: [{containerName: c, resourceName: a.io/g, requestName: q}]}
  initContainerStatuses: [{name: i, state: {terminated: {exitCode: 0}}}]
  containerStatuses:
  - {name: c, restartCount: 1, user: {linux: {uid: 1, gid: 1, supplementalGroups: [1]}}, allocatedResourcesStatus: [{name: "claim:r/a", resources: [{resourceID: d, health: Healthy}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: windows, namespace: default}
spec: {os: {name: windows}, hostNetwork: true, containers: [{name: c, image: i, securityContext: {windowsOptions: {hostProcess: true}}}]}
---
apiVersion: v1
kind: Node
metadata: {name: seldom}
spec: {externalID: e}
status:
  daemonEndpoints: {kubeletEndpoint: {Port: 1}}
  nodeInfo: {swap: {capacity: 1}}
  config: {error: e}
  volumesAttached: [{name: v, devicePath: p}]
---
apiVersion: v1
kind: Service
metadata: {name: balanced, namespace: default}
spec: {type: LoadBalancer, clusterIP: 10.96.0.77, allocateLoadBalancerNodePorts: false, ports: [{port: 1}]}
status: {loadBalancer: {ingress: [{ip: 192.0.2.1, ipMode: VIP, hostname: a.example, ports: [{port: 1, protocol: TCP}]}]}}
---
apiVersion: v1
kind: Event
metadata: {name: series, namespace: default}
involvedObject: {kind: Pod, name: p, namespace: default}
eventTime: "2001-01-01T00:00:00.000000Z"
action: a
reason: r
reportingComponent: a.io/c
reportingInstance: i
series: {count: 2, lastObservedTime: "2001-01-01T00:00:00.000000Z"}
---
apiVersion: batch/v1
kind: Job
metadata: {name: done, namespace: default}
spec: {completionMode: Indexed, completions: 3, backoffLimitPerIndex: 1, template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}
status:
  completedIndexes: "0-1"
  failedIndexes: "2"
  startTime: "2001-01-01T00:00:00Z"
  completionTime: "2001-01-02T00:00:00Z"
  conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: tolerant, namespace: default}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, maxReplicas: 2, behavior: {scaleUp: {tolerance: "0.1"}}}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: preferring, namespace: default}
spec: {preferredHolder: a, strategy: OldestEmulationVersion}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hinted, namespace: default}
addressType: IPv4
endpoints: [{addresses: [10.0.0.1], hints: {forNodes: [{name: m}]}, deprecatedTopology: {a: b}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: narrow}
spec:
  policyName: none
  validationActions: [Audit]
  paramRef: {selector: {matchLabels: {a: b}}, parameterNotFoundAction: Allow}
  matchResources:
    matchPolicy: Exact
    objectSelector: {matchLabels: {a: b}}
    excludeResourceRules: [{operations: [CREATE], apiGroups: [a.io], apiVersions: [v1], resources: [things], resourceNames: [a], scope: Cluster}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: conditional}
spec:
  reinvocationPolicy: IfNeeded
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConditions: [{name: c, expression: "true"}]
  variables: [{name: v, expression: "1"}]
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [a.io], apiVersions: [v1], resources: [things]}]}
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: knots.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: knots, singular: knot, kind: Knot, listKind: KnotList}
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {name: s, namespace: m, path: /a, port: 1}}}}
  versions:
  - name: v1
    served: true
    storage: true
    deprecated: true
    deprecationWarning: w
    additionalPrinterColumns: [{name: A, type: integer, format: int32, jsonPath: .a}]
    subresources: {scale: {specReplicasPath: .spec.a, statusReplicasPath: .status.a, labelSelectorPath: .status.s}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          map: {type: object, additionalProperties: {type: string, pattern: a, nullable: true}, x-kubernetes-map-type: atomic}
          list: {type: array, uniqueItems: false, items: {type: integer, multipleOf: 2}}
          inner: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
          either:
            type: object
            properties: {a: {type: string, maxLength: 9}}
            oneOf: [{required: [a]}, {not: {required: [a]}}]
            x-kubernetes-validations: [{rule: "oldSelf.hasValue()", optionalOldSelf: true, fieldPath: .a, reason: FieldValueForbidden, messageExpression: self.a}]
---
apiVersion: v1
kind: Pod
metadata: {name: whole, namespace: default}
spec:
  resources: {requests: {cpu: 1}, limits: {cpu: 2, memory: 1Gi}}
  initContainers: [{name: s, image: i, restartPolicy: Always, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}]
  containers: [{name: c, image: i, readinessProbe: {tcpSocket: {host: h, port: 1}}, securityContext: {seLinuxOptions: {user: u}}}]
status: {conditions: [{type: a.io/c, status: "True", observedGeneration: 1}], resize: InProgress, hostIP: 10.0.0.1, hostIPs: [{ip: 10.0.0.1}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: failed, namespace: default}
spec: {managedBy: a.io/c, template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}
status: {failed: 1, active: 0, ready: 0, terminating: 0, startTime: "2001-01-01T00:00:00Z", conditions: [{type: FailureTarget, status: "True"}, {type: Failed, status: "True"}]}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: rejecting}
spec: {type: Limited, limited: {nominalConcurrencyShares: 1, limitResponse: {type: Reject}}}
status: {conditions: [{type: a, status: "True"}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: checked}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [a.io], apiVersions: [v1], resources: [things]}]}
  validations: [{expression: "true"}]
status:
  typeChecking: {expressionWarnings: [{fieldRef: "spec.validations[0].expression", warning: w}]}
  conditions: [{type: A, status: "True", reason: R, message: m, lastTransitionTime: "2001-01-01T00:00:00Z"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: choosy}
webhooks:
- name: a.b.example
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {name: s, namespace: m, path: /a/b}}
  timeoutSeconds: 1
  matchPolicy: Exact
  objectSelector: {matchLabels: {a: b}}
  matchConditions: [{name: c, expression: "false"}]
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: observed, namespace: default}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, maxReplicas: 2}
status: {currentReplicas: 1, desiredReplicas: 1, currentCPUUtilizationPercentage: 1, observedGeneration: 1}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: reached, namespace: default}
spec: {defaultBackend: {service: {name: s, port: {number: 1}}}}
status: {loadBalancer: {ingress: [{hostname: a.example, ports: [{port: 1, protocol: TCP}]}]}}
