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
        ],
      },
    ],
  }
