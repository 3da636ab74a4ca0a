// The dashboards that `make generate` writes, in both forms.
local config = import 'config.libsonnet';
local grafana = (import 'grafana.libsonnet')(config);

local sources(config) = [
  (import 'dashboards/overview.libsonnet')(config),
  (import 'dashboards/gateways.libsonnet')(config),
  (import 'dashboards/channels.libsonnet')(config),
  (import 'dashboards/nodes.libsonnet')(config),
  (import 'dashboards/mastodon.libsonnet')(config),
];

{
  ['dashboards/' + source.uid + '.json']: grafana.dashboard(source)
  for source in sources(config)
} + {
  ['dashboards-import/' + source.uid + '.json']: grafana.importable(source, config.jobs)
  for source in sources(config { jobs: { gateway: '$gateway_job', node: '$node_job' } })
}
