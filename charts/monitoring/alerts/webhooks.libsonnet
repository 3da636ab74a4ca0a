// Webhooks that do not reach their endpoints.
function(config) [
  {
    name: 'DunlinWebhooksLate',
    severity: 'warning',
    wait: 120,
    expr: |||
      max by (%(installation)s, app, endpoint) (dunlin_jobs_oldest_age_seconds) > %(webhook_age_s)s
    |||,
    summary: 'Webhooks wait for an endpoint',
    meaning: 'The endpoint {{ $labels.endpoint }} of app {{ $labels.app }} fails or is too slow.',
    first: 'Run `dunlin jobs` to see its last answer.',
    dashboard: 'dunlin-nodes',
  },
  {
    name: 'DunlinWebhooksGivenUp',
    severity: 'warning',
    wait: 0,
    expr: |||
      sum by (%(installation)s, app, endpoint, reason) (increase(dunlin_jobs_final_failures_total[%(m15)s])) > 0
    |||,
    summary: 'Webhooks were given up',
    meaning: 'Events for {{ $labels.endpoint }} of app {{ $labels.app }} were not delivered: {{ $labels.reason }}.',
    first: 'Run `dunlin jobs --state failed`.',
    dashboard: 'dunlin-nodes',
  },
]
