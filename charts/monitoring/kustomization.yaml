# `make apply`: rules for the Prometheus operator, and dashboards in ConfigMaps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [generated/prometheusrule.yaml]
configMapGenerator:
  - name: dunlin-overview
    files: [generated/dashboards/dunlin-overview.json]
  - name: dunlin-gateways
    files: [generated/dashboards/dunlin-gateways.json]
  - name: dunlin-channels
    files: [generated/dashboards/dunlin-channels.json]
  - name: dunlin-nodes
    files: [generated/dashboards/dunlin-nodes.json]
  - name: dunlin-mastodon
    files: [generated/dashboards/dunlin-mastodon.json]
generatorOptions:
  disableNameSuffixHash: true
  # Grafana's sidecar finds dashboards by this label.
  labels: { grafana_dashboard: "1" }
  annotations: { grafana_folder: Dunlin }
