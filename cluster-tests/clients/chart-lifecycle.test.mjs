// Tests what the Helm chart renders for upgrades, rollbacks, autoscalers and platforms.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { promisify } from "node:util";
import { chart, copy, decoded, find, objects, read, run, temporary, withoutHelm } from "./chart.mjs";

const withHelm = (title, body) => test(title, { skip: withoutHelm }, body);
const podsOf = (all) => all.map(({ kind, spec }) => (kind === "Pod" ? spec : spec?.template?.spec)).filter(Boolean);
const containerOf = (object) => object.spec.template.spec.containers[0];
const variable = (object, wanted) => containerOf(object).env.filter(({ name }) => name === wanted).map(({ value }) => value);
const SCALED = { "gateway.autoscaling.enabled": true };

/** An entry of `managedFields` that owns these fields of `spec`. */
const manager = (operation, ...fields) => ({ operation, fieldsV1: { "f:spec": Object.fromEntries(fields.map((name) => [`f:${name}`, {}])) } });

withHelm("under an autoscaler, replicas are left out unless that would reset them", async (t) => {
  /** `helm template` cannot ask a cluster, so this copy takes what it would find from values. */
  const from = copy(t, "templates/gateway/_replicas.tpl", (text) => text
    .replace(/lookup "apps\/v1".*\$name/, ".Values.global.live")
    .replace(/\(lookup "autoscaling.*?\)/, "$.Values.global.hasAutoscaler")
    .replace("$.Release.Revision", "(int $.Values.global.revision)")
    .replace("$.Capabilities.HelmVersion.Version", '($.Values.global.helm | default "v4.0.0")'));
  const applied = { managedFields: [manager("Apply", "selector", "replicas")] };
  const scaled = { managedFields: [manager("Apply", "selector"), manager("Update", "replicas")] };
  const clientSide = { managedFields: [manager("Update", "selector"), manager("Update", "replicas")] };
  const cases = [
    ["server-side, with the hook", applied, {}, undefined],
    ["server-side, without the hook", applied, { "hooks.keepReplicas": false }, 5],
    ["server-side, scaled before", scaled, { "hooks.keepReplicas": false }, undefined],
    ["Helm 3 after Helm 4", scaled, { "global.helm": "v3.19.0" }, 5],
    ["client-side", clientSide, {}, 5],
    ["client-side, left out before", { ...clientSide, annotations: { "dunlin/replicas": "autoscaler" } }, {}, undefined],
    ["client-side, installed with an autoscaler", clientSide, { "global.revision": 2, "global.hasAutoscaler": true }, undefined],
    ["client-side, installed without one", clientSide, { "global.revision": 2 }, 5],
  ];
  for (const [name, metadata, values, replicas] of cases) {
    const all = await objects({ from, values: { ...SCALED, "global.live": { metadata, spec: { replicas: 5 } }, ...values } });
    const { spec, metadata: { annotations } } = find(all, "Deployment", "gateway");
    const others = Object.entries(annotations).filter(([key]) => !key.startsWith("dunlin/warning-"));
    assert.deepEqual([spec.replicas, others], [replicas, replicas ? [] : [["dunlin/replicas", "autoscaler"]]], name);
  }
  assert.equal(find(await objects({ values: SCALED }), "Deployment", "gateway").spec.replicas, undefined);
  assert.equal(find(await objects({ values: { "gateway.replicas": 0 } }), "Deployment", "gateway").spec.replicas, 0);
});

test("a hook takes replicas out of what was applied", { skip: withoutHelm || (!process.env.DUNLIN && "DUNLIN is not set") }, async (t) => {
  const applied = (spec) => ({ "kubectl.kubernetes.io/last-applied-configuration": JSON.stringify({ spec }) });
  const autoscaler = manager("Update", "replicas");
  const before = { managedFields: [manager("Apply", "selector", "replicas"), autoscaler], annotations: applied({ paused: false, replicas: 3 }) };
  const after = { managedFields: [manager("Apply", "selector"), autoscaler], annotations: applied({ paused: false }) };
  const found = (metadata, resourceVersion) => [200, { metadata: { ...metadata, resourceVersion } }];
  let answers;
  const requests = new Set();
  const patches = [];
  const api = createServer(async (request, response) => {
    requests.add(`${request.url} ${request.headers.authorization}`);
    if (request.method === "PATCH") patches.push([request.headers["content-type"], await json(request)]);
    const [status, body = {}] = answers.shift();
    response.writeHead(status).end(JSON.stringify(body));
  });
  await once(api.listen(0, "127.0.0.1"), "listening");
  t.after(() => api.close());
  const token = join(temporary(t), "token");
  writeFileSync(token, "secret\n");
  const { args } = containerOf(find(await objects({ values: SCALED }), "Job", "gateway-replicas"));
  const words = args.map((word) => word.replace(/^--api=.*/, `--api=127.0.0.1:${api.address().port}`).replace(/(?<=^--token-file=).*/, token));
  const hook = (...given) => {
    answers = given;
    return promisify(execFile)(process.env.DUNLIN, words);
  };

  await hook([404]);
  await hook(found(after, "1"));
  await hook(found(before, "2"), [409], found(before, "3"), [200]);
  assert.deepEqual(patches, ["2", "3"].map((version) => ["application/merge-patch+json", found(after, version)[1]]));
  assert.deepEqual([...requests], ["/apis/apps/v1/namespaces/default/deployments/test-dunlin-gateway Bearer secret"]);
  await assert.rejects(hook([403, { message: "forbidden" }]), { code: 69, stderr: /forbidden/ });
});

withHelm("hooks guard upgrades and rollbacks, and need nothing of the release", async () => {
  const all = await objects({ values: { "node.replicas": 5, "hooks.finishUpgrade": true } });
  const [check, remove, finish] = ["check", "remove", "finish"].map((name) => find(all, "Job", `node-${name}`));
  const when = ({ metadata: { annotations } }) => `${annotations["helm.sh/hook"]} ${annotations["helm.sh/hook-weight"]}`;
  assert.deepEqual([check, remove, finish].map(when), ["pre-upgrade,pre-rollback 0", "post-upgrade,post-rollback 0", "post-upgrade 1"]);
  const revisionOf = (rendered) => variable(find(rendered, "StatefulSet", "node"), "DUNLIN_REVISION")[0];
  assert.deepEqual(containerOf(check).args, [
    "nodes", "check", "--statefulset=test-dunlin-node", "--replicas=5",
    "--pod-admin=http://test-dunlin-node-{}.test-dunlin-node.default.svc.cluster.local.:9611", "--wait-s=60", `--revision=${revisionOf(all)}`,
  ]);
  const { serviceAccountName, volumes } = check.spec.template.spec;
  assert.deepEqual([serviceAccountName, volumes, containerOf(check).env[0].valueFrom.secretKeyRef.optional], [undefined, undefined, true]);

  const repair = await objects({ values: { "node.updateStrategy": "OnDelete", "node.resources.limits.memory": "4Gi" } });
  assert.notEqual(revisionOf(repair), revisionOf(all));
  assert.doesNotMatch(containerOf(find(repair, "Job", "node-check")).args.join(" "), /--revision/);
  assert.equal(find(repair, "Job", "node-finish"), undefined);
});

withHelm("the defaults of the first chart, which --reuse-values keeps, give the same pods", async (t) => {
  const from = copy(t, "values.yaml", () => read("ci/first-defaults.json"));
  const summary = (all) => [all.map(({ kind, metadata }) => `${kind} ${metadata.name}`), podsOf(all).map((pod) => pod.securityContext)];
  for (const files of [[], ["values-ha.yaml"], ["ci/ingress.yaml"], ["ci/keda.yaml"]]) {
    assert.deepEqual(summary(await objects({ from, files })), summary(await objects({ files })));
  }
});

withHelm("KEDA asks the ready nodes with the token for metrics", async () => {
  const all = await objects({ values: { "gateway.autoscaling": { enabled: true, connections: "keda", cpu: 0 } } });
  const { triggers } = find(all, "ScaledObject", "gateway").spec;
  const url = "http://test-dunlin-admin.default.svc.cluster.local:9611/admin/connections";
  assert.deepEqual(triggers.map(({ metadata }) => metadata), [{ url, format: "json", valueLocation: "connections", targetValue: "6000", authMode: "bearer" }]);
  const { metadata, spec } = find(all, "TriggerAuthentication", "gateway");
  assert.equal(triggers[0].authenticationRef.name, metadata.name);
  assert.deepEqual(spec.secretTargetRef, [{ parameter: "token", name: "test-dunlin-tokens", key: "metrics-token" }]);
  assert.equal(find(all, "Service", "admin").spec.selector["app.kubernetes.io/component"], "node");
});

withHelm("the notes name generated secrets and missing prerequisites", async () => {
  const notes = async (...words) => (await run("install", "test", chart, "--dry-run=client", ...words)).split("\nNOTES:\n")[1];
  const scaled = await notes("--set", "gateway.autoscaling.enabled=true,gateway.autoscaling.connections=adapter,gateway.autoscaling.maxReplicas=50");
  const expected = [/app app-id/, /the tokens \(/, /passwords of NATS/, /certificates of the nodes/, /metrics-server is/, /prometheus-adapter is/, /podMonitor=true/, /4240Mi/];
  for (const text of expected) assert.match(scaled, text);
  assert.doesNotMatch(await notes("--values", join(chart, "ci/references.yaml")), /generated|missing|NATS can/);
});

withHelm("each operator can have a token", async () => {
  const own = "a".repeat(64);
  const tokens = [{ name: "alice", scopes: ["cluster:read"] }, { name: "bob", scopes: ["cluster:admin"], sha256: own }];
  const stored = find(await objects({ values: { admin: { extraScopes: ["content:read"], tokens } } }), "Secret", "tokens");
  const hash = (name) => createHash("sha256").update(decoded(stored, `${name}-token`)).digest("hex");
  assert.deepEqual(decoded(stored, "admin-tokens").trim().split("\n"), [
    `${hash("admin")} cluster:admin,metrics:read,content:read admin`,
    `${hash("metrics")} metrics:read metrics`,
    `${hash("alice")} cluster:read alice`,
    `${own} cluster:admin bob`,
  ]);
});

withHelm("apps may all come from elsewhere", async () => {
  const database = { "gateway.config.apps_database": { secretKeyRef: { name: "db", key: "url" } } };
  const all = await objects({ values: { apps: [], ...database } });
  assert.match(decoded(find(all, "Secret", "gateway"), "gateway.toml"), /\[apps_database\]\nfile = "\/secrets\/db\/url"/);
  await objects({ values: { apps: [], storedApps: true } });
});

withHelm("workers and the memory of NATS follow the resources", async () => {
  const workers = async (gateway) => variable(find(await objects({ values: { gateway } }), "Deployment", "gateway"), "DUNLIN_WORKERS");
  assert.deepEqual(await workers({}), ["1"]);
  assert.deepEqual(await workers({ resources: { requests: { cpu: "2500m" } } }), ["3"]);
  assert.deepEqual(await workers({ resources: { requests: { cpu: 96 } } }), ["64"]);
  assert.deepEqual(await workers({ config: { workers: 8 } }), []);
  assert.deepEqual(await workers({ extraEnv: [{ name: "DUNLIN_WORKERS", value: "5" }] }), ["5"]);
  for (const [memory, heap, pending] of [["0.5Gi", "429496729", 16777216], [4e9, "3200000000", 67108864]]) {
    const all = await objects({ values: { "nats.resources.limits.memory": memory } });
    assert.deepEqual(variable(find(all, "StatefulSet", "nats"), "GOMEMLIMIT"), [heap]);
    assert.match(find(all, "ConfigMap", "nats").data["nats.conf"], new RegExp(`^max_pending: ${pending}$`, "m"));
  }
});

withHelm("on OpenShift, no pod names its user or groups", async () => {
  const pods = podsOf(await objects({ values: SCALED, more: ["--api-versions", "security.openshift.io/v1"] }));
  const fields = new Set(pods.flatMap(({ securityContext }) => Object.keys(securityContext)));
  assert.deepEqual([...fields], ["fsGroupChangePolicy", "runAsNonRoot", "seccompProfile"]);
});

withHelm("as a dependency, the chart follows its parent", async (t) => {
  const from = temporary(t);
  cpSync(chart, join(from, "charts/dunlin"), { recursive: true });
  const dependencies = [{ name: "dunlin", version: "*", condition: "dunlin.enabled" }];
  writeFileSync(join(from, "Chart.yaml"), JSON.stringify({ apiVersion: "v2", name: "shop", version: "1.0.0", dependencies }));
  const dunlin = { enabled: true, image: { repository: "registry.example.com/example/dunlin", tag: "1" }, nats: { image: { tag: "2" } }, commonLabels: { team: "007" } };
  const all = await objects({ from, values: { dunlin, "global.imageRegistry": "mirror.example.com" }, more: ["--namespace", "2026"] });
  const images = new Set(podsOf(all).map(({ containers }) => containers[0].image));
  assert.deepEqual(images, new Set(["mirror.example.com/example/dunlin:1", "mirror.example.com/nats:2"]));
  for (const { kind, metadata } of all) assert.deepEqual([metadata.namespace, metadata.labels.team], ["2026", "007"], kind);
});
