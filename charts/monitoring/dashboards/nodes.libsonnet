function(config)
  local q = (import '../queries.libsonnet')(config);
  local share_of_workers(expression) = '%s / on (%s) group_left () %s' % [
    expression,
    std.join(', ', q.process),
    q.max(q.select('dunlin_workers', 'role="node"'), q.process),
  ];
  local share_of_budget(kinds) = '%s / (%s > 0)' % [
    q.sum(q.select('dunlin_memory_used_bytes', kinds), q.process),
    q.max(q.select('dunlin_memory_budget_bytes'), q.process),
  ];
  {
    uid: 'dunlin-nodes',
    title: 'Dunlin: nodes',
    rows: [
      {
        title: 'Agreement',
        panels: [
          {
            title: 'Leader',
            about: 'Normal: one node. Without a leader, nothing is served after 3 s: start the nodes that are down.',
            type: 'state-timeline',
            queries: [[q.each, q.select('dunlin_raft_is_leader')]],
          },
          {
            title: 'Members and voters',
            about: 'Start members that are not `alive`, or remove them with `dunlin nodes remove`.',
            queries: [
              ['{{state}}', q.max(q.select('dunlin_gossip_members'), ['state'])],
              ['voters', q.max(q.select('dunlin_raft_voters'))],
              ['living voters', q.max(q.select('dunlin_raft_voters_alive'))],
            ],
          },
          {
            title: 'Changes of the leader',
            about: 'Normal: one when the leader restarts.',
            unit: 'none',
            queries: [['changes', 'max(increase(%s[$__rate_interval]))' % q.select('dunlin_raft_leader_changes_total')]],
            hidden: [['term', q.max(q.select('dunlin_raft_term'))]],
          },
          {
            title: 'Time of decisions and disk writes (p99, 1 hour)',
            about: 'A decision waits for the disks of a majority. The dashed line belongs to disk writes.',
            unit: 's',
            limit: config.fsync_s,
            queries: [
              ['decision', q.quantile_over('1h', 'dunlin_raft_proposal_duration_seconds')],
              ['write ' + q.each, q.quantile_over('1h', 'dunlin_raft_fsync_duration_seconds', q.process)],
            ],
          },
          {
            title: 'Gateways',
            about: 'As the nodes see them. A gateway is declared dead when most nodes have received nothing from it for 2 s.',
            queries: [
              ['gateways', q.max(q.select('dunlin_gateways'))],
              ['declared dead', 'max(increase(%s[$__rate_interval]))' % q.select('dunlin_gateways_gone_total')],
            ],
          },
          {
            title: 'Nodes that gateways do not receive',
            about: 'Normal: 0. If only one gateway is above 0, check its connection to NATS. If all are, check the nodes.',
            unit: 'none',
            queries: [[q.each, q.max(q.select('dunlin_nodes_silent'), q.process)]],
          },
        ],
      },
      {
        title: 'Shards',
        panels: [
          {
            title: 'Shards without a standby, moving, or without an owner',
            about: 'Restart the next node when all are 0.',
            queries: [
              ['without a standby', q.max(q.select('dunlin_shards_without_standby'))],
              ['moving', q.max(q.select('dunlin_shards_moving'))],
              ['without an owner', q.max(q.select('dunlin_shards_unassigned'))],
            ],
          },
          {
            title: 'Moves and failovers',
            about: 'Moves are planned. Failovers follow the end of a node: `silence` if it died or stood still.',
            unit: 'none',
            queries: [
              ['moved: {{reason}}', q.increase('dunlin_shard_moves_total', ['reason'])],
              ['failed over: {{cause}}', q.increase('dunlin_failovers_total', ['cause'])],
            ],
          },
          {
            title: 'Time until a shard is served again (p99, 24 hours)',
            about: 'Normal: some milliseconds for moves. A failover counts from the last message of the lost owner: about 0.5 s.',
            unit: 's',
            from: '24h',
            queries: [['{{reason}}', q.quantile_over('$__range', 'dunlin_shard_handoff_duration_seconds', ['reason'])]],
          },
          {
            title: 'Time until a standby confirms (p99)',
            about: 'Publishes wait for it. At 0.3 s, the owner stops serving.',
            unit: 's',
            limit: config.replication_lag_s,
            queries: [[q.each, q.quantile('0.99', 'dunlin_replication_lag_seconds', q.process)]],
          },
          {
            title: 'Share of time without a lease',
            about: 'Requests to the channels of the node wait meanwhile. `node`: no lease from the leader. `pair`: none from a standby.',
            unit: 'percentunit',
            limit: config.paused,
            queries: [['{{lease}} ' + q.each, share_of_workers(q.rate('dunlin_owner_paused_seconds_total', q.process + ['lease']))]],
          },
        ],
      },
      {
        title: 'Placement by load',
        panels: [
          {
            title: 'Shards per node',
            about: 'Each node owns as many as the others, except during moves.',
            queries: [[q.each, q.sum(q.select('dunlin_shards_owned'), q.process)]],
          },
          {
            title: 'Work per node',
            about: 'Estimated cores. The leader exchanges shards if one node has 1.25 times the mean.',
            unit: 'none',
            queries: [[q.each, q.rate('dunlin_shard_work_total', q.process) + ' / 1e6']],
          },
          {
            title: 'Load of the busiest node',
            about: 'Divided by the mean of all nodes. If it stays above 1.25 under load, one channel may be too much: see `dunlin inspect busiest`. 0 for 5 minutes after a change of the leader.',
            unit: 'none',
            limit: 1.25,
            queries: [
              ['busiest / mean', q.max(q.select('dunlin_node_load_ratio'))],
              ['exchanged shards', q.increase('dunlin_shard_exchanges_total')],
            ],
          },
        ],
      },
      {
        title: 'NATS',
        panels: [
          {
            title: 'Connection to NATS',
            about: 'Red: the process has no connection. Its log has the reason.',
            type: 'state-timeline',
            queries: [['{{job}} ' + q.each, 'min by (%s) (%s)' % [std.join(', ', ['job'] + q.process), q.select('dunlin_bus_connected')]]],
          },
          {
            title: 'Messages sent',
            about: '`batch`: publications for one gateway. `shared`: for all gateways. `repair`: sent again after a loss.',
            unit: 'cps',
            queries: [['{{kind}}', q.rate('dunlin_bus_messages_published_total', ['kind'])]],
          },
          {
            title: 'Messages not sent or not read',
            about: 'Normal: 0. `unsent`: NATS was away or too slow. `dropped`: this process was too slow.',
            unit: 'cps',
            queries: [
              ['unsent ' + q.each, q.rate('dunlin_bus_unsent_total', q.process)],
              ['dropped ' + q.each, q.rate('dunlin_bus_dropped_total', q.process)],
            ],
          },
          {
            title: 'Lost and repaired',
            about: 'By link: `direct` to one gateway, `shared` to all. Losses and repairs rise together. `given up`: gateways have to ask for whole channels.',
            unit: 'cps',
            queries: [
              ['{{link}}: lost', q.rate('dunlin_link_gaps_total', ['link'])],
              ['{{link}}: repaired', q.rate('dunlin_link_repaired_total', ['link'])],
              ['{{link}}: given up', q.rate('dunlin_link_fallbacks_total', ['link'])],
            ],
          },
          {
            title: 'Shared link: publications received',
            about: 'Whether the gateway has subscribers for them. `no` is the cost of sharing.',
            unit: 'cps',
            queries: [['needed: {{followed}}', q.rate('dunlin_shared_entries_total', ['followed'])]],
          },
          {
            title: 'Shared link: problems',
            about: 'Gateways that do not read the shared link have an earlier version, or their NATS user lacks the permission for `dunlin.*.shared`.',
            unit: 'none',
            queries: [
              ['gateways that do not read it', q.max(q.select('dunlin_gateways_direct_only'))],
              ['batches sent again to {{to}}', q.increase('dunlin_shared_repairs_total', ['to'])],
            ],
          },
        ],
      },
      {
        title: 'Webhooks',
        panels: [
          {
            title: 'Jobs per second',
            about: 'A job is one event for one endpoint. Each failed attempt counts.',
            unit: 'cps',
            queries: [
              ['delivered: {{endpoint}}', q.rate('dunlin_jobs_processed_total', ['endpoint'])],
              ['failed: {{endpoint}}', q.rate('dunlin_jobs_failed_total', ['endpoint'])],
            ],
          },
          {
            title: 'Waiting jobs',
            about: 'Normal: near 0. Dead jobs wait for `dunlin jobs retry` or `dunlin jobs delete`.',
            queries: [
              ['waiting: {{endpoint}}', q.sum(q.select('dunlin_jobs_waiting'), ['endpoint'])],
              ['dead: {{endpoint}}', q.sum(q.select('dunlin_jobs_dead'), ['endpoint'])],
            ],
          },
          {
            title: 'Jobs given up',
            about: 'Normal: 0. Each job is shown by its reason, and by the last answer of its endpoint. Jobs with the reason `overflow` cannot be retried.',
            unit: 'none',
            queries: [
              ['{{reason}}: {{endpoint}}', q.increase('dunlin_jobs_final_failures_total', ['endpoint', 'reason'])],
              ['answer {{answer}}: {{endpoint}}', q.increase('dunlin_jobs_given_up_total', ['endpoint', 'answer'])],
            ],
          },
          {
            title: 'Time of webhooks (p99)',
            about: 'Normal in the queue: a little more than `batch_ms`.',
            unit: 's',
            queries: [
              ['in the queue', q.quantile('0.99', 'dunlin_job_latency_seconds')],
              ['at the endpoint', q.quantile('0.99', 'dunlin_job_duration_seconds')],
            ],
          },
        ],
      },
      {
        title: 'Memory budget',
        panels: [
          {
            title: 'Use of the memory budget',
            about: 'Above 100 % of `all`, history is evicted. From 80 % of `pinned`, the largest apps are refused.',
            unit: 'percentunit',
            limit: 0.8,
            queries: [
              ['all ' + q.each, share_of_budget('')],
              ['pinned ' + q.each, share_of_budget('kind!~"history|tombstones"')],
            ],
          },
          {
            title: 'Memory by app and kind',
            about: 'The ten largest, added up over all nodes. Only `history` and `tombstones` can be evicted.',
            unit: 'bytes',
            queries: [['{{kind}} {{app}}', q.top(q.sum(q.select('dunlin_memory_used_bytes'), ['app', 'kind']))]],
          },
          {
            title: 'Evicted memory',
            about: 'Normal: 0. Otherwise history is shorter than configured.',
            unit: 'bytes',
            queries: [['{{kind}} {{app}}', q.top(q.increase('dunlin_memory_evicted_bytes_total', ['app', 'kind']))]],
          },
          {
            title: 'Refused for lack of memory',
            about: 'Normal: 0. Publishes, new channels and new members, by app.',
            unit: 'cps',
            queries: [['refused {{app}}', q.top(q.rate('dunlin_memory_refusals_total', ['app']))]],
          },
        ],
      },
      {
        title: 'Resources',
        panels: [
          {
            title: 'CPU',
            about: 'Cores in use.',
            unit: 'none',
            queries: [[q.each, q.rate('process_cpu_seconds_total', q.process, q.nodes)]],
          },
          {
            title: 'Memory',
            about: 'Mostly the histories of channels, each on two nodes.',
            unit: 'bytes',
            queries: [[q.each, q.select('process_resident_memory_bytes', q.nodes)]],
          },
          {
            title: 'Runtime lag (p99)',
            about: 'How long tasks wait for a thread. A node that stands still for 0.5 s loses its shards to others.',
            unit: 's',
            limit: config.runtime_lag_s,
            queries: [[q.each, q.quantile('0.99', 'dunlin_runtime_lag_seconds', q.process, q.nodes)]],
          },
          {
            title: 'Free space on the volume',
            about: 'A node that cannot write exits.',
            unit: 'percentunit',
            limit_below: config.volume_free,
            needs: 'kubernetes',
            queries: [['{{persistentvolumeclaim}}', '%s / %s' % [
              q.select('kubelet_volume_stats_available_bytes', 'persistentvolumeclaim=~"data-.*dunlin.*"'),
              q.select('kubelet_volume_stats_capacity_bytes', 'persistentvolumeclaim=~"data-.*dunlin.*"'),
            ]]],
          },
        ],
      },
    ],
  }
