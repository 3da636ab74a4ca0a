# What platform teams ask for, with texts that YAML would read as numbers or booleans.
global: { imageRegistry: mirror.example.com, imagePullSecrets: [{ name: "1" }] }
image: { repository: registry.example.com/example/dunlin, pullSecrets: ["2"] }
cluster: "2026"
commonLabels: { team: "007" }
commonAnnotations: { example.com/audited: "yes" }
serviceAccount: { name: "no", annotations: { example.com/role: "3" } }
gateway:
  autoscaling: { enabled: true, connections: adapter }
  priorityClassName: "4"
  service: { type: LoadBalancer, nodePort: 30080, loadBalancerSourceRanges: [10.0.0.0/8] }
  ingress: { enabled: true, className: "5", path: /app }
  topologySpreadConstraints: [{ maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule }]
  initContainers: [{ name: first, image: example, securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } } }]
  extraContainers: [{ name: beside, image: example, securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } } }]
node:
  updateStrategy: OnDelete
  persistence: { size: "4294967296", storageClass: "6" }
dashboard:
  ingress: { enabled: true, hosts: [dunlin.example.com] }
  httpRoute: { enabled: true, parentRefs: [{ name: internal }], hostnames: [dunlin.example.com] }
