function(config)
  local q = (import '../queries.libsonnet')(config);
  local mean(metric) = '%s / (%s > 0)' % [q.rate(metric + '_sum', ['shard']), q.rate(metric + '_count', ['shard'])];
  {
    uid: 'dunlin-channels',
    title: 'Dunlin: channels',
    rows: [
      {
        title: 'Channels',
        panels: [
          {
            title: 'Channels and subscriptions',
            about: 'A channel counts once for each gateway at which it has a subscriber.',
            queries: [
              ['channels', q.sum(q.select('dunlin_active_channels'))],
              ['subscriptions', q.sum(q.select('dunlin_subscriptions'))],
            ],
          },
          {
            title: 'Subscribes and unsubscribes',
            about: '`refused`: an invalid name or signature, or a limit.',
            unit: 'cps',
            queries: [
              ['subscribe: {{result}}', q.rate('dunlin_channel_subscribes_total', ['result'])],
              ['unsubscribe: {{reason}}', q.rate('dunlin_channel_unsubscribes_total', ['reason'])],
            ],
          },
          {
            title: 'Presence members',
            about: 'By app. Each connection counts.',
            queries: [['{{app}}', q.sum(q.select('dunlin_presence_members'), ['app'])]],
          },
        ],
      },
      {
        title: 'Publishing',
        panels: [
          {
            title: 'Publishes',
            about: '`failed`: a fault of Dunlin, which is normally 0. `refused`: a mistake of the caller. `rate_limited`: a limit.',
            unit: 'cps',
            queries: [
              ['{{source}}: {{result}}', q.rate('dunlin_publishes_total', ['source', 'result'])],
              ['repeated with a key', q.rate('dunlin_idempotent_repeats_total')],
            ],
          },
          {
            title: 'Acknowledged publishes',
            about: 'By the number of processes that had the publication. 1 is normal in namespaces with `ack = "owner"`, and for some seconds after a node has died.',
            unit: 'cps',
            queries: [['copies: {{copies}}', q.rate('dunlin_acks_total', ['copies'])]],
          },
          {
            title: 'Publications and their copies',
            about: 'Owners send a copy to each gateway that needs it, or one copy for all gateways on the shared link. The distance between the upper lines is what the shared link saves.',
            unit: 'cps',
            queries: [
              ['publications', q.rate('dunlin_shard_publications_total')],
              ['copies sent', q.rate('dunlin_shard_copies_total')],
              ['copies without the shared link', q.rate('dunlin_shard_fanout_messages_total')],
            ],
          },
        ],
      },
      {
        title: 'Hot shards: `dunlin inspect busiest` names their channels',
        panels: [
          {
            title: 'Work of owners',
            about: 'Estimated share of a core. One shard cannot be divided, but its node can give other shards away.',
            unit: 'percentunit',
            queries: [['{{shard}}', q.top(q.rate('dunlin_shard_work_total', ['shard']) + ' / 1e6')]],
          },
          {
            title: 'Work of gateways',
            about: 'Time to send the publications of a shard to clients. 100 % is one core of all gateways.',
            unit: 'percentunit',
            queries: [['{{shard}}', q.top(q.rate('dunlin_shard_fanout_seconds_sum', ['shard']))]],
          },
          {
            title: 'Deliveries',
            about: 'Publications times the clients that received them.',
            unit: 'cps',
            queries: [['{{shard}}', q.top(q.rate('dunlin_shard_deliveries_total', ['shard']))]],
          },
          {
            title: 'Bytes published',
            about: 'Data of events, once for each publication.',
            unit: 'Bps',
            queries: [['{{shard}}', q.top(q.rate('dunlin_shard_bytes_total', ['shard']))]],
          },
          {
            title: 'Share of clients that receive a publication',
            about: 'Average share of the clients of a gateway worker.',
            unit: 'percentunit',
            queries: [['{{shard}}', q.top(mean('dunlin_shard_fanout_share_ratio'))]],
          },
          {
            title: 'Time from publish to delivery',
            about: 'On average, until a gateway worker has written a publication to the last of its clients.',
            unit: 's',
            queries: [['{{shard}}', q.top(mean('dunlin_shard_e2e_latency_seconds'))]],
          },
        ],
      },
      {
        title: 'Resuming clients',
        panels: [
          {
            title: 'Resumed channels',
            about: '`gap`: publications are missing, because the client was away for too long, or the history is lost.',
            unit: 'cps',
            queries: [['{{result}}', q.rate('dunlin_recoveries_total', ['result'])]],
          },
          {
            title: 'Announced gaps',
            about: '`expired`: the history no longer had the publications. `epoch`: the only node with the channel has died.',
            unit: 'cps',
            queries: [['{{reason}}', q.rate('dunlin_gaps_announced_total', ['reason'])]],
          },
          {
            title: 'Time until member lists are complete (p99, 24 hours)',
            about: 'After another node has taken over a shard with presence channels. At least 2 s.',
            unit: 's',
            from: '24h',
            queries: [['p99', q.quantile_over('$__range', 'dunlin_presence_convergence_seconds')]],
          },
        ],
      },
    ],
  }
