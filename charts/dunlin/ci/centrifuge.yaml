# Centrifuge clients and an identity provider, with limited outgoing connections.
apps:
  - id: shop
    key: shop-key
    issuers:
      - { issuer: provider, jwks_url: "https://127.0.0.1/keys", audience: shop, subscribe: ["private-user.{sub}"] }
    centrifuge:
      api_key: { secretKeyRef: { name: my-apps, key: header } }
      tokens: { secret: { secretKeyRef: { name: my-apps, key: shop } } }
      rpc_proxies: { "": backend }
      proxies:
        backend: { url: "http://127.0.0.1:9/rpc", statuses: { "403": { error: { code: 103, message: denied } } } }
      namespaces: [{ name: chat, allow_subscribe_for_client: true }]
namespaces:
  - { match: "chat:*", history_publications: 1000, history_bytes: 8000000 }
  - { match: "support-*", client_history: none }
gateway:
  ingress: { enabled: true, path: /app }
  httpRoute: { enabled: true, parentRefs: [{ name: public }] }
networkPolicy:
  egress: true
  gatewayEgress: [{ to: [{ podSelector: { matchLabels: { app: backend } } }], ports: [{ port: 8080 }] }]
