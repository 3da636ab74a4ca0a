// Recording rules, for expressions that several rules share or that cover long times.
function(config)
  local promql = (import 'promql.libsonnet')(config);

  local record(name, expression, labels={}) = {
    record: 'dunlin:' + name,
    expr: promql.expression(expression),
    [if labels != {} then 'labels']: labels,
  };

  // Events per second: errors, and all events.
  local indicators = {
    publish: {
      errors: 'sum by (%(installation)s) (rate(dunlin_publishes_total{source=~"http|client", result="failed"}[%(m5)s]))',
      events: 'sum by (%(installation)s) (rate(dunlin_publishes_total{source=~"http|client", result=~"ok|failed"}[%(m5)s]))',
    },
    latency: {
      errors: |||
        sum by (%(installation)s) (rate(dunlin_e2e_latency_seconds_count[%(m5)s]))
        - sum by (%(installation)s) (rate(dunlin_e2e_latency_seconds_bucket{le="LE"}[%(m5)s]))
      |||,
      events: 'sum by (%(installation)s) (rate(dunlin_e2e_latency_seconds_count[%(m5)s]))',
    },
    connect: {
      errors: 'sum by (%(installation)s) (rate(dunlin_connects_total{result="overload"}[%(m5)s]))',
      events: 'sum by (%(installation)s) (rate(dunlin_connects_total{result=~"ok|overload"}[%(m5)s]))',
    },
  };
  local within(expression) = std.strReplace(expression, 'LE', config.slos.latency.within);

  // An average of rates counts each event once. Without events there is no ratio.
  local ratio(window, seconds) = record('slo_error_ratio:' + window, |||
    avg_over_time(dunlin:slo_errors:rate5m[%(window)s])
    / (avg_over_time(dunlin:slo_events:rate5m[%(window)s]) > 0)
  ||| % { window: promql.duration(seconds) });

  [
    {
      name: 'dunlin-service-levels',
      rules: [
        record('slo_%s:rate5m' % kind, within(indicators[slo][kind]), { slo: slo })
        for slo in std.objectFields(indicators)
        for kind in ['errors', 'events']
      ] + [
        record('slo_budget', 'vector(%g)' % (1 - config.slos[slo].objective), { slo: slo })
        for slo in std.objectFields(indicators)
      ] + [
        ratio('5m', 300),
        ratio('30m', 1800),
        ratio('1h', 3600),
        ratio('2h', 7200),
        ratio('6h', 21600),
        ratio('1d', 86400),
        ratio('3d', 259200),
        ratio('30d', 2592000),
      ],
    },
    {
      name: 'dunlin-totals',
      rules: [
        record('up:sum', 'sum by (%(installation)s, job) (up{%(jobs)s})'),
        record('connected_clients:sum', 'sum by (%(installation)s) (dunlin_connected_clients)'),
        record('connected_clients:median2h', 'quantile_over_time(0.5, dunlin:connected_clients:sum[%(h2)s])'),
        record('connected_clients:median1d', 'quantile_over_time(0.5, dunlin:connected_clients:sum[%(d1)s])'),
        // Gateways that are not ready get no new clients. One without clients or without a limit has 0.
        record('gateway_fill:ratio', |||
          (
            sum by (%(process)s) (dunlin_connected_clients) / (sum by (%(process)s) (dunlin_connections_max) > 0)
            or 0 * sum by (%(process)s) (dunlin_connections_max)
          )
          unless on (%(process)s) dunlin_ready == 0
        |||),
        record('messages_sent:rate5m', 'sum by (%(installation)s) (rate(dunlin_messages_sent_total[%(m5)s]))'),
        record('messages_sent:median2h', 'quantile_over_time(0.5, dunlin:messages_sent:rate5m[%(h2)s])'),
        record('runtime_lag_seconds:p99', |||
          histogram_quantile(0.99, sum by (%(process)s, runtime, le) (rate(dunlin_runtime_lag_seconds_bucket[%(m5)s])))
        |||),
      ],
    },
  ]
