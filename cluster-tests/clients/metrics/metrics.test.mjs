// Judges the metrics by counts and times that are taken outside the processes. tests/alone/metrics.rs starts the cluster.
// The steps run in this order, and the last ones destroy it.

import { afterEach, test } from "node:test";

if (process.env.PROCESSES) {
  afterEach((await import("./ledger.mjs")).clear);
  const { allAreCompared, nothingElseHappened } = await import("./coverage.mjs");
  for (const steps of ["processes", "traffic", "mastodon", "webhooks"]) await import(`./${steps}.mjs`);
  test("nothing else has happened", nothingElseHappened);
  await import("./faults.mjs");
  test("each metric of an alert or a panel is compared", allAreCompared);
} else {
  test("metrics", { skip: "PROCESSES is not set" });
}
