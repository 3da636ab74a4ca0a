global:
  # Registry of all images, such as a mirror. It replaces the registry in their repositories.
  imageRegistry: ""
  # Secrets with credentials for registries, in addition to `image.pullSecrets`.
  imagePullSecrets: []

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
# Replaces `dunlin` in the default base name. Cannot be changed later.
nameOverride: ""
# Namespace of all objects; by default that of the release. Cannot be changed later.
namespaceOverride: ""
# Labels of all objects and pods.
commonLabels: {}
# Annotations of all objects.
commonAnnotations: {}
# Name of the cluster on the bus; by default the base name. Clusters that share a NATS need different names. Cannot be changed later.
cluster: ""
# Domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Whether to listen on IPv6 addresses, as clusters without IPv4 need.
ipv6: false
# Format of the logs of gateways and nodes: `json` or `text`. NATS has only text.
logFormat: json
# Whether to leave the user and groups of pods to OpenShift; by default if the cluster has its API.
openshift: null
# Changes to the security context of all pods, which by default run as user and group 65532.
podSecurityContext: {}
# Changes to the security context of the chart's containers, which by default have no privileges.
securityContext: {}

serviceAccount:
  # Whether to create the ServiceAccount of the pods. It has no permissions.
  create: true
  # Its name; by default the base name, or `default` if none is created.
  name: ""
  # Its annotations.
  annotations: {}

# Apps that are served, with all settings of `[[apps]]`, such as `client_events` and `issuers`. They are kept in a Secret. Each secret in them may be `{ secretKeyRef: { name: …, key: … } }`; a missing `secret` of an app is generated. Gateways read changes without a restart.
apps:
  - id: app-id
    key: app-key
# Whether `apps` may be empty, because apps are stored in the cluster with `dunlin apps`.
storedApps: false
# Settings for channels by name, as in `[[namespaces]]`, such as `history_publications` and `client_history`.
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
  # More settings for the configuration file, such as `activity_timeout_s`. `apps_database` may be a `secretKeyRef`.
  config: {}
  # Secret with your own `gateway.toml`, instead of `apps`, `gateway.connectionsMax` and `gateway.config`. The nodes still get `namespaces`, and pass them on.
  existingSecret: ""
  # Addresses of the proxies in front of the gateways, such as `10.0.0.0/8`, or `none`. Without it, limits per address are off.
  trustedProxies: ""
  # Which clients go to emptier gateways: `none`, only `new` ones, also connected `resuming` ones, or `all`.
  rebalance: resuming
  # Connected clients that one gateway moves per second at most.
  rebalancePerSecond: 100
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
  # For what clients may use HTTP/2: `all`, `requests` or `off`. Empty means `all`. Choose `requests` if gateways terminate TLS for browsers.
  http2: ""
  # Compress large messages for WebSocket clients that offer permessage-deflate.
  compression: false
  service:
    # Type of the Service.
    type: ClusterIP
    # Port of the Service.
    port: 80
    # Annotations of the Service.
    annotations: {}
    # `Local` keeps the addresses of clients behind a Service of the type LoadBalancer.
    externalTrafficPolicy: ""
    # Labels of the Service.
    labels: {}
    # Port on each machine, for the types NodePort and LoadBalancer; by default any.
    nodePort: null
    # Class of the load balancer.
    loadBalancerClass: ""
    # Addresses that may use the load balancer; by default all.
    loadBalancerSourceRanges: []
  # Paths of the Centrifuge protocol that the Ingress and the HTTPRoute also lead to the gateways; by default `/connection` and `/emulation` if one of `apps` has `bare_paths` or a table `centrifuge`. Add `/api` for backends outside the cluster.
  centrifugePaths: null
  ingress:
    # Whether to create an Ingress.
    enabled: false
    # Annotations for a controller: `nginx`, `haproxy`, `alb`, `gce` or `none`.
    preset: none
    # Class of the Ingress.
    className: ""
    # Host names; by default all.
    hosts: []
    # Path that leads to the gateways; by default `/`, or the streaming API of Mastodon. `/app` leaves out the HTTP API.
    path: ""
    # How the path is matched.
    pathType: Prefix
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
    # Annotations of the route.
    annotations: {}
  autoscaling:
    # Whether to scale gateways by connections and CPU.
    enabled: false
    # Smallest number of gateways. With three, the loss of one leaves two thirds.
    minReplicas: 3
    # Largest number of gateways.
    maxReplicas: 20
    # Where the number of connections comes from: `keda`, `adapter` (prometheus-adapter), or `none`, which leaves only CPU.
    connections: none
    # Share of `gateway.connectionsMax` to aim at, so that the other gateways can take over the clients of a lost one.
    fill: 0.6
    # CPU to aim at, in percent of the request. It needs metrics-server; 0 leaves it out.
    cpu: 70
    # URL of a Prometheus for KEDA to ask; by default KEDA asks Dunlin.
    prometheus: ""
    # How fast to scale. Clients move to new gateways only slowly, so these must come early. Each removal makes clients reconnect.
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
  # Resources of a gateway. It has one worker for each requested core, rounded up. A CPU limit would delay messages.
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
  # How to spread the pods, in addition to their affinity. The `labelSelector` may be left out.
  topologySpreadConstraints: []
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables. They replace those of the chart.
  extraEnv: []
  # ConfigMaps and Secrets with more variables.
  envFrom: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # Init containers, and sidecars with `restartPolicy: Always`.
  initContainers: []
  # More containers.
  extraContainers: []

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
  # `RollingUpdate`, or `OnDelete` to repair a node that is down without restarting the others.
  updateStrategy: RollingUpdate
  certificates:
    # Where the certificates of nodes come from: `generate`, `certManager` or `existingSecret`.
    source: generate
    # Secret with `ca.crt`, `tls.crt` and `tls.key`, valid for `node.dunlin` and `*.node.dunlin`.
    existingSecret: ""
  persistence:
    # Size of each volume: at least twice the memory limit. Cannot be changed later.
    size: 4Gi
    # Storage class; by default that of the cluster, and `-` for none. Cannot be changed later.
    storageClass: ""
  # Resources of a node. It has one worker for each requested core, rounded up. Half of the memory limit is its memory budget. Without a memory request, Kubernetes requests the limit.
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
  # How to spread the pods, in addition to their affinity. The `labelSelector` may be left out.
  topologySpreadConstraints: []
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables. They replace those of the chart.
  extraEnv: []
  # ConfigMaps and Secrets with more variables.
  envFrom: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # Init containers, and sidecars with `restartPolicy: Always`.
  initContainers: []
  # More containers.
  extraContainers: []

nats:
  # Whether to install NATS, too.
  enabled: true
  # Number of NATS servers: 1 or 3. By default an installed release keeps its number, and a new one has 3, or 1 with `nats.existingSecret`.
  replicas: null
  image:
    # Image of nats-server.
    repository: nats
    # Tag of the image.
    tag: 2.15.1
    # Digest of the image; replaces the tag.
    digest: ""
    # When to pull the image.
    pullPolicy: IfNotPresent
  # Your own NATS servers, such as `nats://nats.example.com:4222`, with `nats.enabled=false`.
  urls: []
  # Secret with `gateway-password` and `node-password`, and `route-password` for more than one installed server. The installed NATS accepts no `'`, no password that begins with `$2`, and in `route-password` only letters, digits and `-._~+=@:!$&()*;`.
  existingSecret: ""
  # Whether `nats.existingSecret` has the credentials files `gateway.creds` and `node.creds` instead.
  credentialsFiles: false
  # Whether `%2F` and the like are escapes in the passwords for your own NATS servers. Other characters need none.
  passwordsEncoded: true
  # Secret with `ca.crt`, the authority of your NATS servers. It enables TLS.
  ca: ""
  # Names of the users of NATS.
  users: { gateway: gateway, node: node }
  # Resources of a NATS server. A 32nd of the memory limit, and at most 64 MiB, may wait for each slow gateway or node.
  resources:
    requests: { cpu: 250m, memory: 64Mi }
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
  # How to spread the pods, in addition to their affinity. The `labelSelector` may be left out.
  topologySpreadConstraints: []
  # Priority of the pods.
  priorityClassName: ""
  # More environment variables. They replace those of the chart.
  extraEnv: []
  # More volumes.
  extraVolumes: []
  # Where to mount them.
  extraVolumeMounts: []
  # Init containers, and sidecars with `restartPolicy: Always`.
  initContainers: []
  # More containers.
  extraContainers: []

admin:
  # Secret with `admin-tokens`, the token file, and the tokens `metrics-token` and `admin-token`; by default generated.
  existingSecret: ""
  # Whether `admin.existingSecret` has only tokens, and no token file. Gateways and nodes then mount the tokens instead of their hashes.
  plainTokens: false
  # More scopes of `admin-token`, such as `content:read`.
  extraScopes: []
  # More tokens, each with `name` and `scopes`. With `sha256`, the token is your own; otherwise it is `NAME-token` in the Secret.
  tokens: []

dashboard:
  # Number of proxies that lead the Service to a node that answers; by default 2. They run where gateways run. With 0, which an image of 0.2.0 needs, the Service leads to all nodes, also to lost ones.
  replicas: null
  # Resources of a proxy; by default 10m of CPU and 32Mi, with a limit of 128Mi.
  resources: {}
  # Labels of their pods.
  podLabels: {}
  # Annotations of their pods.
  podAnnotations: {}
  service:
    # Annotations of the Service.
    annotations: {}
  ingress:
    # Whether to create an Ingress for the dashboard and the admin API.
    enabled: false
    # Class of the Ingress.
    className: ""
    # Host names; at least one.
    hosts: []
    # TLS section of the Ingress. Without TLS, tokens travel as plain text.
    tls: []
    # Annotations of the Ingress.
    annotations: {}
  httpRoute:
    # Whether to create an HTTPRoute for the dashboard and the admin API.
    enabled: false
    # Gateways that the route belongs to.
    parentRefs: []
    # Host names; at least one.
    hostnames: []
    # Annotations of the route.
    annotations: {}

hooks:
  # Whether Jobs check each upgrade and rollback before it changes anything: the configuration, the name of the cluster, the majority of the nodes, and the room for clients.
  check: true
  # Whether that check refuses gateways that cannot hold the present clients.
  checkClients: true
  # Whether Helm prints the log of a hook that fails. Do not set it under Flux, whose controller can crash.
  printLogs: false
  # Whether a Job removes the members that fewer nodes leave behind.
  removeNodes: true
  # Whether a Job keeps the number of gateways when autoscaling begins. It needs a Role for their Deployment.
  keepReplicas: true
  # Whether a Job runs `dunlin upgrade --finish` after an upgrade. No rollback to an earlier version is possible afterwards.
  finishUpgrade: false
  # Resources of the Jobs and of `helm test`.
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 256Mi }
  # Labels of their pods, for example to keep out the sidecar of a service mesh.
  podLabels: {}
  # Annotations of their pods.
  podAnnotations: {}

metrics:
  # Whether to create PodMonitors, which need the Prometheus operator.
  podMonitor: false
  # Whether to create a PrometheusRule with all alerts, which needs the Prometheus operator.
  prometheusRule: false
  # Where the people on call read docs/operating/alerts.md; each alert then links to its section.
  runbookUrl: ""
  # The address of Grafana; each alert then links to its dashboard.
  grafanaUrl: ""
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
  # Sources for the admin addresses, which also need a token: Prometheus, KEDA, the dashboard's Ingress; by default all pods.
  monitoringFrom: [{ namespaceSelector: {} }]
  # Whether to limit outgoing connections as well. Gateways may reach the ports in the URLs of the key sets and proxies of `apps`. Webhooks, databases and a DNS cache on each machine need rules of your own.
  egress: false
  # More rules for gateways, as in `egress` of a NetworkPolicy: for URLs that are not in the values, and for a Service whose pods have another port.
  gatewayEgress: []

# More objects; templates are evaluated.
extraObjects: []
