# One of each, for development.
gateway: { replicas: 1 }
node: { replicas: 1 }
nats: { replicas: 1 }
dashboard: { replicas: 0 }
