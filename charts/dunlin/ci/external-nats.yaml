# Your own NATS with TLS and credentials files, your own certificates, tokens and configuration.
cluster: prod
gateway:
  existingSecret: my-gateway
  tls: { existingSecret: my-tls }
  http2: requests
  service: { type: LoadBalancer, port: 443, externalTrafficPolicy: Local }
  trustedProxies: none
node:
  certificates: { source: existingSecret, existingSecret: my-nodes }
nats:
  enabled: false
  urls: ["tls://nats-0.example.com:4222", "tls://nats-1.example.com:4222"]
  existingSecret: my-nats
  credentialsFiles: true
  ca: my-nats-ca
admin: { existingSecret: my-tokens }
networkPolicy: { egress: true }
