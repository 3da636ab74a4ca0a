# values-ha.yaml, which is given first, with what platform teams add.
image: { repository: registry.example.com/dunlin, tag: "1", pullSecrets: [registry] }
node: { priorityClassName: important, tolerations: [{ key: dedicated, value: dunlin }], persistence: { size: 20Gi, storageClass: fast } }
gateway: { podAnnotations: { example.com/team: realtime }, nodeSelector: { pool: edge } }
metrics: { sumShards: true, labels: { release: prometheus } }
networkPolicy: { clientsFrom: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: ingress } } }] }
