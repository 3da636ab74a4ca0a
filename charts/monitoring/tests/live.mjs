// Tries rules and dashboards on a real cluster on this machine: `make live`, which takes three minutes.
//
// Starts scripts/cluster with traffic and a Prometheus that scrapes it. All durations in the rules
// are SPEED times as short, so alerts fire within a minute. Then:
//
// - no alert fires, also while nodes and gateways are restarted one after another;
// - every query of every panel returns data, and every rule can be evaluated;
// - alerts fire when a node is killed, and when NATS is.
//
// Runs the program of `cargo build --release`, or CLUSTER_BINARY, on loopback ports from CLUSTER_PORTS on.

import { spawn, spawnSync } from "node:child_process";
import { createHmac } from "node:crypto";
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { eventually, within } from "../../../cluster-tests/clients/wait.mjs";

const SPEED = 10;
/** The length of the load without a fault. The rules see it as ten minutes. */
const CALM_MS = 600_000 / SPEED;
/** The interval of all polls. */
const POLL_MS = 500;
const PORTS = Number(process.env.CLUSTER_PORTS ?? 23000);
const repository = fileURLToPath(new URL("../../../", import.meta.url));
const dunlin = process.env.CLUSTER_BINARY ?? resolve(repository, process.env.CARGO_TARGET_DIR ?? "target", "release/dunlin");
const folder = mkdtempSync(join(tmpdir(), "dunlin-live-"));
const prometheus = `http://127.0.0.1:${PORTS + 40}`;
const gateways = [1, 2].map((n) => `127.0.0.1:${PORTS + n}`);
const admins = { g1: PORTS + 6, g2: PORTS + 7, n1: PORTS + 11, n2: PORTS + 12, n3: PORTS + 13 };

const started = [];
const problems = [];
const log = (text) => console.log(`${new Date().toISOString().slice(11, 19)} ${text}`);
const start = (command, options, settings = {}) => {
  const child = spawn(command, options, { stdio: "ignore", ...settings });
  child.on("error", (error) => problems.push(`${command}: ${error.message}`));
  started.push(child);
  return child;
};
const until = (what, condition, seconds = 60) => eventually(what, () => condition().catch(() => false), { ms: seconds * 1000, intervalMs: POLL_MS });

// ---- the cluster ----

/** The process ids by name. The script prints those of restarted processes as well. */
const pids = {};
/** Starts the cluster, and returns the folder with its logs. */
const startCluster = async () => {
  const env = { ...process.env, CLUSTER_BINARY: dunlin, CLUSTER_PORTS: String(PORTS) };
  const script = start(join(repository, "scripts/cluster"), [], { env, stdio: ["ignore", "pipe", "inherit"] });
  let logs, isReady = false;
  createInterface({ input: script.stdout }).on("line", (line) => {
    const named = line.match(/^ +by name +(.*)/)?.[1] ?? "";
    for (const [, name, pid] of named.matchAll(/(\w+) (\d+)/g)) pids[name] = Number(pid);
    const restarted = line.match(/^(\w+) was restarted as process (\d+)/);
    if (restarted) pids[restarted[1]] = Number(restarted[2]);
    logs ??= line.match(/^ +logs +(\S+)/)?.[1];
    isReady ||= line.startsWith("Ctrl-C");
  });
  await until("the cluster is ready", async () => isReady);
  return logs;
};

const isProtected = async () => {
  const pages = await Promise.all(["n1", "n2", "n3"].map(async (name) => (await fetch(`http://127.0.0.1:${admins[name]}/metrics`)).text()));
  return pages.every((page) => /^dunlin_shards_without_standby 0$/m.test(page) && /^dunlin_shards_moving 0$/m.test(page) && /^dunlin_gossip_members\{state="alive"\} 3$/m.test(page));
};
const restart = async (logs, name) => {
  const pid = pids[name];
  process.kill(pid, "SIGTERM");
  await until(`${name} is restarted`, async () => {
    // The script ignores the request while the process still runs.
    writeFileSync(join(logs, `start-${name}`), "");
    return pids[name] !== pid;
  });
  const isReady = async () => (await fetch(`http://127.0.0.1:${admins[name]}/readyz`)).ok;
  await until(`${name} is ready, and all shards have a standby`, async () => (await isReady()) && isProtected());
};

/** A member of a presence channel, so that there are metrics of presence. */
const member = () => {
  const socket = new WebSocket(`ws://${gateways[0]}/app/app-key?protocol=7`);
  const send = (event, data) => socket.send(JSON.stringify({ event, data }));
  socket.onmessage = ({ data: text }) => {
    const { event, data } = JSON.parse(text);
    if (event === "pusher:ping") send("pusher:pong", {});
    if (event !== "pusher:connection_established") return;
    const channel = "presence-live", channel_data = JSON.stringify({ user_id: "1" });
    const signed = `${JSON.parse(data).socket_id}:${channel}:${channel_data}`;
    const signature = createHmac("sha256", "app-secret").update(signed).digest("hex");
    send("pusher:subscribe", { channel, channel_data, auth: `app-key:${signature}` });
  };
  socket.onerror = () => {};
  return socket;
};

// ---- Prometheus ----

const ask = async (path, parameters = {}) => {
  const response = await fetch(`${prometheus}/api/v1/${path}?${new URLSearchParams(parameters)}`);
  const { data, error } = await response.json();
  if (error) throw new Error(error);
  return data;
};

const startPrometheus = async () => {
  const made = spawnSync("make", ["--silent", "generate", `out=${folder}/generated`, `speed=${SPEED}`], { cwd: join(repository, "charts/monitoring"), stdio: "inherit" });
  if (made.status !== 0) throw new Error("make generate failed");
  const job = (name, letter) => ({
    job_name: name,
    static_configs: [{
      targets: Object.keys(admins).filter((process) => process.startsWith(letter)).map((process) => `127.0.0.1:${admins[process]}`),
      labels: { cluster: "live" },
    }],
  });
  // JSON is also YAML.
  writeFileSync(join(folder, "prometheus.yml"), JSON.stringify({
    global: { scrape_interval: "1s", scrape_timeout: "1s", evaluation_interval: "1s" },
    rule_files: [`${folder}/generated/rules.yaml`],
    scrape_configs: [job("dunlin-gateway", "g"), job("dunlin-node", "n")],
  }));
  start("prometheus", [
    `--config.file=${folder}/prometheus.yml`,
    `--storage.tsdb.path=${folder}/data`,
    `--web.listen-address=${prometheus.slice("http://".length)}`,
  ]);
  await until("Prometheus is ready", async () => (await fetch(`${prometheus}/-/ready`)).ok);
};

const firing = async () => {
  const { alerts } = await ask("alerts");
  return alerts.filter(({ state }) => state === "firing").map(({ labels }) => `${labels.alertname} ${labels.severity}`);
};
/** All alerts that fire until the work is done. */
const watched = async (work) => {
  const seen = new Set();
  let isDone = false;
  const watch = (async () => {
    while (!isDone) {
      for (const alert of await firing()) seen.add(alert);
      await sleep(POLL_MS);
    }
  })().catch((error) => problems.push(`Prometheus: ${error.message}`));
  try {
    await work();
  } finally {
    isDone = true;
    await watch;
  }
  return [...seen].sort();
};
const expectSilence = async (what, work) => {
  const alerts = await watched(work);
  log(`${what}: ${alerts.join(", ") || "no alert"}`);
  if (alerts.length > 0) problems.push(`alerts fired while ${what}: ${alerts.join(", ")}`);
};
const expectAlerts = async (what, names, cause) => {
  const seen = new Set();
  cause();
  const missing = () => names.filter((name) => !seen.has(name));
  await until(names.join(", "), async () => {
    for (const alert of await firing()) seen.add(alert);
    return missing().length === 0;
  }, 100).catch(() => problems.push(`did not fire when ${what}: ${missing().join(", ")}`));
  log(`${what}: ${[...seen].sort().join(", ")}`);
};

// ---- queries ----

// Lists of problems, other exporters, and events that need not happen here.
const MAY_BE_EMPTY = /ALERTS|dunlin_conditions|kube|dunlin_job|mastodon|redis_|pg_pool|nodejs_|\b(connected_|messages_sent)|presence_convergence|use="client"/;

const checkQueries = async () => {
  let queries = 0;
  for (const name of readdirSync(join(folder, "generated/dashboards"))) {
    const { title, panels } = JSON.parse(readFileSync(join(folder, "generated/dashboards", name), "utf8"));
    for (const panel of panels) {
      for (const { expr } of panel.targets ?? []) {
        queries += 1;
        const query = expr.replaceAll("$__rate_interval", "15s").replaceAll("$__range_s", "300").replaceAll("$__range", "5m").replaceAll(/=~"\$\w+"/g, '=~".*"');
        const where = `${title}, ${panel.title}: ${query}`;
        try {
          const { result } = await ask("query", { query });
          const values = result.map(({ value }) => value[1]).filter((value) => value !== "NaN");
          if (values.length === 0 && !MAY_BE_EMPTY.test(expr)) problems.push(`no data: ${where}`);
        } catch (error) {
          problems.push(`${error.message}: ${where}`);
        }
      }
    }
  }
  const { groups } = await ask("rules");
  const rules = groups.flatMap((group) => group.rules);
  for (const { name, health, lastError } of rules) {
    if (health !== "ok") problems.push(`rule ${name}: ${health} ${lastError ?? ""}`);
  }
  log(`${queries} queries and ${rules.length} rules were evaluated`);
};

// ---- the run ----

const stop = async () => {
  for (const child of started.reverse()) {
    if (child.exitCode !== null || child.signalCode !== null || !child.pid) continue;
    const ended = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGTERM");
    await within(`the end of ${child.spawnfile}`, ended, 20_000).catch((error) => log(error.message));
  }
  rmSync(folder, { recursive: true, force: true });
};

for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stop().then(() => process.exit(130)));
try {
  const logs = await startCluster();
  await startPrometheus();
  start(dunlin, ["verify", "--url", gateways.map((gateway) => `http://${gateway}`).join(), "--duration", "10m", "--rate", "50", "--sockets", "6", "--reconnect-every", "60s"]);
  await expectSilence("nothing is wrong", () => sleep(CALM_MS));
  await expectSilence("nodes and gateways are restarted one after another", async () => {
    for (const name of Object.keys(admins)) await restart(logs, name);
  });
  member();
  await until("there is a presence member", async () => (await ask("query", { query: "dunlin_presence_members > 0" })).result.length > 0);
  await checkQueries();
  await expectAlerts("a node is killed", ["DunlinNodeMissing warning", "DunlinProcessDown warning"], () => process.kill(pids.n3, "SIGKILL"));
  await expectAlerts("NATS is killed", ["DunlinBusDown critical"], () => process.kill(pids.nats, "SIGKILL"));
} catch (error) {
  problems.push(error.stack);
} finally {
  await stop();
}
console.log(problems.join("\n") || "Everything works.");
process.exit(problems.length === 0 ? 0 : 1);
