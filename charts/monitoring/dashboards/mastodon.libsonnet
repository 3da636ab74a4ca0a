function(config)
  local q = (import '../queries.libsonnet')(config);
  {
    uid: 'dunlin-mastodon',
    title: 'Dunlin: Mastodon',
    rows: [
      {
        title: 'Streaming',
        panels: [
          {
            title: 'Clients by type',
            about: 'Empty unless gateways run with `--mastodon`.',
            queries: [['{{type}}', q.sum(q.select('connected_clients'), ['type'])]],
          },
          {
            title: 'Streams',
            about: 'A WebSocket can have many streams.',
            queries: [['{{channel}}', q.sum(q.select('connected_channels', 'channel!="system"'), ['channel'])]],
          },
          {
            title: 'Events in and out',
            about: 'Both rise and fall together. If nothing comes in, check Sidekiq.',
            unit: 'cps',
            queries: [
              ['from Redis', q.rate('redis_messages_received_total')],
              ['to {{type}}', q.rate('messages_sent_total', ['type'])],
            ],
          },
          {
            title: 'Event loop lag (p99)',
            about: 'How long new work waits for a worker.',
            unit: 's',
            limit: config.runtime_lag_s,
            queries: [[q.each, q.select('nodejs_eventloop_lag_p99_seconds', q.gateways)]],
          },
        ],
      },
      {
        title: 'Redis and PostgreSQL',
        panels: [
          {
            title: 'Subscriptions at Redis',
            about: '0 while a node has no connection.',
            queries: [[q.each, q.select('redis_subscriptions')]],
          },
          {
            title: 'Pool of PostgreSQL',
            about: 'If queries wait, the database is away or `DB_POOL` is too small.',
            queries: [
              ['connections', q.sum(q.select('pg_pool_total_connections'))],
              ['idle', q.sum(q.select('pg_pool_idle_connections'))],
              ['waiting queries', q.sum(q.select('pg_pool_waiting_queries'))],
            ],
          },
          {
            title: 'Queries',
            about: 'About one for each new client, and one for each public status at each gateway.',
            unit: 'cps',
            queries: [['{{result}}', q.rate('dunlin_mastodon_queries_total', ['result'])]],
          },
          {
            title: 'Events that no client received',
            about: 'Normal: 0. `database`: blocks could not be checked.',
            unit: 'none',
            queries: [
              ['at nodes: {{reason}}', q.increase('dunlin_redis_dropped_total', ['reason'])],
              ['at gateways: {{reason}}', q.increase('dunlin_mastodon_withheld_total', ['reason'])],
            ],
          },
          {
            title: 'Possible losses and reloads',
            about: 'Channels that may have lost events from Redis, and clients that were disconnected so that they reload. Normal: 0, except when a node or Redis restarts.',
            unit: 'none',
            queries: [
              ['channels: {{reason}}', q.increase('dunlin_redis_gaps_total', ['reason'])],
              ['clients that reload', q.increase('dunlin_mastodon_reloads_total')],
            ],
          },
        ],
      },
      {
        title: 'Tokens of open connections',
        panels: [
          {
            title: 'Rechecks of tokens',
            about: 'Queries to PostgreSQL that check the tokens of open connections again. Normal: none fails.',
            unit: 'none',
            queries: [['{{result}}', q.increase('dunlin_mastodon_rechecks_total', ['result'])]],
          },
          {
            title: 'Time since all tokens were checked',
            about: 'Below 60 s while PostgreSQL answers. A revoked token can stay connected for this long.',
            unit: 's',
            queries: [[q.each, q.max(q.select('dunlin_mastodon_recheck_age_seconds'), q.process)]],
          },
          {
            title: 'Tokens revoked by a recheck',
            about: 'Their connections were ended by a recheck, and not by a message of Mastodon. Normal: few.',
            unit: 'none',
            queries: [['tokens', q.increase('dunlin_mastodon_revoked_total')]],
          },
        ],
      },
    ],
  }
