// Every label, link, service level and threshold. Rules, dashboards and tests read them from here.
{
  // Labels that identify an installation. A label that the metrics lack counts as empty, so both
  // Kubernetes (`namespace`) and plain machines (`cluster`, from the scrape configuration) work.
  installation: ['cluster', 'namespace'],
  // Labels that identify a process of an installation.
  process: ['pod', 'instance'],
  // Values of the label `job`.
  jobs: { gateway: 'dunlin-gateway', node: 'dunlin-node' },

  // Where the people on call read docs/operating/alerts.md. If it is set, each alert links to its section.
  runbooks: '',
  // Grafana, such as 'https://grafana.example.com/d/'. If it is set, each alert links to its dashboard.
  grafana: '',

  // Service levels over 30 days.
  slos: {
    publish: { objective: 0.999, title: 'Too many publishes fail' },
    // `within` is a bucket boundary of dunlin_e2e_latency_seconds. Not a whole number of seconds,
    // because Prometheus 3 writes these differently.
    latency: { objective: 0.99, within: '0.25', title: 'Too many deliveries take longer than 250 ms' },
    connect: { objective: 0.999, title: 'Too many clients are refused because gateways are full' },
  },
  // The error budget of 30 days is used up too fast if both windows exceed `rate` times the
  // objective. Windows and `wait` in seconds.
  burn: [
    { long: 3600, short: 300, rate: 14.4, wait: 120, severity: 'critical' },
    { long: 21600, short: 1800, rate: 6, wait: 900, severity: 'critical' },
    { long: 86400, short: 7200, rate: 3, wait: 3600, severity: 'warning' },
    { long: 259200, short: 21600, rate: 1, wait: 10800, severity: 'warning' },
  ],
  // Fewer errors than this in the long window are ignored.
  burn_errors_min: 10,
  // Boundaries of dunlin_e2e_latency_seconds for the Apdex panel.
  apdex: { satisfied: '0.1', tolerated: '0.5' },

  // Alerts about the number of clients need at least this many.
  clients_min: 10,
  // Lost clients, as a share of the median of the last two hours.
  clients_lost: { warning: 0.5, critical: 0.8 },
  // Average length of a connection, in seconds.
  connection_s_min: 90,
  // Clients of all gateways, as a share of the clients that they accept.
  gateways_full: 0.8,
  // The same for one gateway. Below 1, because clients of a full gateway come and go.
  gateway_full: 0.95,
  // 99th percentiles in seconds.
  runtime_lag_s: 0.1,
  replication_lag_s: 0.1,
  fsync_s: 0.1,
  // Share of time in which a node cannot serve its shards, because it lacks a lease.
  paused: 0.02,
  // Age of the oldest webhook that waits.
  webhook_age_s: 180,
  limited_per_s: 1,
  signatures_refused_per_s: 1,
  // Restarts of one process in an hour.
  restarts: 4,
  // Changes of the leader in 15 minutes.
  leader_changes: 3,
  // Times in an hour that a gateway was declared dead.
  declared_dead: 3,
  // The time that a certificate has left: fewer than these days, and less than its lifetime divided by these parts.
  certificate_days: { warning: 14, critical: 3 },
  certificate_parts: { warning: 6, critical: 12 },
  volume_free: 0.15,
  memory_used: 0.9,

  // Alerts and panels with metrics of kube-state-metrics, cAdvisor and the kubelet.
  kubernetes: true,
  // Divides all durations, so that alerts can be tried on a real cluster within a minute.
  speed: 1,
}
