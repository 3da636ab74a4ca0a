// Durations, and the names that expressions can use: `%(process)s`, `%(m5)s` and so on.
function(config)
  local seconds(s) = std.max(1, std.ceil(s / config.speed));

  // 300 becomes `5m`.
  local duration(s) =
    local n = seconds(s);
    local units = [[86400, 'd'], [3600, 'h'], [60, 'm'], [1, 's']];
    local unit = [u for u in units if n % u[0] == 0][0];
    n / unit[0] + unit[1];

  // Local names, because Jsonnet evaluates a field again whenever it is read.
  local installation = std.join(', ', config.installation);
  local process = std.join(', ', config.installation + config.process);
  local m1 = duration(60), m2 = duration(120), m5 = duration(300), m10 = duration(600), m15 = duration(900);
  local h1 = duration(3600), h2 = duration(7200), d1 = duration(86400);
  local names = config {
    installation: installation,
    process: process,
    jobs: 'job=~"' + config.jobs.gateway + '|' + config.jobs.node + '"',
    gateways: 'job="' + config.jobs.gateway + '"',
    nodes: 'job="' + config.jobs.node + '"',
    m1: m1,
    m2: m2,
    m5: m5,
    m10: m10,
    m15: m15,
    m15_s: seconds(900),
    h1: h1,
    h2: h2,
    d1: d1,
  };

  {
    seconds:: seconds,
    duration:: duration,
    expression(text, more={}):: text % (names + more),
  }
