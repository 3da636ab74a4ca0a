// Applies rendered manifests as Argo CD does: first the hooks pre-install and pre-upgrade, then the objects, and
// when those are healthy the hooks post-install and post-upgrade. Argo CD cannot tell an installation from an
// upgrade, so all four run each time. A hook that fails ends the sync, with its log and the exit status 1.
//
//   helm template ... | node sync.mjs NAMESPACE [--keep-secrets]
//
// With --keep-secrets, Secrets that exist stay as they are, as with `ignoreDifferences` in an Application.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { parse } from "../chart.mjs";
import { eventually } from "../wait.mjs";

const kubectl = (words, input) => execFileSync("kubectl", ["--namespace", process.argv[2], ...words], { input, encoding: "utf8" });
const send = (words, items) => items.length > 0 && kubectl([...words, "--filename", "-"], JSON.stringify({ apiVersion: "v1", kind: "List", items }));
const annotation = (object, name) => (object.metadata.annotations?.[`helm.sh/${name}`] ?? "").split(",").filter(Boolean);
const weight = (hook) => Number(annotation(hook, "hook-weight")[0] ?? 0);
const nameOf = (object) => `${object.kind}/${object.metadata.name}`;

async function finish(job) {
  const end = () => kubectl(["get", nameOf(job), "--output", "jsonpath={.status.conditions[*].type}"]).match(/Complete|Failed/)?.[0];
  if ((await eventually(`the end of ${nameOf(job)}`, end, { ms: 300_000, intervalMs: 1000 })) === "Complete") return;
  console.log(`${nameOf(job)} has failed: ${kubectl(["logs", nameOf(job)])}`);
  process.exit(1);
}

async function runHooks(objects, phase) {
  const hooks = objects.filter((object) => annotation(object, "hook").some((hook) => [`${phase}-install`, `${phase}-upgrade`].includes(hook)));
  for (const hook of hooks.sort((left, right) => weight(left) - weight(right))) {
    send(["delete", "--ignore-not-found"], [hook]);
    send(["create"], [hook]);
    if (hook.kind === "Job") await finish(hook);
  }
  send(["delete"], hooks.filter((hook) => annotation(hook, "hook-delete-policy").includes("hook-succeeded")));
}

const objects = parse(readFileSync(0, "utf8"));
const isKept = (object) => process.argv[3] === "--keep-secrets" && object.kind === "Secret" && kubectl(["get", nameOf(object), "--ignore-not-found"]) !== "";
const plain = objects.filter((object) => annotation(object, "hook").length === 0 && !isKept(object));
await runHooks(objects, "pre");
console.log(send(["apply"], plain));
for (const workload of plain.filter(({ kind }) => ["Deployment", "StatefulSet"].includes(kind))) {
  kubectl(["rollout", "status", nameOf(workload), "--timeout", "300s"]);
}
await runHooks(objects, "post");
