// Redis and PostgreSQL of a Mastodon instance. Other installations do not have these metrics.
function(config) [
  {
    name: 'DunlinRedisDown',
    severity: 'critical',
    wait: 60,
    expr: |||
      min by (%(process)s) (dunlin_redis_connected) == 0
    |||,
    summary: 'A node has no connection to Redis',
    meaning: 'Clients of Mastodon stay connected, but miss the events of its channels.',
    first: 'Read the reason in the log of {{ $labels.pod }} {{ $labels.instance }}.',
    dashboard: 'dunlin-mastodon',
  },
  {
    name: 'DunlinPostgresFails',
    severity: 'critical',
    wait: 120,
    expr: |||
      sum by (%(process)s) (rate(dunlin_mastodon_queries_total{result="failed"}[%(m5)s]))
        > 0.1 * sum by (%(process)s) (rate(dunlin_mastodon_queries_total[%(m5)s]))
    |||,
    summary: 'Queries to PostgreSQL fail',
    meaning: 'New clients of Mastodon are refused, and public statuses are withheld.',
    first: 'Read the reason in the log of {{ $labels.pod }} {{ $labels.instance }}.',
    dashboard: 'dunlin-mastodon',
  },
]
