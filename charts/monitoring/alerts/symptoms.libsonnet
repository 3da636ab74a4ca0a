// Something does not work now.
function(config) [
  {
    name: 'DunlinDown',
    severity: 'critical',
    wait: 120,
    // Without a scrape target, `up` has no series. The last day then shows what is missing,
    // and so do nodes without any gateway.
    expr: |||
      (
        dunlin:up:sum
        or 0 * max_over_time(dunlin:up:sum[%(d1)s])
        or label_replace(0 * dunlin:up:sum{%(nodes)s} unless on (%(installation)s) dunlin_connections_max, "job", "%(job)s", "", "")
      ) == 0
    |||,
    values: { job: config.jobs.gateway },
    summary: 'All gateways or all nodes are down',
    meaning: 'Prometheus reaches no process of the job {{ $labels.job }}.',
    first: 'Check that the processes run: `kubectl get pods` or `systemctl status`.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinNotReady',
    severity: 'critical',
    wait: 120,
    expr: |||
      max by (%(installation)s) (dunlin_ready{%(gateways)s}) == 0
    |||,
    summary: 'No gateway is ready',
    meaning: 'Load balancers send new clients to no gateway.',
    first: '`curl http://ADMIN/readyz` at a gateway reports what is missing.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinNotReady',
    severity: 'warning',
    wait: 600,
    expr: |||
      max by (%(process)s, job) (dunlin_ready) == 0
      unless on (%(process)s) max by (%(process)s) (dunlin_draining) == 1
    |||,
    summary: 'A process is not ready',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} runs, but cannot do its work.',
    first: '`curl http://ADMIN/readyz` at this process reports what is missing.',
    dashboard: 'dunlin-overview',
  },
  {
    name: 'DunlinNoLeader',
    severity: 'critical',
    wait: 120,
    expr: |||
      max by (%(installation)s) (dunlin_raft_is_leader) == 0
    |||,
    summary: 'The nodes have no leader',
    meaning: 'A majority of the voters is missing. Clients stay connected, but publishes and subscriptions wait, then fail.',
    first: 'Start the nodes that are down. `curl http://ADMIN/readyz` at the others reports what is missing.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinShardsUnassigned',
    severity: 'critical',
    wait: 60,
    expr: |||
      max by (%(installation)s) (dunlin_shards_unassigned) > 0
    |||,
    summary: 'Shards have no owner',
    meaning: 'Publishes to their channels fail. Normally, another node takes such shards within seconds.',
    first: '`dunlin nodes list` shows which nodes are down or drain. Start them again.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinBusDown',
    severity: 'critical',
    wait: 60,
    expr: |||
      avg by (%(installation)s) (dunlin_bus_connected) < 0.5
    |||,
    summary: 'Most processes have lost NATS',
    meaning: 'Clients stay connected, but nothing is published or delivered.',
    first: 'Check the NATS servers. The log of each gateway and node has the reason.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinNodeOffBus',
    severity: 'critical',
    wait: 120,
    // A gateway forgets a silent node after a minute, unless the node owns shards. Nodes that stop
    // one after another can keep the gauge above 0 for longer, and so can dead nodes without a leader.
    expr: |||
      max by (%(installation)s) (dunlin_nodes_silent and on (%(process)s) dunlin_bus_connected == 1) > 0
      and on (%(installation)s) dunlin_raft_is_leader == 1
      unless on (%(installation)s) (
        changes(dunlin_gossip_members{state="alive"}[%(m2)s]) > 0
        or changes(process_start_time_seconds{%(nodes)s}[%(m2)s]) > 0
      )
    |||,
    summary: 'Gateways receive nothing from a node',
    meaning: 'The node still owns shards, so their channels fail at these gateways. NATS is probably split.',
    first: '`dunlin status` names the node. Check the routes between the NATS servers.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinDeliveryStalled',
    severity: 'critical',
    wait: 300,
    // The shared link also carries publications that this gateway does not need. Joins, leaves and
    // orders make the workers busy, but have no recipients of a message.
    expr: |||
      sum by (%(process)s) (rate(dunlin_bus_messages_received_total{kind="batch"}[%(m5)s]))
      + sum by (%(process)s) (rate(dunlin_shared_entries_total{followed="yes"}[%(m5)s])) > 1
      and sum by (%(process)s) (rate(dunlin_messages_sent_total[%(m5)s])) == 0
      and sum by (%(process)s) (dunlin_connected_clients) >= %(clients_min)d
      unless (
        sum by (%(process)s) (rate(dunlin_fanout_batches_total[%(m5)s])) > 0
        and sum by (%(process)s) (rate(dunlin_fanout_recipients_count[%(m5)s])) == 0
      )
    |||,
    summary: 'A gateway receives publications and delivers none',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} has clients, but writes nothing to them.',
    first: 'Save its log and `/metrics`, then restart the gateway. This is a bug: please report it.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinNoClients',
    severity: 'critical',
    wait: 600,
    expr: |||
      (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median1d) == 0
      and dunlin:connected_clients:median1d >= %(clients_min)d
    |||,
    summary: 'No client is connected',
    meaning: 'There were clients for most of the last day.',
    first: 'Run `curl -i https://HOST/up` from outside. It tests DNS, the load balancer, its certificate and a gateway.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinClientDrop',
    severity: 'critical',
    wait: 600,
    expr: |||
      (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median2h) < %(left)g * dunlin:connected_clients:median2h
      and (dunlin:messages_sent:rate5m or 0 * dunlin:messages_sent:median2h) < %(left)g * dunlin:messages_sent:median2h
      and dunlin:connected_clients:median2h >= %(clients_min)d
    |||,
    values: { left: 1 - config.clients_lost.critical },
    summary: 'Most clients and deliveries are gone',
    meaning: 'Both are more than %d %% below their median of the last two hours.' % (100 * config.clients_lost.critical),
    first: 'The panel "Disconnects" shows why connections have ended.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinClientDrop',
    severity: 'warning',
    wait: 600,
    expr: |||
      (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median2h) < %(left)g * dunlin:connected_clients:median2h
      and dunlin:connected_clients:median2h >= %(clients_min)d
    |||,
    values: { left: 1 - config.clients_lost.warning },
    summary: 'Many clients are gone',
    meaning: 'There are more than %d %% fewer than the median of the last two hours.' % (100 * config.clients_lost.warning),
    first: 'The panel "Disconnects" shows why connections have ended.',
    dashboard: 'dunlin-gateways',
  },
]
