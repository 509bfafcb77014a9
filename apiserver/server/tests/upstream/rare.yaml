apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: map}
spec:
  reinvocationPolicy: Never
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [a.io], apiVersions: [v1], resources: [things]}]}
  mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}, {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: mapb}
spec: {policyName: map}
---
apiVersion: coordination.k8s.io/v1beta1
kind: LeaseCandidate
metadata: {name: candidate, namespace: default}
spec: {leaseName: l, binaryVersion: 1.36.0, emulationVersion: 1.35.0, strategy: OldestEmulationVersion}
---
apiVersion: certificates.k8s.io/v1beta1
kind: ClusterTrustBundle
metadata: {name: "a.io:s:bundle"}
spec:
  signerName: a.io/s
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBMDCB46ADAgECAhRaD4/vmfsiwEPmzAtuc6uLF4be+jAFBgMrZXAwDjEMMAoG
    A1UEAwwDc2VhMB4XDTI2MTIyNTA4NTMwNVoXDTI3MDEyNDA4NTMwNVowDjEMMAoG
    A1UEAwwDc2VhMCowBQYDK2VwAyEANnqV9ELSKBE7V9m3NA8pAooxYb0lc4BRTkNH
    3xN9XcmjUzBRMB0GA1UdDgQWBBRuaV8GmHAEGG9EAYYPV3n4X8E44TAfBgNVHSME
    GDAWgBRuaV8GmHAEGG9EAYYPV3n4X8E44TAPBgNVHRMBAf8EBTADAQH/MAUGAytl
    cANBAK8vRd+IZfjkk0iXS5ne7/B1r462IApbKqi0MHxESYilxgzJi5gHxwuyXu2S
    krUlEu3hGCzyogIxxrRdKcEQSgQ=
    -----END CERTIFICATE-----
---
apiVersion: resource.k8s.io/v1beta1
kind: ResourceClaim
metadata: {name: old, namespace: default}
spec: {devices: {requests: [{name: r, deviceClassName: c}]}}
status:
  allocation: {devices: {results: [{request: r, driver: a.io, pool: p, device: d}]}}
  reservedFor: [{resource: pods, name: p, uid: u}]
---
apiVersion: resource.k8s.io/v1beta1
kind: ResourceSlice
metadata: {name: old}
spec: {driver: a.io, allNodes: true, pool: {name: p, resourceSliceCount: 1}, devices: [{name: d, basic: {taints: [{key: k, value: v, effect: NoSchedule}]}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: new, namespace: default}
spec:
  hostnameOverride: a.example
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - name: c
    image: i
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
    env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k}}}]
---
apiVersion: resource.k8s.io/v1alpha3
kind: DeviceTaintRule
metadata: {name: broken}
spec: {deviceSelector: {driver: a.io, pool: a/b, device: d}, taint: {key: a.io/k, value: v, effect: NoSchedule}}
---
apiVersion: internal.apiserver.k8s.io/v1alpha1
kind: StorageVersion
metadata: {name: sea.example.boats}
spec: {}
status:
  commonEncodingVersion: sea.example/v1
  storageVersions: [{apiServerID: a, encodingVersion: sea.example/v1, decodableVersions: [sea.example/v1], servedVersions: [sea.example/v1]}]
  conditions: [{type: AllEncodingVersionsEqual, status: "True", reason: Same, message: m}]
