// Tests for `promtool test rules`. Evaluation fails if an alert fires in no scenario.
local installation = import 'tests/installation.libsonnet';
local scenarios = import 'tests/scenarios.libsonnet';

local firing = 'group by (alertname, severity, slo, window, condition) (ALERTS{alertstate="firing"})';
// `NAME SEVERITY`, followed by `SLO WINDOW` or `CONDITION` if the alert has these labels.
local alert(text) =
  local values = std.split(text, ' ');
  local names = ['alertname', 'severity'] + (if std.length(values) == 3 then ['condition'] else ['slo', 'window']);
  {
    labels: '{' + std.join(',', [names[i] + '="' + values[i] + '"' for i in std.range(0, std.length(values) - 1)]) + '}',
    value: 1,
  };

// With their names for promtool. An array, because its elements are computed once.
local series = [
  local labels = s[1];
  [s[0], labels, s[0] + '{' + std.join(',', [name + '="' + labels[name] + '"' for name in std.objectFields(labels)]) + '}', s[2]]
  for s in installation.series
];
local matches(labels, wanted) = [name for name in std.objectFields(wanted) if std.get(labels, name, null) != wanted[name]] == [];
local apply(change, s, values) =
  if std.objectHas(change, 'restarted') then
    if std.get(s[1], 'instance', '') != change.restarted then values
    else if s[0] == 'up' then installation.during(1, 0, change.from, change.to)
    // Changed by another part of the scenario.
    else if values != s[3] then values
    else installation.restarted(values, change.from, change.to)
  else if std.objectHas(change, 'down') then
    if !std.member(change.down, std.get(s[1], 'instance', '')) then values
    else if s[0] == 'up' && change.target then installation.gauge(1, 0)
    else installation.ended(values)
  else if s[0] == change.metric && matches(s[1], change.labels) then change.values
  else values;

local test(scenario) = {
  name: scenario.name,
  interval: '1m',
  input_series: [
    { series: s[2], values: std.foldl(function(values, change) apply(change, s, values), scenario.changes, s[3]) }
    for s in series
  ],
  promql_expr_test: [
    {
      expr: firing,
      eval_time: (installation.before + std.parseInt(minutes)) + 'm',
      exp_samples: [alert(text) for text in scenario.fires[minutes]],
    }
    for minutes in std.objectFields(scenario.fires)
  ],
};

// What takes hours. The three installations differ in how many publishes fail.
local day = {
  local publishes(namespace, one_in) = [
    { series: 'dunlin_publishes_total{namespace="' + namespace + '",source="http",result="ok"}', values: '0+' + (one_in - 1) + 'x720' },
    { series: 'dunlin_publishes_total{namespace="' + namespace + '",source="http",result="failed"}', values: '0+1x720' },
  ],
  local build(instance, version, values) = {
    series: 'dunlin_build_info{namespace="upgrade",instance="' + instance + '",version="' + version + '",commit="a"}',
    values: values,
  },
  local fires(time, alerts) = {
    expr: 'group by (namespace, alertname, severity, window) (ALERTS{alertstate="firing"})',
    eval_time: time,
    exp_samples: [{ labels: labels, value: 1 } for labels in alerts],
  },
  name: 'a day in which publishes fail, and an upgrade stops halfway',
  interval: '2m',
  input_series:
    publishes('one-in-250', 250) + publishes('one-in-800', 800) + publishes('one-in-1200', 1200) + [
      build('n1', '0.1.0', '1x720'),
      build('n2', '0.1.0', '1x20 _x700'),
      build('n2', '0.2.0', '_x20 1x700'),
    ],
  promql_expr_test: [
    fires('5h', [
      '{namespace="one-in-250",alertname="DunlinErrorBudgetBurn",severity="warning",window="1d"}',
      '{namespace="one-in-250",alertname="DunlinErrorBudgetBurn",severity="warning",window="3d"}',
      '{namespace="one-in-800",alertname="DunlinErrorBudgetBurn",severity="warning",window="3d"}',
    ]),
    fires('23h', [
      '{namespace="one-in-250",alertname="DunlinErrorBudgetBurn",severity="warning",window="1d"}',
      '{namespace="one-in-250",alertname="DunlinErrorBudgetBurn",severity="warning",window="3d"}',
      '{namespace="one-in-800",alertname="DunlinErrorBudgetBurn",severity="warning",window="3d"}',
      '{namespace="upgrade",alertname="DunlinVersionsDiffer",severity="warning"}',
    ]),
  ],
};

local alerts = std.set([
  rule.alert + ' ' + rule.labels.severity
  for group in (import 'alerts.libsonnet')((import 'config.libsonnet') { kubernetes: true })
  for rule in group.rules
]);
local fired = std.set(['DunlinVersionsDiffer warning', 'DunlinErrorBudgetBurn warning'] + [
  std.join(' ', std.split(text, ' ')[0:2])
  for scenario in scenarios
  for minutes in std.objectFields(scenario.fires)
  for text in scenario.fires[minutes]
]);
assert std.setDiff(alerts, fired) == [] : 'no scenario lets them fire: ' + std.setDiff(alerts, fired);

// The queries of all panels as rules, so that promtool checks them. Grafana replaces the variables.
local dashboards = import 'dashboards.jsonnet';
local panels = [
  local replaced = std.foldl(
    function(text, variable) std.strReplace(text, variable[0], variable[1]),
    [['$__rate_interval', '5m'], ['$__range_s', '600'], ['$__range', '10m']],
    target.expr,
  );
  { record: 'panel', expr: replaced, labels: { file: file, panel: panel.title, query: target.refId } }
  for file in std.objectFields(dashboards)
  for panel in dashboards[file].panels
  if panel.type != 'row'
  for target in panel.targets
];

{
  'panels.json': { groups: [{ name: 'panels', rules: panels }] },
  'scenarios.json': {
    rule_files: ['rules.yaml'],
    evaluation_interval: '1m',
    tests: [test(scenario) for scenario in scenarios],
  },
  'day.json': {
    rule_files: ['rules.yaml'],
    // Shorter than the 5 minutes for which Prometheus remembers a value.
    evaluation_interval: '4m',
    tests: [day],
  },
}
