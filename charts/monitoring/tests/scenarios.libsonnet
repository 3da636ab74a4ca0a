// What goes wrong, and which alerts then fire, by minutes after the change.
// A scenario lists all alerts that fire, so it also shows that the others do not.
local installation = import 'installation.libsonnet';
local gauge = installation.gauge, counter = installation.counter, during = installation.during;

// New values for the series of a metric with these labels.
local set(metric, labels, values) = { metric: metric, labels: labels, values: values };
// Processes that are down. Without a target, Prometheus does not even have `up`.
local down(instances, target=true) = { down: instances, target: target };
// A process that is away between these minutes after the change.
local restarted(instance, from, to) = { restarted: instance, from: from, to: to };
// A counter whose series begins with the change.
local first_used(start, rate) = '_x%d %d+%dx%d' % [installation.before, start, rate, installation.after];
local warnings(names) = ['Dunlin' + name + ' warning' for name in names];
local raised(condition, values=gauge(0, 1)) = set('dunlin_conditions', { condition: condition }, values);
// A series that does not exist at any time.
local never = '_x%d' % (installation.before + installation.after);

[
  { name: 'nothing is wrong', changes: [], fires: { '35': [] } },
  {
    name: 'nodes are restarted one after another, then a gateway',
    changes: [
      // A node stops leading before it exits.
      set('dunlin_raft_is_leader', { instance: 'n1' }, during(1, 0, 2, installation.after)),
      set('dunlin_raft_is_leader', { instance: 'n2' }, during(0, 1, 2, 11)),
      set('dunlin_raft_is_leader', { instance: 'n3' }, during(0, 1, 11, installation.after)),
      set('dunlin_raft_leader_changes_total', {}, during(0, 1, 2, installation.after)),
      set('dunlin_shards_without_standby', { instance: 'n3' }, during(0, 341, 2, 6)),
      set('dunlin_gossip_members', { instance: 'n3', state: 'down' }, during(0, 1, 2, 6)),
      set('dunlin_nodes_silent', { instance: 'g2' }, '0x%d 1x1 0x6 1x1 0x6 1x1 0x14' % (installation.before + 1)),
      restarted('n1', 2, 5),
      restarted('n2', 11, 14),
      restarted('n3', 20, 23),
      restarted('g1', 29, 32),
      set('dunlin_connected_clients', { instance: 'g2' }, during(500, 1000, 29, installation.after)),
    ],
    fires: { [std.toString(minute)]: [] for minute in std.range(1, 35) },
  },
  {
    name: 'several things happen that need nobody',
    changes: [
      // A gateway is restarted three times.
      set('process_start_time_seconds', { instance: 'g2' }, '0x17 1080x4 1380x4 1680x26'),
      // Another one is well filled, and refuses some clients once.
      set('dunlin_connected_clients', { instance: 'g1' }, gauge(500, 9000)),
      set('dunlin_connects_total', { instance: 'g1', result: 'overload' }, gauge(0, 3)),
      // Nodes are removed one after another, and each is silent for a minute.
      set('dunlin_nodes_silent', {}, during(0, 1, 1, 5)),
      set('dunlin_gossip_members', { state: 'alive' }, '7x18 6 5 4 3x32'),
      // An outage and a risk heal by themselves.
      raised('requests_fail', during(0, 1, 1, 3)),
      raised('voters_concentrated', during(0, 1, 1, 8)),
    ],
    fires: { [std.toString(minute)]: [] for minute in std.range(1, 15) },
  },
  {
    name: 'a quick rolling restart moves the leader four times, and later the leader changes by itself',
    changes: [
      set('dunlin_raft_leader_changes_total', {}, '0x%d 0+2x2 4x17 4+1x15' % (installation.before - 1)),
      set('process_start_time_seconds', { instance: 'n1' }, gauge(0, installation.before * 60)),
      set('process_start_time_seconds', { instance: 'n2' }, gauge(0, installation.before * 60 + 60)),
      set('process_start_time_seconds', { instance: 'n3' }, gauge(0, installation.before * 60 + 120)),
    ],
    fires: { [std.toString(minute)]: [] for minute in std.range(1, 20) } + { '30': warnings(['LeaderChanges']) },
  },
  {
    name: 'a node crashes every minute, and is running whenever Prometheus scrapes it',
    changes: [set('process_start_time_seconds', { instance: 'n1' }, '0x%d %d+60x10' % [installation.before - 1, installation.before * 60])],
    fires: { '3': [], '4': warnings(['ProcessRestarts']) },
  },
  {
    name: 'the disk of a node with durable channels is full, and pages once',
    changes: [set('dunlin_disk_full', { instance: 'n1' }, gauge(0, 1)), raised('log_unwritable'), raised('requests_fail')],
    fires: { [minute]: ['DunlinLogFull critical'] for minute in ['2', '3', '4', '10'] },
  },
  {
    name: 'an app fills the memory budget of a node',
    changes: [
      set('dunlin_memory_refusals_total', { instance: 'n1' }, first_used(50, 100)),
      set('dunlin_memory_evicted_bytes_total', { instance: 'n1' }, first_used(1000, 1000)),
    ],
    fires: { '1': [], '2': ['DunlinMemoryFull critical'], '17': ['DunlinMemoryFull critical'] + warnings(['MemoryEvicting']) },
  },
  {
    name: 'a short burst causes refusals and one eviction',
    changes: [
      set('dunlin_memory_refusals_total', { instance: 'n1' }, first_used(50, 0)),
      set('dunlin_memory_evicted_bytes_total', { instance: 'n1' }, gauge(0, 1000)),
    ],
    fires: { '1': [], '2': [], '3': [], '16': [] },
  },
  {
    name: 'an endpoint of webhooks is away',
    changes: [
      set('dunlin_jobs_oldest_age_seconds', {}, gauge(0, 600)),
      set('dunlin_jobs_final_failures_total', {}, counter(0, 5)),
    ],
    fires: { '4': warnings(['WebhooksGivenUp', 'WebhooksLate']) },
  },
  {
    name: 'Redis and PostgreSQL of Mastodon are away',
    changes: [
      set('dunlin_redis_connected', { instance: 'n1' }, gauge(1, 0)),
      set('dunlin_mastodon_queries_total', { instance: 'g1', result: 'failed' }, counter(0, 60)),
    ],
    fires: { '5': ['DunlinPostgresFails critical', 'DunlinRedisDown critical'] },
  },

  // ---- conditions ----
  {
    name: 'conditions without an alert of their own fire by their impact',
    changes: [raised(name) for name in ['requests_fail', 'mastodon_events_dropped', 'data_missing', 'voters_concentrated', 'namespaces_differ']],
    local losses = ['DunlinCondition warning mastodon_events_dropped', 'DunlinCondition warning data_missing'],
    fires: {
      '2': losses,
      '3': losses + ['DunlinCondition critical requests_fail'],
      '12': losses + ['DunlinCondition critical requests_fail', 'DunlinCondition warning voters_concentrated'],
    },
  },
  {
    name: 'outages page if their own alert is silent, or only a warning',
    changes: [raised('log_unwritable'), raised('bus_away'), set('dunlin_bus_connected', { instance: 'n1' }, gauge(1, 0))],
    fires: { '4': ['DunlinBusDisconnected warning', 'DunlinCondition critical bus_away', 'DunlinCondition critical log_unwritable'] },
  },
  {
    name: 'an outage pages beside the alert of another one',
    changes: [set('dunlin_disk_full', { instance: 'n1' }, gauge(0, 1)), raised('log_unwritable'), raised('app_ignored')],
    fires: { '4': ['DunlinCondition critical app_ignored', 'DunlinLogFull critical'] },
  },
  {
    name: 'a process that counts no reloads has rejected its file',
    changes: [raised('config_rejected')],
    fires: { '10': [], '20': warnings(['ConfigRejected']) },
  },

  // ---- service levels ----
  {
    name: '5 % of the publishes fail, half of the deliveries are slow, and full gateways refuse clients',
    changes: [
      set('dunlin_publishes_total', { result: 'failed' }, counter(0, 30)),
      set('dunlin_e2e_latency_seconds_bucket', { le: '0.1' }, counter(600, 300)),
      set('dunlin_e2e_latency_seconds_bucket', { le: '0.25' }, counter(600, 300)),
      set('dunlin_connects_total', { result: 'overload' }, counter(0, 60)),
      set('dunlin_connected_clients', {}, gauge(500, 8500)),
    ],
    fires: {
      '2': [],
      '35': warnings(['GatewayFull', 'GatewaysFull']) + [
        'DunlinErrorBudgetBurn critical %s %s' % [slo, window]
        for slo in ['connect', 'latency', 'publish']
        for window in ['1h', '6h']
      ],
    },
  },
  {
    name: 'a backend makes mistakes and exceeds its limit',
    changes: [
      set('dunlin_publishes_total', { result: 'refused' }, counter(0, 600)),
      set('dunlin_publishes_total', { result: 'rate_limited' }, counter(0, 600)),
    ],
    fires: { '35': [] },
  },
  {
    name: 'a few publishes fail, with little traffic',
    changes: [
      set('dunlin_publishes_total', { result: 'ok' }, counter(0, 0.1)),
      set('dunlin_publishes_total', { result: 'failed' }, counter(0, 0.02)),
    ],
    fires: { '35': [] },
  },

  // ---- gateways and clients ----
  {
    name: 'all gateways are down',
    changes: [down(['g1', 'g2'])],
    fires: {
      '1': [],
      '16': ['DunlinClientDrop critical', 'DunlinClientDrop warning', 'DunlinDown critical', 'DunlinNoClients critical', 'DunlinProcessDown warning'],
    },
  },
  {
    name: 'all gateways have disappeared',
    changes: [down(['g1', 'g2'], target=false)],
    fires: { '16': ['DunlinClientDrop critical', 'DunlinClientDrop warning', 'DunlinDown critical', 'DunlinNoClients critical'] },
  },
  {
    name: 'there have never been gateways',
    changes: [
      set(metric, { job: 'dunlin-gateway' }, never)
      for metric in ['up', 'dunlin_connections_max', 'dunlin_connected_clients']
    ],
    fires: { '1': ['DunlinDown critical'] },
  },
  {
    name: 'one gateway is full, and the other one has never had a client',
    changes: [
      set('dunlin_connected_clients', { instance: 'g1' }, gauge(500, 9900)),
      set('dunlin_connected_clients', { instance: 'g2' }, never),
    ],
    fires: { '4': [], '20': warnings(['GatewayFull']) },
  },
  {
    name: 'all gateways are full',
    changes: [set('dunlin_connected_clients', {}, gauge(500, 10000)), raised('requests_fail')],
    fires: { '1': [], '4': ['DunlinGatewaysFull critical'], '7': ['DunlinGatewaysFull critical'] + warnings(['GatewayFull']) },
  },
  {
    name: 'one gateway is down, and the other one has its clients',
    changes: [down(['g2']), set('dunlin_connected_clients', { instance: 'g1' }, gauge(500, 1000))],
    fires: { '4': [], '20': ['DunlinProcessDown warning'] },
  },
  {
    name: 'clients cannot reach the gateways',
    changes: [
      set('dunlin_connected_clients', {}, gauge(500, 0)),
      set('dunlin_messages_sent_total', {}, counter(6000, 0)),
      set('dunlin_connects_total', { result: 'ok' }, counter(60, 0)),
      set('dunlin_disconnects_total', { reason: 'client_gone' }, counter(60, 0)),
    ],
    fires: { '8': [], '16': ['DunlinClientDrop critical', 'DunlinClientDrop warning', 'DunlinNoClients critical'] },
  },
  {
    name: 'more than half of the clients are gone',
    changes: [set('dunlin_connected_clients', {}, gauge(500, 200))],
    fires: { '16': ['DunlinClientDrop warning'] },
  },
  {
    name: 'clients leave slowly in the evening',
    changes: [set('dunlin_connected_clients', {}, '500x17 500-5x36')],
    fires: { '35': [] },
  },
  {
    name: 'a gateway delivers nothing',
    changes: [set('dunlin_messages_sent_total', { instance: 'g1' }, counter(6000, 0))],
    fires: { '20': ['DunlinDeliveryStalled critical'] },
  },
  {
    name: 'the workers of a gateway stand still',
    changes: [
      set('dunlin_messages_sent_total', { instance: 'g1' }, counter(6000, 0)),
      set('dunlin_fanout_recipients_count', { instance: 'g1' }, counter(600, 0)),
      set('dunlin_fanout_batches_total', { instance: 'g1' }, counter(600, 0)),
    ],
    fires: { '20': ['DunlinDeliveryStalled critical'] },
  },
  {
    name: 'a gateway receives only joins and leaves',
    changes: [
      set('dunlin_messages_sent_total', { instance: 'g1' }, counter(6000, 0)),
      set('dunlin_fanout_recipients_count', { instance: 'g1' }, counter(600, 0)),
    ],
    fires: { '20': [] },
  },
  {
    name: 'a gateway receives only publications that it does not need',
    changes: [
      set('dunlin_messages_sent_total', { instance: 'g1' }, counter(6000, 0)),
      set('dunlin_bus_messages_received_total', { instance: 'g1', kind: 'batch' }, counter(600, 0)),
      set('dunlin_shared_entries_total', { instance: 'g1', followed: 'yes' }, counter(600, 0)),
    ],
    fires: { '20': [] },
  },
  {
    name: 'no gateway is ready',
    changes: [set('dunlin_ready', { job: 'dunlin-gateway' }, gauge(1, 0))],
    fires: { '5': ['DunlinNotReady critical'], '20': ['DunlinNotReady critical', 'DunlinNotReady warning'] },
  },
  {
    name: 'one gateway is not ready because it stops, and a node for another reason',
    changes: [
      set('dunlin_ready', { instance: 'g1' }, gauge(1, 0)),
      set('dunlin_draining', { instance: 'g1' }, gauge(0, 1)),
      set('dunlin_ready', { instance: 'n1' }, gauge(1, 0)),
    ],
    fires: { '8': [], '20': ['DunlinNotReady warning'] },
  },

  // ---- nodes ----
  {
    name: 'a majority of the nodes is down',
    changes: [
      down(['n1', 'n2']),
      set('dunlin_gossip_members', { instance: 'n3', state: 'alive' }, gauge(3, 1)),
      set('dunlin_gossip_members', { instance: 'n3', state: 'down' }, gauge(0, 2)),
      set('dunlin_raft_voters_alive', { instance: 'n3' }, gauge(3, 1)),
      set('dunlin_nodes_silent', {}, gauge(0, 2)),
      set('dunlin_owner_paused_seconds_total', { instance: 'n3', lease: 'node' }, counter(0, 240)),
    ],
    fires: {
      '4': ['DunlinNoLeader critical'],
      '35': ['DunlinNoLeader critical', 'DunlinQuorumAtRisk critical'] + warnings(['NodeMissing', 'NodePauses', 'ProcessDown']),
    },
  },
  {
    name: 'one of three voters is down, and a learner lives',
    changes: [set('dunlin_raft_voters_alive', {}, gauge(3, 2)), set('dunlin_gossip_members', { state: 'down' }, gauge(0, 1))],
    fires: { '35': ['DunlinQuorumAtRisk critical'] + warnings(['NodeMissing']) },
  },
  {
    name: 'a learner is down, and one node is of an earlier release',
    changes: [set('dunlin_raft_voters_alive', { instance: 'n1' }, never), set('dunlin_gossip_members', { state: 'down' }, gauge(0, 1))],
    fires: { '35': warnings(['NodeMissing']) },
  },
  {
    name: 'one of three nodes of an earlier release is down',
    changes: [
      set('dunlin_raft_voters_alive', {}, never),
      down(['n3']),
      set('dunlin_gossip_members', { state: 'alive' }, gauge(3, 2)),
      set('dunlin_gossip_members', { state: 'down' }, gauge(0, 1)),
    ],
    fires: {
      '4': [],
      '20': warnings(['NodeMissing', 'ProcessDown']),
      '35': ['DunlinQuorumAtRisk critical'] + warnings(['NodeMissing', 'ProcessDown']),
    },
  },
  {
    name: 'a certificate of 160 hours has two days left',
    changes: [
      set('dunlin_certificate_expiry_timestamp_seconds', { use: 'node' }, gauge(2 * 86400)),
      set('dunlin_certificate_lifetime_seconds', { use: 'node' }, gauge(160 * 3600)),
    ],
    fires: { '35': [] },
  },
  {
    name: 'a certificate of 160 hours has one day left',
    changes: [
      set('dunlin_certificate_expiry_timestamp_seconds', { instance: 'n1' }, gauge(86400)),
      set('dunlin_certificate_lifetime_seconds', { instance: 'n1' }, gauge(160 * 3600)),
    ],
    fires: { '35': ['DunlinCertificateExpires warning'] },
  },
  {
    name: 'there is only one node, and no certificate for clients',
    changes: [
      set('dunlin_certificate_expiry_timestamp_seconds', { use: 'client' }, gauge(0)),
      set('dunlin_shards_without_standby', {}, gauge(1024)),
      set('dunlin_gossip_members', { state: 'alive' }, gauge(1)),
      set('dunlin_raft_voters', {}, gauge(1)),
      set('dunlin_raft_voters_alive', {}, gauge(1)),
    ],
    fires: { '35': [] },
  },
  {
    name: 'standbys are slow or missing, and a shard has no owner',
    changes: [
      set('dunlin_replication_lag_seconds_bucket', { instance: 'n1', le: '0.005' }, counter(600, 500)),
      set('dunlin_replication_lag_seconds_bucket', { instance: 'n1', le: '0.1' }, counter(600, 500)),
      // 3 s in each minute, for each of 4 workers.
      set('dunlin_owner_paused_seconds_total', { instance: 'n1', lease: 'pair' }, counter(0, 12)),
      set('dunlin_shards_without_standby', {}, gauge(0, 12)),
      set('dunlin_shards_unassigned', { instance: 'n2' }, gauge(0, 1)),
    ],
    fires: {
      '4': ['DunlinShardsUnassigned critical'],
      '8': ['DunlinNoStandby warning', 'DunlinShardsUnassigned critical'],
      '30': ['DunlinShardsUnassigned critical'] + warnings(['NoStandby', 'NodePauses', 'ReplicationSlow']),
    },
  },

  // ---- NATS ----
  {
    name: 'NATS is down',
    changes: [set('dunlin_bus_connected', {}, gauge(1, 0)), set('dunlin_nodes_silent', {}, gauge(0, 3)), raised('bus_away'), raised('requests_fail')],
    fires: { [minute]: ['DunlinBusDisconnected warning', 'DunlinBusDown critical'] for minute in ['3', '10'] },
  },
  {
    name: 'NATS is split, and a node is off the bus',
    changes: [set('dunlin_nodes_silent', {}, gauge(0, 1)), raised('requests_fail')],
    fires: { '1': [], '2': ['DunlinNodeOffBus critical'], '10': ['DunlinNodeOffBus critical'] },
  },
  {
    name: 'one process has lost NATS, and cannot send',
    changes: [
      set('dunlin_bus_connected', { instance: 'g1' }, gauge(1, 0)),
      set('dunlin_bus_unsent_total', { instance: 'g1' }, counter(0, 60)),
      set('dunlin_nodes_silent', { instance: 'g1' }, gauge(0, 3)),
      // A certificate was read before its key was written, and then again.
      set('dunlin_certificate_reloads_total', { instance: 'g1' }, gauge(0, 1)),
    ],
    fires: { '30': ['DunlinBusDisconnected warning'] },
  },

  {
    name: 'one gateway does not reach an identity provider',
    changes: [set('dunlin_jwks_age_seconds', { instance: 'g1' }, first_used(2400, 60))],
    fires: { '15': [], '25': warnings(['KeysStale']) },
  },
  {
    name: 'many things are wrong at once',
    changes: [
      set('dunlin_gaps_announced_total', { reason: 'epoch' }, counter(0, 1)),
      set('dunlin_link_fallbacks_total', { instance: 'g1' }, counter(0, 1)),
      set('dunlin_raft_leader_changes_total', {}, counter(0, 1)),
      set('dunlin_declared_gone_total', { instance: 'g1' }, counter(0, 0.2)),
      set('dunlin_disconnects_total', { reason: 'client_gone' }, counter(60, 500)),
      set('dunlin_rate_limit_triggered_total', {}, counter(0, 100)),
      set('dunlin_auth_failures_total', {}, counter(0, 100)),
      set('dunlin_errors_total', { instance: 'g1' }, counter(0, 1)),
      set('dunlin_bus_refused_subjects', { instance: 'g1' }, gauge(0, 1)),
      set('dunlin_namespaces_differ', { instance: 'n1' }, gauge(0, 1)),
      set('dunlin_strangers_total', {}, counter(0, 60)),
      set('dunlin_certificate_reloads_total', { result: 'failed', instance: 'g1' }, counter(0, 0.1)),
      set('dunlin_config_reloads_total', { result: 'failed', instance: 'g1' }, counter(0, 0.1)),
      set('dunlin_certificate_expiry_timestamp_seconds', { instance: 'n1' }, gauge(10 * 86400)),
      set('dunlin_certificate_expiry_timestamp_seconds', { instance: 'g1' }, gauge(86400)),
      set('dunlin_bus_dropped_total', { instance: 'g1' }, counter(0, 60)),
      set('dunlin_raft_fsync_duration_seconds_bucket', { instance: 'n1', le: '0.01' }, counter(10, 5)),
      set('dunlin_raft_fsync_duration_seconds_bucket', { instance: 'n1', le: '0.1' }, counter(10, 5)),
      set('dunlin_runtime_lag_seconds_bucket', { instance: 'n1', le: '0.001' }, counter(3000, 2000)),
      set('dunlin_runtime_lag_seconds_bucket', { instance: 'n1', le: '0.05' }, counter(3000, 2000)),
      set('kube_horizontalpodautoscaler_status_current_replicas', {}, gauge(2, 10)),
      set('kubelet_volume_stats_available_bytes', {}, gauge(900, 100)),
      set('container_memory_working_set_bytes', {}, gauge(100, 950)),
    ],
    fires: { '35': ['DunlinCertificateExpires critical'] + warnings([
      'BusLossy',
      'BusOverrun',
      'BusPermission',
      'CertificateExpires',
      'CertificateRejected',
      'ClientChurn',
      'ClusterNameTaken',
      'ConfigRejected',
      'DiskSlow',
      'Errors',
      'GatewayDeclaredDead',
      'GatewaysAtMaximum',
      'HistoryLost',
      'LeaderChanges',
      'MemoryNearLimit',
      'NamespacesDiffer',
      'RateLimited',
      'RuntimeLag',
      'SignaturesRefused',
      'VolumeFull',
    ]) },
  },
]
