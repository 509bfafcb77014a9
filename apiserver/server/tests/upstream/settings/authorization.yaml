kind: AuthorizationConfiguration
apiVersion: apiserver.config.k8s.io/v1
authorizers:
- type: Webhook
  name: guard
  webhook:
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: $dir/guard}
    subjectAccessReviewVersion: v1
    timeout: 20s
    failurePolicy: Deny
    matchConditionSubjectAccessReviewVersion: v1
    matchConditions:
    - expression: has(request.resourceAttributes)
    - expression: request.resourceAttributes.namespace == 'guarded' && request.resourceAttributes.subresource == ''
    - expression: "!('trusted' in request.groups) && request.uid != 'u0' && !('pass' in request.extra)"
    - expression: request.user != 'odd' || request.extra['level'][0] != '1'
    - expression: >-
        !has(request.resourceAttributes.labelSelector) ||
        !request.resourceAttributes.labelSelector.requirements.exists(one, one.key == 'public' && one.operator == 'In')
- {type: Node, name: node}
- type: Webhook
  name: adviser
  webhook:
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: $dir/adviser}
    subjectAccessReviewVersion: v1beta1
    timeout: 5s
    failurePolicy: NoOpinion
    matchConditionSubjectAccessReviewVersion: v1
    matchConditions:
    - expression: "'advised' in request.groups"
    - expression: request.resourceAttributes.resource == 'configmaps'
- {type: AlwaysDeny, name: alwaysdeny}
- {type: RBAC, name: rbac}
