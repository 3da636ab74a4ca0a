# For three zones and at least three machines. Needs cert-manager, KEDA, metrics-server and the Prometheus operator.
gateway:
  autoscaling: { enabled: true, minReplicas: 3, maxReplicas: 20, connections: keda }
node:
  spread: hard
  certificates: { source: certManager }
nats:
  replicas: 3
metrics:
  podMonitor: true
  prometheusRule: true
  dashboards: true
  # The name of your release of kube-prometheus-stack.
  labels: { release: prometheus }
