# All secrets come from Secrets, as Argo CD needs.
apps:
  - id: shop
    key: shop-key
    secret: { secretKeyRef: { name: my-apps, key: shop } }
    webhooks: [{ url: "http://127.0.0.1:9/shop", headers: { Authorization: { secretKeyRef: { name: my-apps, key: header } } } }]
admin:
  existingSecret: my-plain-tokens
  plainTokens: true
  extraScopes: [content:read]
  tokens: [{ name: alice, scopes: [cluster:read] }]
nats: { existingSecret: my-passwords }
node:
  certificates: { source: existingSecret, existingSecret: my-nodes }
hooks: { finishUpgrade: true }
