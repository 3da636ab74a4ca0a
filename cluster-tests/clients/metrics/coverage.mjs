// Each metric of an alert or a panel is compared with a count of the test, or has a row here.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { Page, compared, familyOf } from "./pages.mjs";

const repository = new URL("../../../", import.meta.url);
const read = (path) => readFileSync(new URL(path, repository), "utf8");

/** Nothing outside the process can see these. */
const WITHOUT_WITNESS = {
  dunlin_shard_work_total: "an estimate of the owner",
  dunlin_node_load_ratio: "the same estimate, after five minutes",
  dunlin_raft_fsync_duration_seconds: "a call of the node to its own disk",
  dunlin_raft_proposal_duration_seconds: "only nodes propose",
  dunlin_replication_lag_seconds: "between nodes, in an encrypted stream",
  dunlin_writes_skipped_total: "depends on the moment at which a worker learns of a close",
  dunlin_mastodon_recheck_age_seconds: "PostgreSQL cannot tell a check of all tokens from one of some",
};

/** The workload causes none of these, so they must be 0 after it. */
const NOT_CAUSED = [
  "dunlin_bus_dropped_total",
  "dunlin_bus_refused_subjects",
  "dunlin_bus_unsent_total",
  "dunlin_clients_moved_total",
  "dunlin_clients_sent_on_total",
  "dunlin_disk_full",
  "dunlin_errors_total",
  "dunlin_gateways_direct_only",
  "dunlin_link_fallbacks_total",
  "dunlin_link_gaps_total",
  "dunlin_link_repaired_total",
  "dunlin_memory_evicted_bytes_total",
  "dunlin_memory_refusals_total",
  "dunlin_namespaces_differ",
  "dunlin_shard_exchanges_total",
  "dunlin_shared_entries_total",
  "dunlin_shared_repairs_total",
  "dunlin_strangers_total",
];

export async function nothingElseHappened() {
  const page = await Page.read();
  assert.deepEqual(NOT_CAUSED.filter((name) => page.sum(name) !== 0), []);
}

export function allAreCompared() {
  const folder = "charts/monitoring/generated/";
  const files = ["rules.yaml", ...readdirSync(new URL(`${folder}dashboards`, repository)).map((name) => `dashboards/${name}`)];
  const words = new Set(files.flatMap((file) => read(folder + file).match(/(?<![\w:])\w+/g)).map(familyOf));
  const known = new Set(read("docs/reference/metrics.md").match(/(?<=^\| `)\w+/gm));
  const used = [...words].filter((name) => known.has(name) || name.startsWith("nodejs_"));
  assert.ok(used.length > 100, "the metrics of alerts and panels are found");
  assert.deepEqual(used.filter((name) => !compared.has(name)).sort(), Object.keys(WITHOUT_WITNESS).sort());
  console.log(`figure: ${used.length} metrics in alerts and panels, ${NOT_CAUSED.length} stay 0, ${Object.keys(WITHOUT_WITNESS).length} without a witness`);
}
