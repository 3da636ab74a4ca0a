// The conditions that processes report in `dunlin_conditions`, with one rule for each impact. A
// new kind of condition needs no new rule.
function(config)
  local rule(impact, summary) = {
    name: 'DunlinCondition',
    labels: { impact: impact },
    summary: summary,
    meaning: 'The condition {{ $labels.condition }} is raised. Processes that report it: {{ $value }}.',
    first: '`dunlin status` names the processes, the cause and what to do.',
    dashboard: 'dunlin-overview',
  };
  local warning(impact, wait, summary) = rule(impact, summary) {
    severity: 'warning',
    wait: wait,
    expr: |||
      count by (%(installation)s, condition) (dunlin_conditions{impact="%(impact)s", alert=""} > 0)
    |||,
    values: { impact: impact },
  };
  [
    // Every outage pages, also if its own alert is only a warning. It does not page again beside
    // its own alert, or beside an alert of which it is a consequence.
    rule('outage', 'Clients or backends are not served') {
      severity: 'critical',
      // Longer than the wait of these other alerts.
      wait: 180,
      expr: |||
        count by (%(installation)s, condition) (
          dunlin_conditions{impact="outage"} > 0
          unless on (%(installation)s, alert) label_replace(ALERTS{%(pages)s, alertname!="DunlinCondition"}, "alert", "$1", "alertname", "(.+)")
          unless on (%(installation)s) ALERTS{%(pages)s, alertname=~"%(total)s"}
          unless (
            dunlin_conditions{condition=~"requests_fail|probes_fail"}
            and on (%(installation)s) ALERTS{%(pages)s, alertname=~"%(refusals)s"}
          )
        )
      |||,
      values: {
        pages: 'alertstate="firing", severity="critical"',
        total: 'Dunlin(BusDown|NoLeader|Down|NotReady)',
        refusals: 'Dunlin(ShardsUnassigned|NodeOffBus|LogFull|MemoryFull|GatewaysFull|PostgresFails)',
      },
    },
    warning('loss', 0, 'Messages or webhooks are lost'),
    warning('possible_loss', 60, 'Messages or webhooks may be lost'),
    warning('risk', 600, 'Everything is served, but a person has to act'),
  ]
