kind: Config
apiVersion: v1
users:
- {name: "*.example", user: {token: anothers}}
- {name: 127.0.0.1, user: {token: only-at-443}}
- {name: "*", user: {token: older, tokenFile: webhook.token}}
