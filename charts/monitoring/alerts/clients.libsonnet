// Clients and backends: limits, signatures, connections.
function(config) [
  {
    name: 'DunlinGatewaysFull',
    severity: 'critical',
    wait: 120,
    expr: |||
      min by (%(installation)s) (dunlin:gateway_fill:ratio) >= %(gateway_full)g
    |||,
    summary: 'All gateways are full',
    meaning: 'Each has at least %d %% of the clients that it accepts. New clients have no other gateway to go to.' % std.floor(100 * config.gateway_full + 0.5),
    first: 'Add gateways.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinGatewayFull',
    severity: 'warning',
    // Longer than one burst of refusals keeps the rate above 0.
    wait: 300,
    expr: |||
      dunlin:gateway_fill:ratio >= %(gateway_full)g
      or sum by (%(process)s) (rate(dunlin_connects_total{result="overload"}[%(m2)s])) > 0
    |||,
    summary: 'A gateway has no room for new clients',
    meaning: '{{ $labels.pod }} {{ $labels.instance }} refuses new clients, or sends them on to other gateways.',
    first: 'The panel "Share of the clients that a gateway accepts" shows whether the others have room.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinGatewaysFull',
    severity: 'warning',
    wait: 900,
    expr: |||
      sum by (%(installation)s) (dunlin_connected_clients) / (sum by (%(installation)s) (dunlin_connections_max) > 0) > %(gateways_full)g
    |||,
    summary: 'The gateways are almost full',
    meaning: 'They have more than %d %% of the clients that they accept. Full gateways refuse clients.' % (100 * config.gateways_full),
    first: 'Add a gateway.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinClientChurn',
    severity: 'warning',
    wait: 900,
    expr: |||
      sum by (%(installation)s) (rate(dunlin_disconnects_total{reason!="shutdown"}[%(m10)s])) > dunlin:connected_clients:sum / %(connection)d
      and dunlin:connected_clients:sum >= %(clients_min)d
    |||,
    values: { connection: (import '../promql.libsonnet')(config).seconds(config.connection_s_min) },
    summary: 'Connections last less than %d s on average' % config.connection_s_min,
    meaning: 'Something ends them early, and clients connect again and again.',
    first: 'The panel "Disconnects" shows the reasons, and "Connection lifetime" whether a proxy has a time limit.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinRateLimited',
    severity: 'warning',
    wait: 900,
    expr: |||
      sum by (%(installation)s, limiter) (rate(dunlin_rate_limit_triggered_total[%(m5)s])) > %(limited_per_s)g
    |||,
    summary: 'Clients or backends exceed a limit',
    meaning: 'The limiter {{ $labels.limiter }} refuses {{ $value | humanize }} operations per second.',
    first: 'docs/operating/limits.md has the setting and the likely cause for each limiter.',
    dashboard: 'dunlin-gateways',
  },
  {
    name: 'DunlinSignaturesRefused',
    severity: 'warning',
    wait: 900,
    // Apps of Mastodon keep trying with tokens that were revoked, and no operator can end that.
    expr: |||
      sum by (%(installation)s, reason) (rate(dunlin_auth_failures_total{reason!="mastodon_token"}[%(m5)s])) > %(signatures_refused_per_s)g
    |||,
    summary: 'Many signatures are refused',
    meaning: 'Clients cannot subscribe, or backends cannot publish ({{ $labels.reason }}).',
    first: 'Find out whether the secret of an app was changed on one side only.',
    dashboard: 'dunlin-gateways',
  },
]
