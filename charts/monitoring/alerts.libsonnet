// All alerts by group. An alert has a `summary`, its `meaning` and the `first` step; `wait` is in
// seconds. The page docs/operating/alerts.md has a section for each name.
function(config)
  local promql = (import 'promql.libsonnet')(config);

  local group(name, alerts) = {
    name: 'dunlin-' + name,
    rules: [rule(alert) for alert in alerts],
    local rule(alert) = {
      alert: alert.name,
      expr: promql.expression(alert.expr, if std.objectHas(alert, 'values') then alert.values else {}),
      [if alert.wait > 0 then 'for']: promql.duration(alert.wait),
      labels: { severity: alert.severity } + (if std.objectHas(alert, 'labels') then alert.labels else {}),
      annotations: {
        summary: alert.summary,
        description: '%s First step: %s' % [alert.meaning, alert.first],
        local anchor = '#' + std.asciiLower(alert.name),
        runbook: 'docs/operating/alerts.md' + anchor,
        dashboard: alert.dashboard,
        [if config.runbooks != '' then 'runbook_url']: config.runbooks + anchor,
        [if config.grafana != '' then 'dashboard_url']: config.grafana + alert.dashboard,
      },
    },
  };

  [
    group('symptoms', (import 'alerts/symptoms.libsonnet')(config)),
    group('risks', (import 'alerts/risks.libsonnet')(config)),
    group('clients', (import 'alerts/clients.libsonnet')(config)),
    group('webhooks', (import 'alerts/webhooks.libsonnet')(config)),
    group('mastodon', (import 'alerts/mastodon.libsonnet')(config)),
    group('conditions', (import 'alerts/conditions.libsonnet')(config)),
    group('budgets', (import 'alerts/budgets.libsonnet')(config)),
  ]
  + (if config.kubernetes then [group('kubernetes', (import 'alerts/kubernetes.libsonnet')(config))] else [])
