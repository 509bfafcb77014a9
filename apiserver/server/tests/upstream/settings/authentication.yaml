kind: AuthenticationConfiguration
apiVersion: apiserver.config.k8s.io/v1
jwt:
- issuer: {url: $provider/claims, certificateAuthority: $ca, audiences: [one, two], audienceMatchPolicy: MatchAny}
  claimValidationRules:
  - {claim: tenant, requiredValue: a}
  claimMappings:
    username: {claim: email, prefix: "mail:"}
    groups: {claim: teams, prefix: "team:"}
    uid: {claim: sub}
- issuer: {url: $provider/expressions, certificateAuthority: $ca, audiences: [one]}
  claimValidationRules:
  - {expression: claims.exp - claims.nbf <= 86400, message: It holds too long.}
  - {expression: "claims.?allowed.orValue(true) == true"}
  claimMappings:
    username: {expression: claims.name}
    groups: {expression: "has(claims.roles) ? dyn(claims.roles.split(',')) : claims.?teams.orValue([])"}
    uid: {expression: "claims.?id.orValue('')"}
    extra:
    - {key: example.com/told, valueExpression: "claims.?told.orValue('')"}
    - {key: example.com/level, valueExpression: "string(claims.?level.orValue(0.0) / 2.0)"}
    - {key: example.com/home, valueExpression: "claims.?address.country.orValue([])"}
  userValidationRules:
  - {expression: "!user.username.startsWith('system:')", message: That name is reserved.}
  - {expression: "user.groups.all(group, !group.startsWith('system:'))"}
  - {expression: "user.uid != 'lost' && !('JTI=lost' in user.extra[?'authentication.kubernetes.io/credential-id'].orValue([]))"}
- issuer: {url: "https://outer.example", discoveryURL: $provider/inner, certificateAuthority: $ca, audiences: [one]}
  claimMappings:
    username: {claim: sub, prefix: ""}
