// Needs the metrics of kube-state-metrics, cAdvisor and the kubelet.
function(config) [
  {
    name: 'DunlinGatewaysAtMaximum',
    severity: 'warning',
    wait: 900,
    expr: |||
      kube_horizontalpodautoscaler_status_current_replicas{horizontalpodautoscaler=~".*dunlin.*"}
      >= on (namespace, horizontalpodautoscaler) kube_horizontalpodautoscaler_spec_max_replicas
    |||,
    summary: 'The autoscaler has no gateways left to add',
    meaning: 'More clients will fill the gateways that there are.',
    first: 'Raise the maximum of the autoscaler if the machines have room.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinVolumeFull',
    severity: 'warning',
    wait: 900,
    expr: |||
      kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.*dunlin.*"}
      / kubelet_volume_stats_capacity_bytes{persistentvolumeclaim=~"data-.*dunlin.*"} < %(volume_free)g
    |||,
    summary: 'The volume of a node is almost full',
    meaning: 'A node that cannot write to {{ $labels.persistentvolumeclaim }} exits.',
    first: 'Find out what else is on the volume, or enlarge it.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinMemoryNearLimit',
    severity: 'warning',
    wait: 900,
    expr: |||
      max by (namespace, pod) (container_memory_working_set_bytes{container=~"gateway|node", pod=~".*dunlin.*"})
      / max by (namespace, pod) (kube_pod_container_resource_limits{resource="memory", container=~"gateway|node"}) > %(memory_used)g
    |||,
    summary: 'A pod is close to its memory limit',
    meaning: 'Kubernetes kills {{ $labels.pod }} at the limit. A gateway then loses all its clients at once.',
    first: 'Raise the limit, or lower `connections_max` of a gateway or `memory_budget` of a node.',
    dashboard: 'dunlin-gateways',
  },
]
