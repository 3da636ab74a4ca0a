// The first page to look at.
function(config)
  local q = (import '../queries.libsonnet')(config);
  local apdex = |||
    (%s + %s) / 2 / %s
  ||| % [
    q.rate('dunlin_e2e_latency_seconds_bucket', [], 'le="%s"' % config.apdex.satisfied),
    q.rate('dunlin_e2e_latency_seconds_bucket', [], 'le="%s"' % config.apdex.tolerated),
    q.rate('dunlin_e2e_latency_seconds_count'),
  ];
  {
    uid: 'dunlin-overview',
    title: 'Dunlin: overview',
    rows: [
      {
        title: 'Now',
        panels: [
          {
            title: 'Processes',
            about: 'Gateways and nodes that Prometheus can scrape.',
            type: 'stat',
            width: 3,
            queries: [['{{job}}', q.sum(q.select('up', q.jobs), ['job'])]],
          },
          {
            title: 'Not ready',
            about: 'Processes that run and cannot do their work. `/readyz` at their admin address reports what is missing.',
            type: 'stat',
            width: 3,
            red_from: 1,
            queries: [['not ready', 'count(%s == 0) or 0 * count(%s)' % [q.select('dunlin_ready'), q.select('dunlin_ready')]]],
          },
          {
            title: 'Clients',
            about: 'Current WebSocket connections and event streams.',
            type: 'stat',
            width: 3,
            queries: [['clients', q.sum(q.select('dunlin_connected_clients'))]],
          },
          {
            title: 'Gateways filled',
            about: 'Clients, as a share of what all gateways accept. Add a gateway in time: existing clients do not move to it.',
            type: 'stat',
            width: 3,
            unit: 'percentunit',
            red_from: config.gateways_full,
            queries: [['filled', '%s / %s' % [q.sum(q.select('dunlin_connected_clients')), q.sum(q.select('dunlin_connections_max'))]]],
          },
          {
            title: 'Publishes',
            about: 'Requests of backends and clients to publish, per second.',
            type: 'stat',
            width: 3,
            unit: 'cps',
            queries: [['publishes', q.rate('dunlin_publishes_total')]],
          },
          {
            title: 'Deliveries',
            about: 'Publications times the clients that received them, per second.',
            type: 'stat',
            width: 3,
            unit: 'cps',
            queries: [['deliveries', q.rate('dunlin_messages_sent_total')]],
          },
          {
            title: 'Shards without an owner',
            about: 'Their channels are not served. Normal for some seconds after a node has died.',
            type: 'stat',
            width: 3,
            red_from: 1,
            queries: [['shards', q.max(q.select('dunlin_shards_unassigned'))]],
          },
          {
            title: 'Shards without a standby',
            about: 'They are in one process only. Restart the next node when this is 0.',
            type: 'stat',
            width: 3,
            red_from: 1,
            queries: [['shards', q.max(q.select('dunlin_shards_without_standby'))]],
          },
        ],
      },
      {
        title: 'Conditions',
        panels: [
          {
            title: 'Conditions now',
            about: 'Problems that last and need a person, with the number of their subjects. Normal: none. `dunlin status` has the cause and the first step.',
            type: 'table',
            width: 12,
            queries: [['', q.max(q.select('dunlin_conditions'), ['impact', 'condition'] + q.process) + ' > 0']],
          },
          {
            title: 'Processes with a condition',
            about: 'When conditions began and ended. Normal: no line.',
            unit: 'none',
            width: 12,
            queries: [['{{impact}}: {{condition}}', 'count by (impact, condition) (%s > 0)' % q.select('dunlin_conditions')]],
          },
        ],
      },
      {
        title: 'Service levels',
        panels: [
          {
            title: 'Error budget left (30 days)',
            about: 'Share of the errors allowed in 30 days that is left. Below 0, the service level was missed.',
            type: 'gauge',
            unit: 'percentunit',
            from: '30d',
            queries: [['{{slo}}', '1 - %s / on (slo) group_left () dunlin:slo_budget' % q.select('dunlin:slo_error_ratio:30d')]],
          },
          {
            title: 'Burn rate (1 hour)',
            about: 'At 1, the error budget lasts exactly 30 days. The dashed line is the rate of the first critical alert.',
            limit: config.burn[0].rate,
            queries: [['{{slo}}', '%s / on (slo) group_left () dunlin:slo_budget' % q.select('dunlin:slo_error_ratio:1h')]],
          },
          {
            title: 'Delivery Apdex',
            about: 'Deliveries within %s s count fully, deliveries within %s s half. Normal: above 0.9.' % [config.apdex.satisfied, config.apdex.tolerated],
            queries: [['apdex', apdex]],
          },
          {
            title: 'Time from publish to delivery',
            about: 'Until a gateway worker has written a publication to the last of its clients. Compares the clocks of two machines, so it is only as exact as these.',
            unit: 's',
            width: 12,
            queries: q.quantiles('dunlin_e2e_latency_seconds'),
          },
          {
            title: 'Clients, and their median of 2 hours',
            about: 'DunlinClientDrop compares the two.',
            width: 12,
            queries: [
              ['clients', q.sum(q.select('dunlin:connected_clients:sum'))],
              ['median', q.sum(q.select('dunlin:connected_clients:median2h'))],
            ],
          },
        ],
      },
      {
        title: 'Processes',
        panels: [
          {
            title: 'Availability (7 days)',
            about: 'Share of the time in which at least one gateway was up. Time without Prometheus is ignored; the hidden query counts it as down.',
            type: 'gauge',
            unit: 'percentunit',
            width: 6,
            from: '7d',
            queries: [
              ['available', 'avg_over_time((%s > bool 0)[$__range:1m])' % q.sum(q.select('up', q.gateways))],
            ],
            hidden: [
              ['available and observed', 'count_over_time((%s > 0)[$__range:1m]) / ($__range_s / 60)' % q.sum(q.select('up', q.gateways))],
            ],
          },
          {
            title: 'Up',
            about: 'Red: Prometheus cannot scrape the process. A gap: the process was replaced.',
            type: 'state-timeline',
            width: 9,
            queries: [['{{job}} ' + q.each, q.select('up', q.jobs)]],
          },
          {
            title: 'Ready',
            about: 'Red: the process reports at `/readyz` that something is missing. Normal while it starts or stops.',
            type: 'state-timeline',
            width: 9,
            queries: [['{{job}} ' + q.each, q.max(q.select('dunlin_ready'), ['job'] + q.process)]],
          },
          {
            title: 'Versions',
            about: 'Processes by version. Several versions are normal during an upgrade only.',
            type: 'table',
            queries: [['', 'count by (job, version, commit) (%s)' % q.select('dunlin_build_info')]],
          },
          {
            title: 'Days until certificates expire',
            about: 'DunlinCertificateExpires warns %d days before, or later for a certificate with a short lifetime. Processes without a certificate have no line.' % config.certificate_days.warning,
            limit_below: config.certificate_days.warning,
            unit: 'none',
            queries: [['{{use}} ' + q.each, '(min by (%s) (%s > 0) - time()) / 86400' % [std.join(', ', ['use'] + q.process), q.select('dunlin_certificate_expiry_timestamp_seconds')]]],
          },
          {
            title: 'Firing alerts',
            about: 'docs/operating/alerts.md has a section for each of them.',
            type: 'table',
            queries: [['', q.select('ALERTS', 'alertname=~"Dunlin.*", alertstate="firing"')]],
          },
        ],
      },
      {
        title: 'Growth (averages of 24 hours)',
        panels: [
          {
            title: 'Clients, 30 days',
            about: 'Compare weeks, or the time before and after an upgrade.',
            from: '30d',
            queries: [['clients', q.sum('avg_over_time(%s[1d])' % q.select('dunlin:connected_clients:sum'))]],
          },
          {
            title: 'Deliveries, 30 days',
            about: 'Publications times the clients that received them, per second.',
            unit: 'cps',
            from: '30d',
            queries: [['deliveries', q.sum('avg_over_time(%s[1d])' % q.select('dunlin:messages_sent:rate5m'))]],
          },
          {
            title: 'CPU, 30 days',
            about: 'Cores in use.',
            unit: 'none',
            from: '30d',
            queries: [['{{job}}', q.sum('rate(%s[1d])' % q.select('process_cpu_seconds_total', q.jobs), ['job'])]],
          },
        ],
      },
    ],
  }
