# Values for prometheus-adapter, with which an autoscaler sees the clients of each gateway:
#   charts=https://prometheus-community.github.io/helm-charts
#   helm install prometheus kube-prometheus-stack --repo $charts --namespace monitoring --create-namespace
#   helm install adapter prometheus-adapter --repo $charts --namespace monitoring --values prometheus-adapter.yaml
prometheus: { url: "http://prometheus-operated.monitoring.svc", port: 9090 }
rules:
  default: false
  custom:
    - seriesQuery: 'dunlin_connected_clients{namespace!="",pod!=""}'
      resources: { overrides: { namespace: { resource: namespace }, pod: { resource: pod } } }
      metricsQuery: 'sum(<<.Series>>{<<.LabelMatchers>>}) by (<<.GroupBy>>)'
