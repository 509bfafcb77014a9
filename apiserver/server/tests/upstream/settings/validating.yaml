kind: Config
apiVersion: v1
current-context: all
contexts:
- {name: all, context: {cluster: any, user: apiserver}}
users:
- {name: apiserver, user: {username: ann, password: s3cret, client-certificate: admin.crt, client-key: admin.key}}
