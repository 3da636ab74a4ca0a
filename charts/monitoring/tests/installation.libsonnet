// The metrics of a healthy installation with two gateways and three nodes, for promtool.
//
// A series is [metric, labels, values], with `values` in promtool's notation. A scenario can change
// them after `before` minutes, and lasts for `after` more.
{
  before: 18,
  after: 36,

  // A gauge, and its value after the change.
  gauge(value, after=value)::
    value + 'x' + ($.before - 1) + ' ' + after + 'x' + $.after,
  // A counter, with the events per minute before and after the change.
  counter(rate, after=rate)::
    '0+' + rate + 'x' + ($.before - 1) + ' ' + rate * $.before + '+' + after + 'x' + $.after,
  // A gauge that has another value from one minute after the change to another.
  during(value, other, from, to)::
    value + 'x' + ($.before + from - 1) + ' ' + other + 'x' + (to - from - 1) + ' ' + value + 'x' + ($.after - to),
  // A series that ends with the change.
  ended(values):: std.split(values, ' ')[0] + ' stale',
  // The series of a process that is away for some minutes, and then begins again.
  restarted(values, from, to)::
    local first = std.split(values, 'x')[0];
    first + 'x' + ($.before + from - 1) + ' stale _x' + (to - from - 2) + ' ' + first + 'x' + ($.after - to),

  local gauge = $.gauge,
  local counter = $.counter,
  local histogram(metric, labels, boundaries, rate) = [
    [metric + '_bucket', labels { le: boundary }, counter(rate)]
    for boundary in boundaries + ['+Inf']
  ],

  local process = [
    ['up', {}, gauge(1)],
    ['dunlin_build_info', { version: '0.1.0', commit: 'a' }, gauge(1)],
    ['dunlin_ready', {}, gauge(1)],
    ['process_start_time_seconds', {}, gauge(0)],
    ['dunlin_bus_connected', { bus: 'nats' }, gauge(1)],
    ['dunlin_bus_refused_subjects', { bus: 'nats' }, gauge(0)],
    ['dunlin_bus_dropped_total', { bus: 'nats' }, counter(0)],
    ['dunlin_bus_unsent_total', { bus: 'nats' }, counter(0)],
    ['dunlin_strangers_total', { kind: 'node' }, counter(0)],
  ] + histogram('dunlin_runtime_lag_seconds', { runtime: 'main' }, ['0.001', '0.05', '0.25'], 3000),

  local gateway = process + [
    ['dunlin_connected_clients', { app: 'a', type: 'websocket' }, gauge(500)],
    ['dunlin_connections_max', {}, gauge(10000)],
    ['dunlin_mastodon_queries_total', { result: 'ok' }, counter(60)],
    ['dunlin_mastodon_queries_total', { result: 'failed' }, counter(0)],
    ['dunlin_draining', {}, gauge(0)],
    ['dunlin_nodes_silent', {}, gauge(0)],
    ['dunlin_workers', { role: 'gateway' }, gauge(4)],
    ['dunlin_connects_total', { type: 'websocket', result: 'ok' }, counter(60)],
    ['dunlin_connects_total', { type: 'websocket', result: 'overload' }, counter(0)],
    ['dunlin_disconnects_total', { type: 'websocket', reason: 'client_gone' }, counter(60)],
    ['dunlin_disconnects_total', { type: 'websocket', reason: 'shutdown' }, counter(0)],
    ['dunlin_publishes_total', { source: 'http', result: 'ok' }, counter(600)],
    ['dunlin_publishes_total', { source: 'http', result: 'failed' }, counter(0)],
    ['dunlin_publishes_total', { source: 'http', result: 'refused' }, counter(0)],
    ['dunlin_publishes_total', { source: 'http', result: 'rate_limited' }, counter(0)],
    ['dunlin_fanout_batches_total', {}, counter(600)],
    ['dunlin_fanout_recipients_count', {}, counter(600)],
    ['dunlin_bus_messages_received_total', { bus: 'nats', kind: 'batch' }, counter(600)],
    ['dunlin_shared_entries_total', { followed: 'yes' }, counter(600)],
    ['dunlin_shared_entries_total', { followed: 'no' }, counter(600)],
    ['dunlin_messages_sent_total', { app: 'a', type: 'websocket' }, counter(6000)],
    ['dunlin_e2e_latency_seconds_count', {}, counter(600)],
    ['dunlin_auth_failures_total', { reason: 'bad_signature' }, counter(0)],
    ['dunlin_jwks_age_seconds', { app: 'a', issuer: 'i' }, gauge(300)],
    ['dunlin_rate_limit_triggered_total', { limiter: 'connect_ip' }, counter(0)],
    ['dunlin_errors_total', { kind: 'panic', source: 'connection' }, counter(0)],
    ['dunlin_gaps_announced_total', { reason: 'epoch' }, counter(0)],
    ['dunlin_gaps_announced_total', { reason: 'expired' }, counter(5)],
    ['dunlin_declared_gone_total', {}, counter(0)],
    ['dunlin_link_fallbacks_total', { link: 'direct' }, counter(0)],
    ['dunlin_certificate_reloads_total', { result: 'ok' }, counter(0)],
    ['dunlin_certificate_reloads_total', { result: 'failed' }, counter(0)],
    ['dunlin_config_reloads_total', { result: 'ok' }, counter(0)],
    ['dunlin_config_reloads_total', { result: 'failed' }, counter(0)],
    // promtool begins in 1970, so this is in 90 days.
    ['dunlin_certificate_expiry_timestamp_seconds', { use: 'client' }, gauge(90 * 86400)],
  ] + histogram('dunlin_e2e_latency_seconds', {}, ['0.1', '0.25'], 600),

  local node = process + [
                 ['dunlin_workers', { role: 'node' }, gauge(4)],
                 ['dunlin_gossip_members', { state: 'alive' }, gauge(3)],
                 ['dunlin_gossip_members', { state: 'down' }, gauge(0)],
                 ['dunlin_disk_full', {}, gauge(0)],
                 ['dunlin_memory_evicted_bytes_total', { app: 'a', kind: 'history' }, counter(0)],
                 ['dunlin_memory_refusals_total', { app: 'a' }, counter(0)],
                 ['dunlin_jobs_oldest_age_seconds', { app: 'a', endpoint: 'e' }, gauge(0)],
                 ['dunlin_jobs_final_failures_total', { app: 'a', endpoint: 'e', reason: 'expired' }, counter(0)],
                 ['dunlin_redis_connected', {}, gauge(1)],
                 ['dunlin_raft_voters', {}, gauge(3)],
                 ['dunlin_raft_voters_alive', {}, gauge(3)],
                 ['dunlin_raft_leader_changes_total', {}, counter(0)],
                 ['dunlin_shards_unassigned', {}, gauge(0)],
                 ['dunlin_shards_without_standby', {}, gauge(0)],
                 ['dunlin_owner_paused_seconds_total', { lease: 'node' }, counter(0)],
                 ['dunlin_owner_paused_seconds_total', { lease: 'pair' }, counter(0)],
                 ['dunlin_namespaces_differ', {}, gauge(0)],
                 ['dunlin_certificate_expiry_timestamp_seconds', { use: 'node' }, gauge(90 * 86400)],
                 // Gateways lack it here, as those of 0.2.0 do.
                 ['dunlin_certificate_lifetime_seconds', { use: 'node' }, gauge(90 * 86400)],
               ]
               + histogram('dunlin_replication_lag_seconds', {}, ['0.005', '0.1', '0.3'], 600)
               + histogram('dunlin_raft_fsync_duration_seconds', {}, ['0.01', '0.1', '0.5'], 10),

  // One process has them, to keep the tests short. `alert` is empty for the general alert.
  local conditions = [
    ['dunlin_conditions', { condition: kind[0], impact: kind[1], alert: kind[2] }, gauge(0)]
    for kind in [
      ['requests_fail', 'outage', ''],
      ['app_ignored', 'outage', ''],
      ['log_unwritable', 'outage', 'DunlinLogFull'],
      ['bus_away', 'outage', 'DunlinBusDisconnected'],
      ['mastodon_events_dropped', 'loss', ''],
      ['data_missing', 'possible_loss', ''],
      ['voters_concentrated', 'risk', ''],
      ['config_rejected', 'risk', 'DunlinConfigRejected'],
      ['namespaces_differ', 'risk', 'DunlinNamespacesDiffer'],
    ]
  ],

  local of(job, instance, metrics) = [
    [s[0], { namespace: 'live', job: job, instance: instance } + s[1], s[2]]
    for s in metrics
  ],
  local live = { namespace: 'live' },
  local autoscaler = live { horizontalpodautoscaler: 'dunlin-gateway' },
  local claim = live { persistentvolumeclaim: 'data-dunlin-node-0' },
  local container = live { pod: 'dunlin-gateway-x', container: 'gateway' },

  series:
    of('dunlin-gateway', 'g1', gateway)
    + of('dunlin-gateway', 'g2', gateway)
    + of('dunlin-node', 'n1', node + conditions + [['dunlin_raft_is_leader', {}, gauge(1)]])
    + of('dunlin-node', 'n2', node + [['dunlin_raft_is_leader', {}, gauge(0)]])
    + of('dunlin-node', 'n3', node + [['dunlin_raft_is_leader', {}, gauge(0)]])
    + [
      ['kube_horizontalpodautoscaler_status_current_replicas', autoscaler, gauge(2)],
      ['kube_horizontalpodautoscaler_spec_max_replicas', autoscaler, gauge(10)],
      ['kubelet_volume_stats_available_bytes', claim, gauge(900)],
      ['kubelet_volume_stats_capacity_bytes', claim, gauge(1000)],
      ['container_memory_working_set_bytes', container, gauge(100)],
      ['kube_pod_container_resource_limits', container { resource: 'memory' }, gauge(1000)],
    ],
}
