// Nodes and the bus: clients notice little yet, but a further failure would do harm.
function(config) [
  {
    name: 'DunlinLogFull',
    severity: 'critical',
    wait: 60,
    expr: |||
      max by (%(process)s) (dunlin_disk_full) == 1
    |||,
    summary: 'The log of durable channels cannot grow',
    meaning: 'The node refuses publications to its durable channels.',
    first: 'Free space on the disk of {{ $labels.pod }} {{ $labels.instance }}.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinMemoryFull',
    severity: 'critical',
    // One refusal makes the expression true for a minute, so refusals must continue for another.
    wait: 120,
    // The series of an app begins with its first refusal. Unlike `rate`, this needs only one sample a minute.
    expr: |||
      sum by (%(process)s, app) (dunlin_memory_refusals_total) > (
        sum by (%(process)s, app) (dunlin_memory_refusals_total offset %(m1)s)
        or 0 * sum by (%(process)s, app) (dunlin_memory_refusals_total)
      )
    |||,
    summary: 'A node refuses requests for lack of memory',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} refuses publishes, new channels and new members of the app {{ $labels.app }}, because it or its standby is full.',
    first: '`dunlin status` names the full node, its largest app and the kind of memory.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinMemoryEvicting',
    severity: 'warning',
    wait: 900,
    // Evictions can be minutes apart, because each frees a tenth of the budget.
    expr: |||
      sum by (%(process)s) (increase(dunlin_memory_evicted_bytes_total[%(m10)s])) > 0
    |||,
    summary: 'History is shorter than configured',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} evicts history to stay within its memory budget. Clients that resume may get a gap.',
    first: '`dunlin status` names the app with the most history.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinQuorumAtRisk',
    severity: 'critical',
    wait: 1800,
    // Nodes of earlier releases only report living members, which include learners.
    expr: |||
      (
        max by (%(installation)s) (dunlin_raft_voters_alive)
        or max by (%(installation)s) (dunlin_gossip_members{state="alive"})
      ) <= floor(max by (%(installation)s) (dunlin_raft_voters) / 2) + 1
      and max by (%(installation)s) (dunlin_raft_voters) >= 3
    |||,
    summary: 'The next node that fails stops the cluster',
    meaning: 'Only a bare majority of the voters is left.',
    first: '`dunlin nodes list` shows which node is missing. Start it.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinNodeMissing',
    severity: 'warning',
    wait: 600,
    expr: |||
      max by (%(installation)s) (sum by (%(process)s) (dunlin_gossip_members{state!="alive"})) > 0
    |||,
    summary: 'A member of the cluster does not respond',
    meaning: 'A node has stopped, or cannot be reached. It still counts as a voter.',
    first: '`dunlin nodes list` shows which node. Start it, or remove it if it will not come back.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinNoStandby',
    severity: 'warning',
    wait: 300,
    // A cluster of one node never has standbys.
    expr: |||
      max by (%(installation)s) (dunlin_shards_without_standby) > 0
      and max by (%(installation)s) (sum by (%(process)s) (dunlin_gossip_members)) > 1
    |||,
    summary: 'Some shards are in one process only',
    meaning: 'Their channels lose their history if this process dies. Do not restart a node now.',
    first: '`dunlin nodes list` shows whether a node is down or drains.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinHistoryLost',
    severity: 'warning',
    wait: 0,
    expr: |||
      sum by (%(installation)s) (increase(dunlin_gaps_announced_total{reason="epoch"}[%(m10)s])) > 0
    |||,
    summary: 'Channels have lost their history',
    meaning: 'The only node that had them has died. Subscribers were informed of the gap.',
    first: '`dunlin inspect events` shows which nodes died.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinProcessDown',
    severity: 'warning',
    wait: 300,
    expr: |||
      up{%(jobs)s} == 0
    |||,
    summary: 'A process is down, or refuses Prometheus',
    meaning: 'Prometheus cannot scrape {{ $labels.pod }} {{ $labels.instance }}.',
    first: 'Check that the process runs. If it does, the targets page of Prometheus has the error.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinProcessRestarts',
    severity: 'warning',
    wait: 0,
    expr: |||
      max by (%(process)s) (changes(process_start_time_seconds{%(jobs)s}[%(h1)s])) > %(restarts)d
    |||,
    summary: 'A process restarts again and again',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} has restarted {{ $value }} times in an hour. Each time, its clients reconnect or its shards move.',
    first: 'Read the end of its log before a restart. If there is no error, check the memory limit.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinBusDisconnected',
    severity: 'warning',
    wait: 120,
    expr: |||
      min by (%(process)s) (dunlin_bus_connected) == 0
    |||,
    summary: 'A process has lost NATS',
    meaning: 'Clients of a gateway without NATS receive nothing. A node without NATS gives its shards to others.',
    first: 'The log of {{ $labels.pod }} {{ $labels.instance }} has the reason.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinBusPermission',
    severity: 'warning',
    wait: 600,
    expr: |||
      max by (%(process)s) (dunlin_bus_refused_subjects) > 0
    |||,
    summary: 'NATS refuses a permission',
    meaning: 'The NATS user of {{ $labels.pod }} {{ $labels.instance }} may not use a subject that Dunlin needs.',
    first: 'The log names the subject. Compare the permissions with docs/operating/bus.md.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinBusOverrun',
    severity: 'warning',
    wait: 600,
    expr: |||
      sum by (%(process)s) (rate(dunlin_bus_dropped_total[%(m5)s]) + rate(dunlin_bus_unsent_total[%(m5)s])) > 0
      and min by (%(process)s) (dunlin_bus_connected) == 1
    |||,
    summary: 'A process is too slow for its messages',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} drops messages from or to NATS. They are sent again, which costs time.',
    first: 'Check the CPU of this process.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinBusLossy',
    severity: 'warning',
    wait: 600,
    expr: |||
      sum by (%(process)s) (rate(dunlin_link_fallbacks_total[%(m5)s])) > 0
    |||,
    summary: 'NATS loses more messages than nodes can repair',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} has to ask for whole channels, which delays deliveries.',
    first: 'Check the logs of the NATS servers for restarts and slow consumers.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinRuntimeLag',
    severity: 'warning',
    wait: 600,
    expr: |||
      dunlin:runtime_lag_seconds:p99 > %(runtime_lag_s)g
      and on (%(installation)s) dunlin:connected_clients:sum > 0
    |||,
    summary: 'A process is short of CPU',
    meaning: 'Tasks of {{ $labels.pod }} {{ $labels.instance }} wait for a thread, so everything in this process is late.',
    first: 'Check whether the CPU is throttled, or used by something else.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinReplicationSlow',
    severity: 'warning',
    wait: 600,
    expr: |||
      histogram_quantile(0.99, sum by (%(process)s, le) (rate(dunlin_replication_lag_seconds_bucket[%(m5)s]))) > %(replication_lag_s)g
    |||,
    summary: 'Standbys confirm slowly',
    meaning: 'Publishes at {{ $labels.pod }} {{ $labels.instance }} wait for it. At 300 ms the node stops serving.',
    first: '`dunlin inspect shard N` shows which standby is behind.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinNodePauses',
    severity: 'warning',
    wait: 600,
    // The counter adds up all workers.
    expr: |||
      sum by (%(process)s, lease) (rate(dunlin_owner_paused_seconds_total[%(m5)s]))
      / on (%(process)s) group_left () max by (%(process)s) (dunlin_workers{role="node"}) > %(paused)g
    |||,
    summary: 'A node pauses again and again',
    meaning: 'The leases of {{ $labels.pod }} {{ $labels.instance }} run out (lease: {{ $labels.lease }}). Requests to its channels wait meanwhile.',
    first: 'Its log names what it waits for. `node`: the leader. `pair`: a standby.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinDiskSlow',
    severity: 'warning',
    wait: 600,
    expr: |||
      histogram_quantile(0.99, sum by (%(process)s, le) (rate(dunlin_raft_fsync_duration_seconds_bucket[%(m15)s]))) > %(fsync_s)g
    |||,
    summary: 'The disk of a node is slow',
    meaning: 'Decisions of the cluster wait for it, so another node takes over later when one fails.',
    first: 'Find out what else writes to the disk of {{ $labels.pod }} {{ $labels.instance }}.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinLeaderChanges',
    severity: 'warning',
    wait: 0,
    // A rolling restart can change the leader once per node.
    expr: |||
      max by (%(installation)s) (increase(dunlin_raft_leader_changes_total[%(m15)s])) > %(leader_changes)d
      unless max by (%(installation)s) (process_start_time_seconds{%(nodes)s}) > time() - %(m15_s)d
    |||,
    summary: 'The leader changes again and again',
    meaning: 'During each change, no node can take over from a failed one.',
    first: 'Look for a node with a high "Runtime lag" or a slow disk.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinGatewayDeclaredDead',
    severity: 'warning',
    wait: 0,
    expr: |||
      sum by (%(process)s) (increase(dunlin_declared_gone_total[%(h1)s])) > %(declared_dead)d
    |||,
    summary: 'A gateway stalls again and again',
    meaning: 'Nodes received nothing from {{ $labels.pod }} {{ $labels.instance }} for 2 s, several times in an hour. Publishes under way ended with `unknown_outcome`.',
    first: 'Check the CPU of this gateway, then its connection to NATS.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinErrors',
    severity: 'warning',
    wait: 0,
    expr: |||
      sum by (%(process)s, kind, source) (increase(dunlin_errors_total[%(m10)s])) > 0
    |||,
    summary: 'A process reports errors',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} reports {{ $labels.kind }} ({{ $labels.source }}).',
    first: 'Read the log of this process at that time.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinNamespacesDiffer',
    severity: 'warning',
    wait: 1800,
    expr: |||
      max by (%(installation)s) (dunlin_namespaces_differ) > 0
    |||,
    summary: 'Nodes have different namespaces',
    meaning: 'Each channel follows the configuration of the node that owns it at the moment.',
    first: 'Compare the output of `dunlin config node` on all nodes.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinClusterNameTaken',
    severity: 'warning',
    wait: 300,
    expr: |||
      sum by (%(installation)s, kind) (increase(dunlin_strangers_total[%(m10)s])) > 0
    |||,
    summary: 'Two clusters have the same name on one NATS',
    meaning: 'Processes receive messages of the other cluster, and ignore them.',
    first: 'The log names the other cluster. Set another `cluster` name for one of them.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinCertificateExpires',
    severity: 'critical',
    wait: 900,
    expr: |||
      min by (%(process)s, use) (dunlin_certificate_expiry_timestamp_seconds > 0) - time() < %(days)d * 86400
      unless min by (%(process)s, use) (dunlin_certificate_expiry_timestamp_seconds) - time()
        >= min by (%(process)s, use) (dunlin_certificate_lifetime_seconds) / %(parts)d
    |||,
    values: { days: config.certificate_days.critical, parts: config.certificate_parts.critical },
    summary: 'A certificate is about to expire',
    meaning: 'The certificate of {{ $labels.pod }} {{ $labels.instance }} for connections of type {{ $labels.use }} is about to expire. These connections then fail.',
    first: 'Renew the certificate now.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinCertificateExpires',
    severity: 'warning',
    wait: 900,
    expr: |||
      min by (%(process)s, use) (dunlin_certificate_expiry_timestamp_seconds > 0) - time() < %(days)d * 86400
      unless min by (%(process)s, use) (dunlin_certificate_expiry_timestamp_seconds) - time()
        >= min by (%(process)s, use) (dunlin_certificate_lifetime_seconds) / %(parts)d
    |||,
    values: { days: config.certificate_days.warning, parts: config.certificate_parts.warning },
    summary: 'A certificate should have been renewed',
    meaning: 'The certificate of {{ $labels.pod }} {{ $labels.instance }} for connections of type {{ $labels.use }} was not renewed in time.',
    first: 'Renew the certificate, and find out why that did not happen by itself.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinCertificateRejected',
    severity: 'warning',
    wait: 900,
    // Files that are read between two writes fail once, and work at the next attempt.
    expr: |||
      sum by (%(process)s) (increase(dunlin_certificate_reloads_total{result="failed"}[%(h1)s])) > 0
      unless sum by (%(process)s) (increase(dunlin_certificate_reloads_total{result="ok"}[%(h1)s])) > 0
    |||,
    summary: 'A renewed certificate cannot be used',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} still uses the previous certificate, which will expire.',
    first: 'The log names the file and what is wrong with it.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinKeysStale',
    severity: 'warning',
    wait: 60,
    expr: |||
      max by (%(installation)s, app, issuer) (dunlin_jwks_age_seconds) > 3600
    |||,
    summary: 'The keys of an issuer were not fetched for an hour',
    meaning: 'App {{ $labels.app }} accepts no token with a new key of {{ $labels.issuer }}. After 24 hours it accepts none of its tokens.',
    first: '`dunlin status` names the gateways, the address and the error.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinConfigRejected',
    severity: 'warning',
    wait: 900,
    expr: |||
      sum by (%(process)s) (increase(dunlin_config_reloads_total{result="failed"}[%(h1)s])) > 0
      unless sum by (%(process)s) (increase(dunlin_config_reloads_total{result="ok"}[%(h1)s])) > 0
      or sum by (%(process)s) (dunlin_conditions{condition="config_rejected"}) > 0
    |||,
    summary: 'A changed configuration file is not valid',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} keeps its earlier configuration, and will not start with this file.',
    first: 'The log names the line and what is wrong with it.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinVersionsDiffer',
    severity: 'warning',
    wait: 21600,
    expr: |||
      count by (%(installation)s) (count by (%(installation)s, version, commit) (dunlin_build_info)) > 1
    |||,
    summary: 'Processes have had different versions for hours',
    meaning: 'An upgrade has probably stopped halfway.',
    first: 'The panel "Versions" shows which processes are behind. Complete the upgrade, or go back.',
    dashboard: 'dunlin-overview',
  },
]
