// Tests what the Helm chart renders for upgrades, rollbacks, autoscalers and platforms.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, readdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { promisify } from "node:util";
import { Machine, chart, copy, decoded, find, objects, read, render, run, temporary, withoutHelm } from "./chart.mjs";
import { refusals } from "./kubernetes/network-policy.mjs";

const withHelm = (title, body) => test(title, { skip: withoutHelm }, body);
const withDunlin = (title, body) => test(title, { skip: withoutHelm || (!(process.env.DUNLIN && process.env.NATS_SERVER) && "DUNLIN and NATS_SERVER are not set") }, body);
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

withDunlin("a hook takes replicas out of what was applied", async (t) => {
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

/** Runs the hooks that check the configuration, with nothing but the objects of hooks. */
async function checkConfiguration(t, options) {
  const hooks = (await objects(options)).filter(({ metadata }) => metadata.annotations?.["helm.sh/hook"] === "pre-upgrade,pre-rollback");
  const machine = new Machine(hooks);
  t.after(() => machine.stop());
  for (const { spec: { template } } of hooks.filter(({ metadata }) => metadata.name.endsWith("-config"))) {
    const [{ name }] = template.spec.containers;
    const { words, variables } = await machine.container(template, name);
    await promisify(execFile)(name === "nats" ? process.env.NATS_SERVER : process.env.DUNLIN, words, { env: variables });
  }
}

withDunlin("hooks accept valid configurations before any of their Secrets exists", async (t) => {
  for (const name of readdirSync(join(chart, "ci")).filter((file) => file.endsWith(".yaml"))) await checkConfiguration(t, { files: [`ci/${name}`] });
  const [secret, file, env] = [{ secretKeyRef: { name: "later", key: "a" } }, { file: "/vault/a" }, { env: "LATER" }];
  const keys = { secret, previous_secret: env, public_keys: [secret, file] };
  const app = (id) => ({
    id, key: id, secret, previous_secret: file,
    issuers: [{ issuer: "one", user: "one-{sub}", public_key: secret }, { issuer: "two", user: "two-{sub}", secret: env }],
    webhooks: [{ name: "a", url: secret, headers: { Authorization: file } }, { name: "b", url: env }],
    centrifuge: { api_key: secret, tokens: keys, subscription_tokens: keys, proxies: { backend: { url: secret, static_headers: { Authorization: env } } } },
  });
  const extraEnv = [{ name: "DUNLIN_BUS_PASSWORD", valueFrom: secret }, { name: "LATER", valueFrom: secret }, { name: "DUNLIN_TRUSTED_PROXIES", value: "$(PROXIES)" }];
  const extraVolumeMounts = [{ name: "vault", mountPath: "/vault" }];
  await checkConfiguration(t, { values: { apps: [app("a"), app("b")], gateway: { config: { apps_database: secret }, extraEnv, extraVolumeMounts }, node: { config: { bus_user: file }, extraVolumeMounts } } });
  await checkConfiguration(t, { values: { apps: [], storedApps: true } });
});

withDunlin("hooks accept a login for NATS from files and composed variables", async (t) => {
  const variables = (all) => Object.entries(all).map(([name, value]) => ({ name: `DUNLIN_BUS_${name}`, value }));
  const check = (own) => {
    const pod = { ...own, extraVolumeMounts: [{ name: "vault", mountPath: "/vault" }] };
    return checkConfiguration(t, { values: { nats: { enabled: false, urls: ["nats://127.0.0.1:1"] }, gateway: pod, node: pod } });
  };
  await check({ config: { bus_user: "a", bus_password_file: "/vault/a" } });
  await check({ extraEnv: variables({ USER: "a", PASSWORD_FILE: "/vault/a" }) });
  await check({ extraEnv: variables({ USER: "a", PASSWORD: "$(A)", CERT: "/vault/a", KEY: "$(B)/a" }) });
  await assert.rejects(check({ config: { bus_user: "a", bus_password_file: "/mistyped" } }), { stderr: /mistyped/ });
});

withHelm("a request above its limit is refused before Kubernetes applies a part of the change", async () => {
  const rendered = (name, request, limit) => render({ values: { "gateway.resources": { requests: { [name]: request }, limits: { [name]: limit } } } });
  for (const fitting of [["memory", "1024Mi", "1Gi"], ["memory", 1e9, "1G"], ["cpu", "100m", 0.1], ["memory", "8Gi", null]]) await rendered(...fitting);
  for (const above of [["memory", "1Gi", "1G"], ["memory", "256Mi", "512m"], ["cpu", 1.5, "1499m"]]) await assert.rejects(rendered(...above), /above the limit/);
});

withDunlin("hooks refuse a mistyped configuration with the message of Dunlin", async (t) => {
  const app = (settings) => ({ apps: [{ id: "a", key: "b", ...settings }] });
  for (const [values, stderr] of [
    [app({ allowed_origin: ["https://a.example"] }), /allowed_origin\b.*allowed_origins/s],
    [app({ connections_max: { secretKeyRef: { name: "a", key: "b" } } }), /gateway\.toml:\d+/],
    [app({ previous_secret: { env: "MISTYPED" } }), /variable MISTYPED/],
    [app({ previous_secret: { file: "/mistyped" } }), /mistyped/],
    [{ "nats.users.node": "gateway" }, /Duplicate user/],
    [{ apps: [{ id: "a", key: "b" }, { id: "c", key: "b" }] }, /key/],
    [{ namespaces: [{ match: "a", history_publication: 1 }] }, /history_publication\b/],
    [{ "gateway.config.limits": { messages_per_s: 0 } }, /messages_per_s/],
    [{ "gateway.trustedProxies": "10.0.0.0/80" }, /DUNLIN_TRUSTED_PROXIES/],
    [{ "node.config.disk_wait": 5 }, /node\.toml.*disk_wait\b/s],
    [{ "node.extraEnv": [{ name: "DUNLIN_MEMORY_BUDGET", value: "much" }] }, /DUNLIN_MEMORY_BUDGET/],
  ]) await assert.rejects(checkConfiguration(t, { values }), { stderr });
});

withHelm("the hook learns how many clients the gateways of a revision can hold", async () => {
  const planned = async (values) => {
    const check = find(await objects({ values }), "Job", "node-check");
    return ["DEPLOYMENT", "GATEWAYS", "CONNECTIONS_MAX"].flatMap((name) => variable(check, `DUNLIN_CHECK_${name}`)).join(" ");
  };
  assert.equal(await planned({ "gateway.connectionsMax": 2e6 }), "test-dunlin-gateway 2 2000000");
  assert.equal(await planned(SCALED), "test-dunlin-gateway 3-20 10000");
  assert.equal(await planned({ ...SCALED, "gateway.autoscaling.connections": "keda" }), "test-dunlin-gateway 20 10000");
  assert.equal(await planned({ "gateway.replicas": 0, "gateway.existingSecret": "own" }), "test-dunlin-gateway 0");
  assert.equal(await planned({ "hooks.checkClients": false }), "");
  assert.doesNotMatch(await render({ values: { "hooks.check": false } }), /pre-upgrade/);
});

withHelm("an upgrade that needs a missing Secret is refused, unless the same change may create it", async (t) => {
  const from = copy(t, "templates/_secrets.tpl", (text) => text.replace(/lookup .* \.name/, "get $.Values.global.secrets .name"));
  writeFileSync(join(from, "templates/_validate.tpl"), read("templates/_validate.tpl").replace("{{ else }}0{{ end }}", "{{ else }}3{{ end }}"));
  const upgrade = (values) => render({ from, values: { "global.secrets": { own: { data: { "gateway-password": "", "node-password": "" } } }, ...values } });
  const variables = (secretKeyRef) => ({ "node.extraEnv": [{ name: "A", valueFrom: { secretKeyRef } }, { name: "B", value: "b" }] });
  for (const [values, message] of [
    [{ apps: [{ id: "a", key: "b", secret: { secretKeyRef: { name: "own", key: "a" } } }] }, /apps: the Secret own has no key a/],
    [{ "nats.existingSecret": "own", "nats.replicas": 3 }, /has no key route-password/],
    [{ "admin.existingSecret": "other" }, /admin\.existingSecret: there is no Secret other/],
    [{ "gateway.tls.existingSecret": "other" }, /no Secret other/],
    [{ "gateway.envFrom": [{ secretRef: { name: "other" } }] }, /gateway\.envFrom/],
    [{ "nats.extraVolumes": [{ name: "a", secret: { secretName: "other" } }] }, /nats\.extraVolumes/],
    [variables({ name: "other", key: "a" }), /node\.extraEnv/],
  ]) {
    await assert.rejects(upgrade(values), message);
    await upgrade({ ...values, extraObjects: [{ kind: "ExternalSecret" }] });
  }
  await upgrade({ "nats.existingSecret": "own", "gateway.envFrom": [{ secretRef: { name: "own" } }], ...variables({ name: "other", key: "a", optional: true }) });
  await upgrade(variables({ name: "test-dunlin-tokens", key: "new-token" }));
});

withHelm("no hook has the annotation that crashes Flux, unless a value asks for it", async () => {
  assert.doesNotMatch(await render({ values: { ...SCALED, "hooks.finishUpgrade": true } }), /hook-output-log-policy/);
  assert.match(await render({ values: { "hooks.printLogs": true } }), /hook-output-log-policy: hook-failed/);
});

withHelm("a release keeps its number of NATS servers, and a new one has three", async (t) => {
  const from = copy(t, "templates/nats/_config.tpl", (text) => text.replace(/lookup .*\)\)/, ".Values.global.live | default dict"));
  const live = (replicas) => ({ "global.live": { spec: { replicas } } });
  const own = { "nats.existingSecret": "own" };
  for (const [values, servers] of [[{}, 3], [own, 1], [live(1), 1], [live(0), 3], [{ ...live(3), ...own }, 3], [{ ...live(1), "nats.replicas": 3 }, 3]]) {
    const all = await objects({ from, values });
    const gateways = find(all, "Deployment", "gateway");
    const found = [find(all, "StatefulSet", "nats").spec.replicas, variable(gateways, "DUNLIN_BUS")[0].split(",").length];
    assert.deepEqual(found, [servers, servers], JSON.stringify(values));
    assert.equal(/until that machine is back/.test(gateways.metadata.annotations["dunlin/warning-nats"]), servers === 1);
  }
});

withHelm("a value that the chart overrides gets a warning", async () => {
  const warning = async (values) => find(await objects({ values }), "Deployment", "gateway").metadata.annotations["dunlin/warning-values"];
  for (const [values, text] of [
    [{ "gateway.config.limits.connections_max": 50_000 }, /set gateway\.connectionsMax/],
    [{ "gateway.config.drain_delay_s": 1 }, /set gateway\.drain\.delaySeconds/],
    [{ "node.config.zone": "a" }, /DUNLIN_ZONE, which node\.extraEnv/],
    [{ "node.config.namespaces": [{ match: "a" }] }, /set namespaces/],
    [{ "gateway.config.workers": 2, "gateway.existingSecret": "own" }, /your gateway\.toml/],
    [{ "nats.podLabels": { "app.kubernetes.io/name": "a" } }, /nats\.podLabels/],
  ]) assert.match(await warning(values), text);
  assert.equal(await warning({ "gateway.config": { workers: 2, trusted_proxies: "none", limits: { messages_per_s: 5 } } }), undefined);
});

withHelm("load balancers wait until a stopping gateway has ended", async () => {
  for (const [drain, seconds] of [[{}, 40], [{ delaySeconds: 60, perSecond: 100 }, 175], [{ windowSeconds: 3600 }, 3600]]) {
    const using = (preset) => objects({ values: { "gateway.drain": drain, "gateway.ingress": { enabled: true, preset } } });
    const { annotations } = find(await using("alb"), "Ingress", "gateway").metadata;
    assert.equal(annotations["alb.ingress.kubernetes.io/target-group-attributes"], `deregistration_delay.timeout_seconds=${seconds}`);
    assert.equal(find(await using("gce"), "BackendConfig", "gateway").spec.connectionDraining.drainingTimeoutSec, seconds);
  }
});

withHelm("a storage class of - means none", async () => {
  const named = async (name) => find(await objects({ values: { "node.persistence.storageClass": name } }), "StatefulSet", "node").spec.volumeClaimTemplates[0].spec.storageClassName;
  assert.deepEqual(await Promise.all(["", "-", "fast"].map(named)), [undefined, "", "fast"]);
});

withHelm("the Service of the dashboard leads to proxies, unless the image has none", async () => {
  for (const [values, component] of [[{}, "dashboard"], [{ "image.tag": "0.20.0" }, "dashboard"], [{ "image.tag": "0.2.0" }, "node"], [{ "dashboard.replicas": 0 }, "node"]]) {
    const all = await objects({ values });
    const { selector, publishNotReadyAddresses } = find(all, "Service", "dashboard").spec;
    const found = [selector["app.kubernetes.io/component"], publishNotReadyAddresses, !find(all, "Deployment", "dashboard")];
    assert.deepEqual(found, [component, component === "node", component === "node"]);
  }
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
  const expected = [/app app-id/, /the tokens \(/, /passwords of NATS/, /certificates of the nodes/, /metrics-server is/, /prometheus-adapter is/, /podMonitor=true/, /4240Mi/, /extraScopes=\{content:read\}/];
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

withHelm("each Job has a deadline beyond its own wait", async () => {
  const jobs = (await objects({ values: { ...SCALED, "hooks.finishUpgrade": true } })).filter(({ kind }) => kind === "Job");
  assert.equal(jobs.length, 7);
  for (const job of jobs) {
    const wait = Number(containerOf(job).args.join(" ").match(/--wait-s=(\d+)/)?.[1] ?? 0);
    assert.equal(job.spec.activeDeadlineSeconds, wait + 600, job.metadata.name);
  }
});

withHelm("every TCP port declares its protocol to a service mesh", async () => {
  const OPAQUE = "config.linkerd.io/opaque-ports";
  const all = await objects();
  const ports = all.filter(({ kind }) => kind === "Service").flatMap(({ spec }) => spec.ports).filter(({ protocol }) => protocol !== "UDP");
  assert.deepEqual(Object.fromEntries(ports.map(({ port, appProtocol }) => [port, appProtocol])), { 80: "http", 4222: "tcp", 6222: "tcp", 9611: "http" });
  assert.ok(ports.every(({ appProtocol }) => appProtocol));
  const ofPods = (rendered) => find(rendered, "StatefulSet", "nats").spec.template.metadata.annotations[OPAQUE];
  assert.deepEqual([find(all, "Service", "nats").metadata.annotations[OPAQUE], ofPods(all)], ["4222,6222", "4222,6222"]);
  assert.equal(ofPods(await objects({ values: { "nats.podAnnotations": { [OPAQUE]: "1-9999" } } })), "1-9999");
});

withHelm("alerts have links only to the addresses of the values", async () => {
  const links = async (values) => {
    const { groups } = find(await objects({ values: { "metrics.prometheusRule": true, ...values } }), "PrometheusRule", "rules").spec;
    const alerts = groups.flatMap(({ rules }) => rules).filter(({ alert }) => alert);
    return alerts.map(({ annotations }) => Object.values(annotations).filter((text) => /^https?:/.test(text)));
  };
  assert.deepEqual((await links({})).flat(), []);
  const all = await links({ "metrics.runbookUrl": "https://wiki.example.com/alerts", "metrics.grafanaUrl": "https://example.com/grafana/" });
  assert.deepEqual(all[0], ["https://example.com/grafana/d/dunlin-overview", "https://wiki.example.com/alerts#dunlindown"]);
  assert.ok(all.every(({ length }) => length === 2));
});

withHelm("connections are held against the network policies", async () => {
  const all = await objects({ values: { "networkPolicy.egress": true } });
  const policies = all.filter(({ kind }) => kind === "NetworkPolicy");
  const pod = (kind, name) => find(all, kind, name).spec.template;
  const [gateway, node, nats, hook] = [pod("Deployment", "gateway"), pod("StatefulSet", "node"), pod("StatefulSet", "nats"), pod("Job", "node-check")];
  const stranger = { metadata: { labels: { app: "shop" } }, spec: { containers: [] } };
  for (const [from, to, protocol, port, expected] of [
    [gateway, nats, "TCP", 4222, []],
    [node, node, "UDP", 7601, []],
    [hook, node, "TCP", 9611, []],
    [stranger, gateway, "TCP", 6001, []],
    [undefined, gateway, "TCP", 6001, []],
    [gateway, undefined, "UDP", 53, []],
    [stranger, nats, "TCP", 4222, ["Ingress"]],
    [gateway, nats, "TCP", 6222, ["Ingress"]],
    [gateway, node, "UDP", 7601, ["Ingress"]],
    [undefined, node, "TCP", 9611, ["Ingress"]],
    [gateway, stranger, "TCP", 80, ["Egress"]],
  ]) {
    assert.deepEqual(refusals(policies, { from, to, protocol, port }), expected, `${JSON.stringify(from?.metadata.labels)} to ${port}`);
  }
});
