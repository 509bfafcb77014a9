apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
- {level: None, users: [system:apiserver, system:aggregator, system:kube-aggregator]}
- {level: Metadata, resources: [{group: "", resources: [secrets]}]}
- {level: Request, resources: [{group: "", resources: [services, serviceaccounts/*]}], omitManagedFields: false, omitStages: [RequestReceived]}
- {level: RequestResponse, omitStages: [RequestReceived]}
