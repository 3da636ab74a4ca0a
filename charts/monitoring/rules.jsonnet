// The rule file that `make generate` writes. std.manifestYamlDoc would need a minute for it.
local lines(parts) = std.join('\n', std.prune(parts));
// A text block needs no quotes.
local block(text, indentation) = std.join('\n' + indentation, ['|-'] + std.split(std.rstripChars(text, '\n'), '\n'));

local rule(r) = lines([
  if std.objectHas(r, 'alert') then '      - alert: ' + r.alert else '      - record: ' + r.record,
  '        expr: ' + block(r.expr, '          '),
  if std.objectHas(r, 'for') then '        for: ' + r['for'],
] + (
  if std.objectHas(r, 'labels') then ['        labels:'] + [
    '          ' + name + ': ' + r.labels[name]
    for name in std.objectFields(r.labels)
  ] else []
) + (
  if std.objectHas(r, 'annotations') then [
    '        annotations:',
    '          summary: ' + block(r.annotations.summary, '            '),
    '          description: ' + block(r.annotations.description, '            '),
  ] + [
    '          ' + name + ': ' + r.annotations[name]
    for name in ['runbook', 'runbook_url', 'dashboard', 'dashboard_url']
    if std.objectHas(r.annotations, name)
  ] else []
));

function(speed=1)
  local config = (import 'config.libsonnet') { speed: speed };
  local groups = (import 'records.libsonnet')(config) + (import 'alerts.libsonnet')(config);
  lines(['groups:'] + std.flattenArrays([
    ['  - name: ' + group.name, '    rules:'] + [rule(r) for r in group.rules]
    for group in groups
  ]))
