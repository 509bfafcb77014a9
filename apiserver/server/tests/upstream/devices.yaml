# Devices that are shared, are parts of others, or lie beside nodes.
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: counters}
spec:
  driver: a.io
  nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: Exists}]}]}
  pool: {name: p, resourceSliceCount: 1}
  sharedCounters: [{name: s, counters: {memory: {value: 8Gi}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: apart}
spec:
  driver: a.io
  perDeviceNodeSelection: true
  pool: {name: p, resourceSliceCount: 1}
  devices:
  - {name: a, nodeName: m, bindsToNode: true, bindingConditions: [a.io/up], bindingFailureConditions: [a.io/down]}
  - {name: b, nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: Exists}]}]}, taints: [{key: k, effect: NoExecute}]}
  - name: c
    allNodes: true
    allowMultipleAllocations: true
    capacity:
      a.io/stepped: {value: 10, requestPolicy: {default: 2, validRange: {min: 2, max: 8, step: 2}}}
      listed: {value: 10, requestPolicy: {default: 2, validValues: [2, 4]}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: extended}
spec: {extendedResourceName: a.io/gpu}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: shared, namespace: default}
spec:
  devices:
    requests:
    - {name: a, exactly: {deviceClassName: c, capacity: {requests: {memory: 1}}, tolerations: [{key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 1}]}}
    - {name: b, firstAvailable: [{name: s, deviceClassName: c, count: 2, tolerations: [{operator: Exists}]}]}
    constraints: [{distinctAttribute: a.io/numa}]
status:
  allocation:
    nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [m]}]}]}
    devices:
      results:
      - {request: a, driver: a.io, pool: p, device: d, consumedCapacity: {memory: 1}, bindingConditions: [up], bindingFailureConditions: [down]}
      - {request: b/s, driver: a.io, pool: p, device: e, shareID: 6b1e4a2c-2f0c-4d0e-9c53-0a1b2c3d4e5f}
      config: [{source: FromClaim, requests: [a], opaque: {driver: a.io, parameters: {a: b}}}]
  devices:
  - driver: a.io
    pool: p
    device: d
    conditions: [{type: Ready, status: "True", reason: Up, message: m, lastTransitionTime: "2001-01-01T00:00:00Z"}]
    data: {a: b}
    networkData: {interfaceName: eth0, ips: [10.0.0.1/24], hardwareAddress: "00:11"}
---
apiVersion: resource.k8s.io/v1beta1
kind: ResourceClaimTemplate
metadata: {name: old, namespace: default}
spec:
  spec:
    devices:
      requests:
      - {name: a, deviceClassName: c, allocationMode: ExactCount, count: 2, selectors: [{cel: {expression: "true"}}], tolerations: [{operator: Exists}]}
      - {name: b, firstAvailable: [{name: s, deviceClassName: c}]}
