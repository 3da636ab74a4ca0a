// What processes say about themselves, beside the kernel, their files and the manual.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { restart } from "./ledger.mjs";
import { inManual } from "./manual.mjs";
import { Page, agree, near, nodes, processes, scrape } from "./pages.mjs";

const SHARDS = Number(process.env.SHARDS);
export const ofEach = (names, value) => Object.fromEntries(names.map((name) => [name, value(name)]));

/** Waits until the metrics show a cluster that has these nodes, of three, and has nothing to do. */
export function settled(names = nodes()) {
  const all = Object.keys(processes);
  const atNodes = (page, name, value, only) => [page.by(name, ["process"], only), value ? ofEach(names, () => value) : {}];
  return agree((page) => ({
    ready: [page.by("dunlin_ready", ["process"]), ofEach(all, () => 1)],
    bus: [page.by("dunlin_bus_connected", ["process"]), ofEach(all, () => 1)],
    redis: atNodes(page, "dunlin_redis_connected", 1),
    gateways: atNodes(page, "dunlin_gateways", all.length - names.length),
    voters: atNodes(page, "dunlin_raft_voters", 3),
    "living voters": atNodes(page, "dunlin_raft_voters_alive", names.length),
    members: atNodes(page, "dunlin_gossip_members", names.length, { state: "alive" }),
    leaders: [page.sum("dunlin_raft_is_leader"), 1],
    owned: [page.sum("dunlin_shards_owned"), SHARDS],
    unassigned: atNodes(page, "dunlin_shards_unassigned", 0),
    unprotected: atNodes(page, "dunlin_shards_without_standby", 0),
    moving: atNodes(page, "dunlin_shards_moving", 0),
  }));
}

test("a new cluster has what it was started with", async () => {
  const page = await settled();
  const all = Object.keys(processes);
  assert.deepEqual(page.by("dunlin_workers", ["process"]), ofEach(all, (name) => processes[name].workers));
  assert.deepEqual(page.by("dunlin_memory_budget_bytes", ["process"]), ofEach(nodes(), () => 64 << 20));
  const [, version, commit] = `${execFileSync(process.env.DUNLIN, ["--version"])}`.match(/ (\S+) \(commit (\w+)/);
  assert.deepEqual(page.by("dunlin_build_info", ["version", "commit"]), { [`${version} ${commit}`]: all.length });
  const date = (name, field) => Date.parse(new X509Certificate(readFileSync(`${process.env.CERTS}/${name}.crt`))[field]) / 1000;
  const expiry = (name) => date(name, "validTo");
  const lifetime = (name) => expiry(name) - date(name, "validFrom");
  assert.deepEqual(page.by("dunlin_certificate_lifetime_seconds", ["process"]), ofEach(nodes(), lifetime));
  assert.deepEqual(page.by("dunlin_certificate_expiry_timestamp_seconds", ["process"]), ofEach(nodes(), expiry));
  await restart();
});

test("the manual has the numbers of series", async () => {
  const isOfShard = ({ labels }) => labels.shard;
  const [gateway, node] = [await scrape("g2"), await scrape("n1")];
  const [own, ofApp] = [gateway.filter(({ name }) => !name.startsWith("sockudo_")), ({ labels }) => labels.app === "small"];
  const counted = {
    gateway: own.length - own.filter(ofApp).length,
    "each further app, at a gateway": own.filter(ofApp).length,
    "node, without its shards": node.filter((series) => !isOfShard(series)).length,
    "each shard": node.filter(isOfShard).length / (await Page.read()).sum("dunlin_shards_owned", { process: "n1" }),
    "gateway for Mastodon": (await scrape("m", processes.m.url)).length,
  };
  console.log(`figure: series: ${JSON.stringify(counted)}`);
  for (const [row, series] of Object.entries(counted)) inManual(row, series);
});

test("a process is what the kernel says", async () => {
  const folder = `/proc/${processes.g1.pid}`;
  const read = (file, pattern) => Number(readFileSync(`${folder}/${file}`, "utf8").match(pattern)[1]);
  const cpu = () => (read("stat", /\) (?:\S+ ){11}(\d+)/) + read("stat", /\) (?:\S+ ){12}(\d+)/)) / 100;
  const [before, page, after] = [cpu(), await Page.read(), cpu()];
  const metric = (name) => page.sum(`process_${name}`, { process: "g1" });
  // The metric has whole seconds.
  assert.ok(metric("cpu_seconds_total") >= Math.floor(before) && metric("cpu_seconds_total") <= after);
  assert.equal(metric("max_fds"), read("limits", /Max open files +(\d+)/));
  near("open files", metric("open_fds"), readdirSync(`${folder}/fd`).length);
  near("resident bytes", metric("resident_memory_bytes"), 1024 * read("status", /VmRSS:\s+(\d+)/));
  const written = statSync(process.env.APPS_FILE).mtimeMs / 1000;
  assert.ok(metric("start_time_seconds") >= Math.floor(written) && metric("start_time_seconds") <= Date.now() / 1000);
});

test("files that are not valid are counted", async () => {
  const [before, files] = [await Page.read(), [process.env.APPS_FILE, `${process.env.CERTS}/n1.crt`]];
  const texts = files.map((file) => readFileSync(file));
  const reloads = (results) =>
    agree((page) => ({
      configuration: [page.by("dunlin_config_reloads_total", ["result"], { process: "g1" }), results],
      certificate: [page.by("dunlin_certificate_reloads_total", ["result"]), results],
    }), before);
  for (const file of files) writeFileSync(file, "[");
  await reloads({ failed: 1 });
  files.forEach((file, at) => writeFileSync(file, texts[at]));
  await reloads({ failed: 1, ok: 1 });
});
