function(config)
  local q = (import '../queries.libsonnet')(config);
  local replicas(legend, metric) = [legend, q.select(metric, 'horizontalpodautoscaler=~".*dunlin.*"')];
  {
    uid: 'dunlin-gateways',
    title: 'Dunlin: gateways',
    rows: [
      {
        title: 'Clients',
        panels: [
          {
            title: 'Clients',
            about: 'By gateway and type. Clients stay where they are, so a new gateway fills slowly.',
            queries: [['{{type}} ' + q.each, q.sum(q.select('dunlin_connected_clients'), q.process + ['type'])]],
          },
          {
            title: 'Share of the clients that a gateway accepts',
            about: 'A full gateway refuses clients. Normal: below the dashed line.',
            unit: 'percentunit',
            limit: config.gateways_full,
            queries: [[q.each, '%s / %s' % [q.sum(q.select('dunlin_connected_clients'), q.process), q.sum(q.select('dunlin_connections_max'), q.process)]]],
          },
          {
            title: 'New connections',
            about: '`overload`: the gateway is full. `rate_limited`: a limit of the app or the address. `refused`: the client made a mistake, such as an unknown app. `failed`: PostgreSQL or the keys of an issuer are missing.',
            unit: 'cps',
            queries: [['{{result}}', q.rate('dunlin_connects_total', ['result'])]],
          },
          {
            title: 'Disconnects',
            about: '`client_gone` and `client_closed` are normal, and `shutdown` while gateways restart.',
            unit: 'cps',
            queries: [['{{reason}}', q.rate('dunlin_disconnects_total', ['reason'])]],
          },
          {
            title: 'Clients sent to other gateways',
            about: 'New clients are sent on, and connected ones are moved. If `full_delayed` lasts, the load balancer does not reach the gateways with room.',
            unit: 'cps',
            queries: [
              ['{{reason}}', q.rate('dunlin_clients_sent_on_total', ['reason'])],
              ['moved, resumes: {{resumes}}', q.rate('dunlin_clients_moved_total', ['resumes'])],
            ],
          },
          {
            title: 'Connection lifetime',
            about: 'If most connections end after the same time, a proxy probably has a time limit.',
            type: 'heatmap',
            unit: 's',
            queries: [['{{le}}', q.rate('dunlin_connection_duration_seconds_bucket', ['le'])]],
          },
          {
            title: 'Clients left on stopping gateways',
            about: 'A gateway disconnects at most `drain_per_s` clients per second.',
            queries: [[q.each, '%s * on (%s) %s' % [q.sum(q.select('dunlin_connected_clients'), q.process), std.join(', ', q.process), q.max(q.select('dunlin_draining'), q.process)]]],
          },
        ],
      },
      {
        title: 'Delivery',
        panels: [
          {
            title: 'Publications received and sent',
            about: 'Received: messages from nodes, and publications of the shared link that a client needs. Sent: once for each client.',
            unit: 'cps',
            queries: [
              ['received, direct links', q.rate('dunlin_bus_messages_received_total', [], 'kind="batch"')],
              ['received, shared links', q.rate('dunlin_shared_entries_total', [], 'followed="yes"')],
              ['sent to clients', q.rate('dunlin_messages_sent_total')],
            ],
          },
          {
            title: 'Share of clients that receive a publication',
            about: 'Of the clients of one worker. Near 1: a channel with almost all clients.',
            type: 'heatmap',
            unit: 'percentunit',
            queries: [['{{le}}', q.rate('dunlin_fanout_share_ratio_bucket', ['le'])]],
          },
          {
            title: 'Time to write a publication (p99)',
            about: 'From the first client of a worker to the last. The worker serves other channels in between.',
            unit: 's',
            queries: [[q.each, q.quantile('0.99', 'dunlin_fanout_duration_seconds', q.process)]],
          },
          {
            title: 'Recipients of a publication (p99)',
            about: 'In one worker.',
            queries: [[q.each, q.quantile('0.99', 'dunlin_fanout_recipients', q.process)]],
          },
          {
            title: 'Waiting for slow clients',
            about: 'Bytes in queues, at most `outbox_bytes_total_max` for each gateway.',
            unit: 'bytes',
            queries: [[q.each, q.sum(q.select('dunlin_outbox_bytes'), q.process)]],
          },
          {
            title: 'Slow clients',
            about: 'Clients that were disconnected or skipped, and writes that were skipped. Normal for a few clients with bad connections.',
            unit: 'cps',
            queries: [
              ['clients: {{action}}', q.rate('dunlin_slow_consumers_total', ['action'])],
              ['writes: {{reason}}', q.rate('dunlin_writes_skipped_total', ['reason'])],
            ],
          },
        ],
      },
      {
        title: 'Refused',
        panels: [
          {
            title: 'Limits',
            about: 'Operations that exceeded a limit. docs/operating/limits.md explains each limiter.',
            unit: 'cps',
            queries: [['{{limiter}}', q.rate('dunlin_rate_limit_triggered_total', ['limiter'])]],
          },
          {
            title: 'Signatures and messages',
            about: 'Refused signatures of clients and backends, and invalid WebSocket messages.',
            unit: 'cps',
            queries: [
              ['signature: {{reason}}', q.rate('dunlin_auth_failures_total', ['reason'])],
              ['message: {{kind}}', q.rate('dunlin_websocket_errors_total', ['kind'])],
            ],
          },
          {
            title: 'Errors',
            about: 'Normal: 0. The log has the reason for each error.',
            unit: 'none',
            queries: [['{{source}}: {{kind}}', q.increase('dunlin_errors_total', ['kind', 'source'])]],
          },
        ],
      },
      {
        title: 'HTTP',
        panels: [
          {
            title: 'Requests',
            about: 'By route and status. The body of an error has a `code`, which docs/reference/errors.md explains.',
            unit: 'reqps',
            queries: [['{{route}} {{code}}', q.rate('dunlin_http_requests_total', ['route', 'code'])]],
          },
          {
            title: 'Time of a request (p99)',
            about: 'A publish waits until the owner of the channel and its standby have it.',
            unit: 's',
            queries: [['{{route}}', q.quantile('0.99', 'dunlin_http_request_duration_seconds', ['route'])]],
          },
          {
            title: 'Time to accept a client (p99)',
            about: 'From the connection to the first response.',
            unit: 's',
            queries: [[q.each, q.quantile('0.99', 'dunlin_handshake_duration_seconds', q.process)]],
          },
        ],
      },
      {
        title: 'Resources',
        panels: [
          {
            title: 'Runtime lag',
            about: 'How long new work waits for a thread, or for the CPU. Above the dashed line, everything in the gateway is late: it needs more CPU.',
            unit: 's',
            limit: config.runtime_lag_s,
            queries: q.quantiles('dunlin_runtime_lag_seconds', ['runtime'], q.gateways, '{{runtime}} '),
          },
          {
            title: 'CPU',
            about: 'Cores in use.',
            unit: 'none',
            queries: [[q.each, q.rate('process_cpu_seconds_total', q.process, q.gateways)]],
          },
          {
            title: 'Memory',
            about: 'Without the buffers of sockets in the kernel, which count for the memory limit of a container.',
            unit: 'bytes',
            queries: [[q.each, q.select('process_resident_memory_bytes', q.gateways)]],
          },
          {
            title: 'Memory per client',
            about: 'Normal: some KiB for each client, and the memory of an empty gateway divided by its clients.',
            unit: 'bytes',
            queries: [[q.each, '%s / (%s > 0)' % [q.sum(q.select('process_resident_memory_bytes', q.gateways), q.process), q.sum(q.select('dunlin_connected_clients'), q.process)]]],
          },
          {
            title: 'Open files',
            about: 'Share of the limit of open files. A client needs one, over HTTP/2 up to three.',
            unit: 'percentunit',
            queries: [[q.each, '%s / %s' % [q.select('process_open_fds', q.gateways), q.select('process_max_fds', q.gateways)]]],
          },
          {
            title: 'Replicas',
            about: 'As the autoscaler counts them.',
            needs: 'kubernetes',
            queries: [
              replicas('current', 'kube_horizontalpodautoscaler_status_current_replicas'),
              replicas('wanted', 'kube_horizontalpodautoscaler_status_desired_replicas'),
              replicas('maximum', 'kube_horizontalpodautoscaler_spec_max_replicas'),
            ],
          },
        ],
      },
    ],
  }
