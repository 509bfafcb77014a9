apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ing, namespace: default}
spec:
  ingressClassName: web
  defaultBackend: {service: {name: s, port: {number: 80}}}
  tls: [{hosts: [a.example.com], secretName: t}]
  rules:
  - host: a.example.com
    http:
      paths:
      - {path: /a, pathType: Prefix, backend: {service: {name: s, port: {name: http}}}}
      - {path: /b, pathType: Exact, backend: {resource: {apiGroup: x.io, kind: K, name: n}}}
      - {path: /c, pathType: ImplementationSpecific, backend: {service: {name: s, port: {number: 8080}}}}
  - host: "*.example.com"
status: {loadBalancer: {ingress: [{ip: 192.0.2.1, hostname: a.example}]}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: web}
spec: {controller: example.com/c, parameters: {apiGroup: k.io, kind: P, name: n, scope: Namespace, namespace: ns}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: np, namespace: default}
spec:
  podSelector: {matchLabels: {a: b}}
  policyTypes: [Ingress, Egress]
  ingress:
  - from: [{podSelector: {matchLabels: {c: d}}, namespaceSelector: {}}, {ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]
    ports: [{protocol: TCP, port: 80, endPort: 90}, {port: http}]
  egress: [{to: [{namespaceSelector: {matchLabels: {x: y}}}], ports: [{protocol: UDP, port: 53}]}]
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 10.99.99.99}
spec: {parentRef: {group: "", resource: services, namespace: default, name: s}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: more}
spec: {cidrs: [10.200.0.0/24]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: slice, namespace: default, labels: {kubernetes.io/service-name: s}}
addressType: IPv4
endpoints:
- addresses: [10.0.0.1]
  conditions: {ready: true, serving: true, terminating: false}
  hostname: h
  nodeName: n
  zone: z
  targetRef: {kind: Pod, name: p, namespace: default}
  hints: {forZones: [{name: z}]}
ports: [{name: http, port: 80, protocol: TCP, appProtocol: http}]
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: lease, namespace: default}
spec: {holderIdentity: a, leaseDurationSeconds: 15, leaseTransitions: 1, acquireTime: "2026-01-01T00:00:00.000000Z", renewTime: "2026-01-01T00:00:00.000000Z"}
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: ev2, namespace: default}
eventTime: "2026-01-01T00:00:00.000000Z"
action: Binding
reason: Scheduled
reportingController: c
reportingInstance: i
regarding: {kind: Pod, name: p, namespace: default}
related: {kind: Node, name: n}
note: n
type: Normal
series: {count: 2, lastObservedTime: "2026-01-01T00:00:00.000000Z"}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
globalDefault: false
description: d
preemptionPolicy: Never
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: rc}
handler: runc
overhead: {podFixed: {cpu: 1m}}
scheduling: {nodeSelector: {a: b}, tolerations: [{key: a, operator: Exists}]}
