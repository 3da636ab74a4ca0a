image:
  # Image of gateways and nodes.
  repository: dunlin
  # Tag of the image; by default the version of Dunlin that the chart was made for.
  tag: ""
  # Digest of the image, such as `sha256:…`; replaces the tag.
  digest: ""
  # When to pull the image.
  pullPolicy: IfNotPresent
  # Names of Secrets with credentials for the registry.
  pullSecrets: []

# Base of the names of all objects; by default made from the name of the release. Cannot be changed later.
fullnameOverride: ""
# Name of the cluster on the bus; by default the base name. Clusters that share a NATS need different names.
cluster: ""
# Domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Whether to listen on IPv6 addresses, as clusters without IPv4 need.
ipv6: false
# Format of the logs: `json` or `text`.
logFormat: json

# Apps that are served, with all settings of `[[apps]]`. A missing secret is generated. Gateways read changes without a restart.
apps:
  - id: app-id
    key: app-key
# Settings for channels by name, as in `[[namespaces]]`.
namespaces: []

mastodon:
  # Whether to serve the streaming API of a Mastodon instance instead of apps.
  enabled: false
  # ConfigMaps and Secrets with its variables for Redis and PostgreSQL, as in `envFrom` of a container.
  envFrom: []

gateway:
  # Number of gateways, unless autoscaling is enabled.
  replicas: 2
  # Clients that one gateway accepts. This limits its memory, and the time that it needs to stop.
  connectionsMax: 10000
  # More settings for the configuration file, such as `activity_timeout_s`.
  config: {}
  # Secret with your own `gateway.toml`, instead of `apps`, `namespaces`, `gateway.connectionsMax` and `gateway.config`.
  existingSecret: ""
  # Addresses of the proxies in front of the gateways, such as `10.0.0.0/8`, or `none`. Without it, limits per address are off.
  trustedProxies: ""
  drain:
    # Seconds for which a stopping gateway still accepts clients, until all load balancers have noticed.
    delaySeconds: 15
    # Seconds over which it then disconnects its clients.
    windowSeconds: 10
    # Clients that it disconnects per second at most.
    perSecond: 1000
  tls:
    # Secret with `tls.crt` and `tls.key`, for gateways that terminate TLS.
    existingSecret: ""
  service:
    # Type of the Service.
    type: ClusterIP
    # Port of the Service.
    port: 80
    # Annotations of the Service.
    annotations: {}
    # `Local` keeps the addresses of clients behind a Service of the type LoadBalancer.
    externalTrafficPolicy: ""
  ingress:
    # Whether to create an Ingress.
    enabled: false
    # Annotations for a controller: `nginx`, `haproxy`, `alb`, `gce` or `none`.
    preset: none
    # Class of the Ingress.
    className: ""
    # Host names; by default all.
    hosts: []
    # TLS section of the Ingress.
    tls: []
    # More annotations. They replace those of the preset.
    annotations: {}
  httpRoute:
    # Whether to create an HTTPRoute for the Gateway API.
    enabled: false
    # Gateways that the route belongs to.
    parentRefs: []
    # Host names; by default all.
    hostnames: []
  autoscaling:
    # Whether to scale gateways by connections and CPU.
    enabled: false
    # Smallest number of gateways. With three, the loss of one leaves two thirds.
    minReplicas: 3
    # Largest number of gateways.
    maxReplicas: 20
    # Where the number of connections comes from: `adapter` (prometheus-adapter), `keda`, or `none`, which leaves only CPU.
    connections: none
    # Share of `gateway.connectionsMax` to aim at, so that the other gateways can take over the clients of a lost one.
    fill: 0.6
    # CPU to aim at, in percent of the request.
    cpu: 70
    # URL of Prometheus, for KEDA.
    prometheus: ""
    # How fast to scale. Connections do not move to new gateways, so these must come early. Each removal makes clients reconnect.
    behavior:
      scaleUp:
        stabilizationWindowSeconds: 0
        selectPolicy: Max
        policies:
          - { type: Percent, value: 100, periodSeconds: 60 }
          - { type: Pods, value: 4, periodSeconds: 60 }
      scaleDown:
        stabilizationWindowSeconds: 900
        policies:
          - { type: Pods, value: 1, periodSeconds: 120 }
  # Resources of a gateway. A CPU limit would delay messages.
  resources:
    requests: { cpu: 500m, memory: 256Mi }
    limits: { memory: 1Gi }
  # Labels of the pods.
  podLabels: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the machines to run on.
  nodeSelector: {}
  # Taints to tolerate.
  tolerations: []
  # Affinity of the pods.
  affinity: {}
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables.
  extraEnv: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []

node:
  # Number of nodes: 1, or 3 and more. At most two can leave at once.
  replicas: 3
  # Number of nodes that found the cluster; by default 3, or 1 for a single node. It has no effect later.
  bootstrapExpect: null
  # More settings for the configuration file, such as `workers`.
  config: {}
  # Seconds until a stopping node is killed; by default 90, or 70 more than `drainTimeoutSeconds` if that is set.
  terminationGracePeriodSeconds: null
  # Seconds that a stopping node has to hand over its shards; by default two thirds of the grace period. The rest is for its checkpoint.
  drainTimeoutSeconds: null
  # Seconds between a node that is ready and the next one in a rolling update.
  minReadySeconds: 5
  certificates:
    # Where the certificates of nodes come from: `generate`, `certManager` or `existingSecret`.
    source: generate
    # Secret with `ca.crt`, `tls.crt` and `tls.key`, valid for `node.dunlin` and `*.node.dunlin`.
    existingSecret: ""
  persistence:
    # Size of each volume: at least twice the memory limit. Cannot be changed later.
    size: 4Gi
    # Storage class; by default that of the cluster. Cannot be changed later.
    storageClass: ""
  # Resources of a node. Half of the memory limit is its memory budget. Without a memory request, Kubernetes requests the limit.
  resources:
    requests: { cpu: 500m }
    limits: { memory: 2Gi }
  # `hard` never puts two nodes on one machine; `soft` avoids it.
  spread: soft
  # Labels of the pods.
  podLabels: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the machines to run on.
  nodeSelector: {}
  # Taints to tolerate.
  tolerations: []
  # Affinity of the pods.
  affinity: {}
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables.
  extraEnv: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []

nats:
  # Whether to install NATS, too.
  enabled: true
  # Number of NATS servers: 1 or 3.
  replicas: 1
  image:
    # Image of nats-server.
    repository: nats
    # Tag of the image.
    tag: 2.15.1
    # When to pull the image.
    pullPolicy: IfNotPresent
  # Your own NATS servers, such as `nats://nats.example.com:4222`, with `nats.enabled=false`.
  urls: []
  # Secret with `gateway-password` and `node-password`, and `route-password` if NATS is installed, too.
  existingSecret: ""
  # Whether `nats.existingSecret` has the credentials files `gateway.creds` and `node.creds` instead.
  credentialsFiles: false
  # Secret with `ca.crt`, the authority of your NATS servers. It enables TLS.
  ca: ""
  # Names of the users of NATS.
  users: { gateway: gateway, node: node }
  # Resources of a NATS server.
  resources:
    requests: { cpu: 250m, memory: 64Mi }
    limits: { memory: 512Mi }
  # Labels of the pods.
  podLabels: {}
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the machines to run on.
  nodeSelector: {}
  # Taints to tolerate.
  tolerations: []
  # Affinity of the pods.
  affinity: {}
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables.
  extraEnv: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []

admin:
  # Secret with `admin-tokens`, the token file, and the tokens `metrics-token` and `admin-token`; by default generated.
  existingSecret: ""

metrics:
  # Whether to create PodMonitors, which need the Prometheus operator.
  podMonitor: false
  # Whether to create a PrometheusRule with all alerts, which needs the Prometheus operator.
  prometheusRule: false
  # Whether to create a ConfigMap for each Grafana dashboard.
  dashboards: false
  # Time between two scrapes.
  interval: 30s
  # Whether nodes export sums instead of 15,000 series for single shards.
  sumShards: false
  # Labels by which Prometheus finds PodMonitors and PrometheusRules, such as `release: prometheus`.
  labels: {}
  # Labels by which Grafana finds dashboards.
  dashboardLabels: { grafana_dashboard: "1" }

networkPolicy:
  # Whether to limit which pods can reach gateways, nodes and NATS.
  enabled: true
  # Sources of clients, as in `from` of a NetworkPolicy; by default everywhere.
  clientsFrom: []
  # Sources for the admin addresses, which also need a token; by default all pods.
  monitoringFrom: [{ namespaceSelector: {} }]
  # Whether to limit outgoing connections as well. Webhooks, databases and a DNS cache on each machine need rules of your own.
  egress: false

# More objects; templates are evaluated.
extraObjects: []
