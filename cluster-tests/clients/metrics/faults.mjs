// Processes that are paused, stopped and killed. Each step leaves less of the cluster.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { send as sendSignal } from "../signals.mjs";
import { eventually } from "../wait.mjs";
import { balanced, count, message, open, received } from "./ledger.mjs";
import { Page, agree, near, nodes, processes, seconds } from "./pages.mjs";
import { ofEach, settled } from "./processes.mjs";
import { APIS, PROTOCOLS, answered, main } from "./protocols.mjs";
import { fresh, publish } from "./traffic.mjs";

const signal = (name, which) => sendSignal(processes[name].pid, which);
const [PAUSE_MS, RUN_MS] = [300, 100];

/** Repeats an action until `work` has ended. Resolves to the seconds of each time. */
async function timesDuring(work, act) {
  const times = [];
  let isOver = false;
  const repeat = async () => {
    while (!isOver) {
      const began = seconds();
      await act();
      times.push(seconds() - began);
      await sleep(10);
    }
  };
  await Promise.all([repeat(), work.finally(() => (isOver = true))]);
  return times;
}

/** Gives processes a quarter of the time, as a CPU limit would, until `work` has ended. */
function throttle(names, work) {
  return timesDuring(work, async () => {
    for (const [which, ms] of [["SIGSTOP", PAUSE_MS], ["SIGCONT", RUN_MS - 10]]) {
      for (const name of names) signal(name, which);
      await sleep(ms);
    }
  });
}

/** Throttles processes until each has the condition, and compares their lag with the longest wait for an answer. */
async function lagOf(names, ask, alsoHolds = () => true) {
  const before = await Page.read();
  const raised = agree(async (page) => ({
    conditions: [page.by("dunlin_conditions", ["process"], { condition: "runtime_lag", process: new RegExp(`^(${names.join("|")})$`) }), ofEach(names, () => 1)],
    status: [await alsoHolds(), true],
  })).then(() => sleep(4000)).then(() => Page.read(before));
  const asking = names.flatMap((name) => [`http://${processes[name].admin}/livez`]).map((url) => async () => (await fetch(url)).text());
  const [page, , ...times] = await Promise.all([raised, throttle(names, raised), ...[...asking, ...ask].map((act) => timesDuring(raised, act))]);
  const waited = [PAUSE_MS / 1000, Math.max(...times.flat())];
  for (const name of names) {
    for (const runtime of processes[name].url ? ["main", "worker"] : ["main"]) {
      near(`lag of ${name}, ${runtime}`, page.p99("dunlin_runtime_lag_seconds", { process: name, runtime }), ...waited);
    }
  }
  return [new Page([...page.series.values()].flat()), waited];
}

test("a gateway gets a quarter of the CPU", async () => {
  const client = await PROTOCOLS.Pusher({ user: "ann" });
  const status = () => new Promise((resolve) => execFile(process.env.DUNLIN, ["status", "--admin", processes.g2.admin], (_, printed) => resolve(printed)));
  const [page, waited] = await lagOf(["g1", "m"], [() => client.wire.ask("pusher:ping", {})], async () => /slow\? +Yes\s+A process is short of CPU\. At (g1|m)/.test(await status()));
  near("lag under Node's name", page.sum("nodejs_eventloop_lag_p99_seconds"), ...waited);
  await agree((now) => ({ conditions: [now.by("dunlin_conditions", ["process"], { condition: "runtime_lag" }), {}] }));
  client.close();
  await balanced();
});

test("a delivery waits for its gateway", async () => {
  const channel = fresh("news");
  const [client, before] = [await PROTOCOLS.Pusher({ user: "ann", channels: [channel] }), await Page.read()];
  signal("g1", "SIGSTOP");
  const began = seconds();
  await Promise.all([publish(channel), sleep(2 * PAUSE_MS)]);
  signal("g1", "SIGCONT");
  await client.wire.when("the message", () => received(client));
  const waited = seconds() - began;
  const page = await agree((since) => ({ reported: [since.sum("dunlin_shard_e2e_latency_seconds_count"), 1] }), before);
  for (const name of ["e2e", "shard_e2e"]) near(`seconds of a delivery, ${name}`, page.mean(`dunlin_${name}_latency_seconds`), waited);
  client.close();
  await balanced();
});

test("a gateway is declared dead", async () => {
  const [before, { g2 }] = [await Page.read(), processes];
  signal("g2", "SIGSTOP");
  delete processes.g2;
  await agree((page) => ({ gone: [page.by("dunlin_gateways_gone_total", ["process"]), ofEach(nodes(), () => 1)] }), before);
  await settled();
  processes.g2 = g2;
  signal("g2", "SIGCONT");
  await agree((page) => ({ reborn: [page.by("dunlin_declared_gone_total", ["process"]), { g2: 1 }] }), before);
  await settled();
});

test("the leader is killed under load", async () => {
  const [victim] = Object.keys((await settled()).by("dunlin_raft_is_leader", ["process"]));
  const channels = Array.from({ length: 40 }, () => fresh("presence-room"));
  const member = await PROTOCOLS.Pusher({ user: "ann", channels });
  const placeOf = async (name) => (await fetch(`http://${processes.g1.admin}/admin/inspect/channel?app=main&name=${name}`)).json();
  const places = await Promise.all(channels.map(placeOf));
  const lost = channels.filter((_, at) => places[at].owner.id === victim);
  const before = await balanced().then(() => Page.read());
  const owned = before.sum("dunlin_shards_owned", { process: victim });

  const failover = sleep(500).then(async () => {
    signal(victim, "SIGKILL");
    delete processes[victim];
    await agree((page) => ({ failovers: [page.by("dunlin_failovers_total", ["cause"]), { silence: owned }] }), before);
  });
  const sending = Object.values(APIS).map((send, at) => async () => assert.equal((await send({ channels: [lost[at]], data: message() })).result, "ok"));
  const times = await Promise.all(sending.map((act) => timesDuring(failover, act)));
  const page = await agree((since) => ({
    handoffs: [since.by("dunlin_shard_handoff_duration_seconds_count", ["reason"]).failover, owned],
    "shards with members": [since.sum("dunlin_presence_convergence_seconds_count") >= new Set(lost.map((name) => places[channels.indexOf(name)].shard)).size, true],
    "a new leader": [Object.keys(since.by("dunlin_raft_leader_changes_total", ["process"])), nodes()],
    "a new term": [Object.keys(since.by("dunlin_raft_term", ["process"])), nodes()],
    silent: [since.by("dunlin_nodes_silent", ["process"]), { g1: 1, g2: 1, m: 1 }],
  }), before);
  const waited = Math.max(...times.flat());
  near("seconds of a failover, p99", page.p99("dunlin_shard_handoff_duration_seconds", { reason: "failover" }), waited);
  near("seconds of a failover, mean", page.mean("dunlin_shard_handoff_duration_seconds", { reason: "failover" }), waited);
  near("seconds of all publishes", page.sum("dunlin_http_request_duration_seconds_sum", { process: "g2" }), times.flat().reduce((sum, time) => sum + time));
  await member.wire.when("all messages", () => received(member) === times.flat().length);
  await balanced();
  member.close();
  await settled();
});

test("a node hands its shards to the last one", async () => {
  const [before, [leaving, last]] = [await settled(), nodes()];
  const owned = before.sum("dunlin_shards_owned", { process: leaving });
  signal(leaving, "SIGTERM");
  // It stays for its vote.
  await agree((page) => ({
    moves: [page.by("dunlin_shard_moves_total", ["process", "reason"]), { [`${last} drain`]: owned }],
    owned: [page.sum("dunlin_shards_owned", { process: last }), owned],
    unprotected: [page.sum("dunlin_shards_without_standby", { process: last }) > 0, true],
  }), before);
  signal(leaving, "SIGKILL");
  delete processes[leaving];
});

test("without a leader, publishes fail in each protocol, and a node gets a quarter of the CPU", async () => {
  const [before, [last]] = [await Page.read(), nodes()];
  await lagOf([last], []);
  const answers = await Promise.all(Object.values(APIS).map((send) => send({ channels: ["lobby"], data: message() })));
  assert.deepEqual(answers.map(({ result }) => result), ["failed", "failed"]);
  // This caller gives up before the answer.
  const body = JSON.stringify({ channel: "lobby", data: message() });
  const impatient = { method: "POST", body, headers: { "x-api-key": main.apiKey } };
  await assert.rejects(fetch(`${processes.g2.url}/app/${main.key}/api/publish`, { ...impatient, signal: AbortSignal.timeout(1000) }), { name: "TimeoutError" });
  answered({ status: 499 });
  count("publishes_total", "http failed");
  await balanced();
  const page = await agree((now) => ({ leaders: [now.sum("dunlin_raft_is_leader"), 0], ready: [now.sum("dunlin_ready", { process: last }), 0] }));
  assert.ok(page.sum("dunlin_owner_paused_seconds_total") > before.sum("dunlin_owner_paused_seconds_total"));
});

test("NATS ends, and a gateway stops", async () => {
  assert.deepEqual(open(), []);
  process.kill(Number(process.env.NATS_PID), "SIGKILL");
  await agree((page) => ({ connected: [page.sum("dunlin_bus_connected"), 0] }));
  signal("g2", "SIGTERM");
  await eventually("the gateway drains", async () => (await Page.read()).by("dunlin_draining", ["process"]).g2 === 1);
});
