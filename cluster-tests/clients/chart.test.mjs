// Tests the Helm chart without a cluster: what it renders is valid, and real processes start with it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { existsSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { test } from "node:test";
import Ajv from "ajv/dist/2020.js";
import { parseDocument } from "yaml";
import { Machine, chart, copy, decoded, find, objects, parse, read, render, run, secret, temporary, tools, withoutHelm } from "./chart.mjs";
import { eventually } from "./wait.mjs";

const { DUNLIN: dunlin, NATS_SERVER: nats } = process.env;
const withHelm = (title, body) => test(title, { skip: withoutHelm }, body);
const examples = readdirSync(join(chart, "ci")).filter((name) => name.endsWith(".yaml"));
/** The value files of an example. */
const filesOf = (name) => [...(name === "ha.yaml" ? ["values-ha.yaml"] : []), `ci/${name}`];

/** All documented values: path, sentence and default. */
function documented(map = parseDocument(read("values.yaml")).contents, above = []) {
  return map.items.flatMap(({ key, value }, number) => {
    const path = [...above, key.value];
    const comment = key.commentBefore ?? (number === 0 ? map.commentBefore : undefined);
    if (comment) return [{ path, sentence: comment.trim().replaceAll(/\s*\n\s*/g, " "), value: value.toJSON() }];
    assert.ok(value.items, `${path.join(".")} has no comment`);
    return documented(value, path);
  });
}

test("the README lists all values", () => {
  const rows = documented().map(({ path, sentence, value }) => {
    const text = JSON.stringify(value);
    return `| \`${path.join(".")}\` | ${text.length > 60 ? "see `values.yaml`" : `\`${text}\``} | ${sentence.replaceAll("|", "\\|")} |`;
  });
  const [before] = read("README.md").split("| value |");
  const page = `${before}| value | default | meaning |\n|---|---|---|\n${rows.join("\n")}\n`;
  if (process.env.UPDATE_REFERENCE) writeFileSync(join(chart, "README.md"), page);
  assert.equal(read("README.md"), page, "run `make fix`");
});

/** Kinds that are not part of Kubernetes, and for which there is no schema here. */
const OTHERS = ["BackendConfig", "Certificate", "HTTPRoute", "Issuer", "PodMonitor", "PrometheusRule", "ScaledObject", "TriggerAuthentication"];

for (const version of ["1.30", "1.37"]) {
  const file = join(tools, `kubernetes-schemas/${version}.json`);
  const skip = withoutHelm || (!existsSync(file) && `${file} is missing; run scripts/prerequisites`);
  test(`all examples are valid in Kubernetes ${version}`, { skip }, async () => {
    const schemas = JSON.parse(readFileSync(file, "utf8"));
    const ajv = new Ajv({ strict: false, validateFormats: false }).addSchema(schemas);
    const kinds = new Map(Object.entries(schemas.$defs).flatMap(([name, schema]) =>
      (schema["x-kubernetes-group-version-kind"] ?? []).map(({ group, version, kind }) => [`${group ? `${group}/` : ""}${version} ${kind}`, name])));
    const problems = ({ apiVersion, kind, ...rest }) => {
      const name = kinds.get(`${apiVersion} ${kind}`);
      if (!name) return OTHERS.includes(kind) ? [] : [`${apiVersion} ${kind} is unknown`];
      const valid = ajv.getSchema(`${schemas.$id}#/$defs/${name}`);
      return valid({ apiVersion, kind, ...rest }) ? [] : valid.errors.map(({ instancePath, message }) => `${kind} ${instancePath} ${message}`);
    };
    for (const name of examples) {
      const all = await objects({ files: filesOf(name), more: ["--kube-version", version] });
      assert.ok(all.length > 5, name);
      assert.deepEqual(all.flatMap(problems), [], name);
      const names = all.map(({ kind, metadata }) => `${kind} ${metadata.name}`);
      assert.equal(new Set(names).size, names.length, `${name}: each object has a name of its own`);
    }
    const misspelt = { apiVersion: "v1", kind: "Service", metadata: {}, spec: { port: [] } };
    assert.equal(problems(misspelt).length, 1, "a misspelt field is found");
  });
}

withHelm("the linter has no complaints", async () => {
  for (const name of examples) await run("lint", "--strict", chart, ...filesOf(name).flatMap((file) => ["--values", join(chart, file)]));
});

withHelm("the values in the manual are accepted", async () => {
  const page = readFileSync(join(chart, "../../docs/operating/kubernetes.md"), "utf8");
  const blocks = [...page.matchAll(/^```yaml\n(.*?)^```$/gms)].map(([, text]) => parse(text)[0]).map((block) => block.spec?.values ?? block);
  assert.equal(blocks.length, 8);
  for (const values of blocks) await render({ values });
  const withKeda = blocks.find(({ gateway }) => gateway?.autoscaling?.connections === "keda");
  const values = { ...blocks.find(({ admin }) => admin?.existingSecret), ...withKeda };
  assert.equal(find(await objects({ values }), "Deployment", "gateway").spec.replicas, undefined);
  assert.equal(await render({ values }), await render({ values }), "the values for Argo CD generate nothing");
});

withHelm("manifests have the warnings that Argo CD would hide with the notes", async () => {
  const warnings = async (values) => find(await objects({ values }), "Deployment", "gateway").metadata.annotations;
  const naive = await warnings({ "gateway.autoscaling.enabled": true });
  assert.match(naive["dunlin/warning-autoscaling"], /CPU only/);
  assert.match(naive["dunlin/warning-secrets"], /tokens.*NATS.*certificates/);
  assert.match((await warnings({ "gateway.autoscaling.connections": "keda" }))["dunlin/warning-autoscaling"], /no effect/);
});

withHelm("a named Secret replaces the generated certificates of the nodes", async () => {
  assert.match(await render(), /-node-certificates/);
  assert.doesNotMatch(await render({ values: { "node.certificates.existingSecret": "mine" } }), /-node-certificates|certificates of the nodes/);
});

withHelm("for Mastodon, nodes and gateways get its variables, and only its streams are public", async () => {
  const all = await objects({ files: ["ci/mastodon.yaml"] });
  for (const { spec } of [find(all, "Deployment", "gateway"), find(all, "StatefulSet", "node")]) {
    const [{ args, envFrom }] = spec.template.spec.containers;
    assert.deepEqual([args.at(-1), envFrom], ["--mastodon", [{ secretRef: { name: "mastodon-env" } }]]);
    // A Service named redis would set REDIS_PORT to a URL.
    assert.equal(spec.template.spec.enableServiceLinks, false);
  }
  assert.deepEqual(find(all, "Ingress", "gateway").spec.rules[0].http.paths.map(({ path }) => path), ["/api/v1/streaming"]);
});

withHelm("every port has a rule in a NetworkPolicy", async () => {
  const all = await objects({ files: ["ci/default.yaml"], values: { "nats.replicas": 3 } });
  for (const name of ["gateway", "dashboard", "node", "nats"]) {
    const pods = (find(all, "Deployment", name) ?? find(all, "StatefulSet", name)).spec.template;
    const policy = find(all, "NetworkPolicy", name);
    assert.deepEqual(policy.spec.podSelector.matchLabels, pods.metadata.labels);
    const open = policy.spec.ingress.flatMap(({ ports }) => ports.map(({ port }) => port));
    assert.deepEqual(open.sort(), pods.spec.containers[0].ports.map(({ name }) => name).sort());
  }
});

withHelm("nothing changes that Kubernetes cannot change in an installed release", async () => {
  const all = await objects({ files: ["ci/default.yaml"] });
  const fixed = all.filter(({ kind }) => ["Deployment", "StatefulSet"].includes(kind)).map(({ kind, metadata, spec }) => {
    const { selector, serviceName, podManagementPolicy, volumeClaimTemplates } = spec;
    return { kind, name: metadata.name, selector, serviceName, podManagementPolicy, volumeClaimTemplates };
  });
  assert.deepEqual(JSON.parse(JSON.stringify(fixed)), JSON.parse(read("ci/immutable.json")));
});

withHelm("scaling and upgrading the chart restarts no node", async (t) => {
  const folder = copy(t, "Chart.yaml", (text) => text.replace(/^version: .*/m, "version: 9.9.9"));
  const template = async (options) => find(await objects(options), "StatefulSet", "node").spec.template;
  const now = await template();
  assert.deepEqual(await template({ values: { "node.replicas": 5 } }), now);
  assert.deepEqual(await template({ from: folder }), now);
});

withHelm("nodes leave two at a time, and three stay", async (t) => {
  /** The chart for a release that has this many nodes; `helm template` cannot ask a cluster. */
  const having = (nodes) => copy(t, "templates/_validate.tpl", (text) => text.replace(/^{{- \$set := lookup.*\n.*$/m, `${nodes}`));
  const scaled = async (from, replicas) => objects({ from, values: { "node.replicas": replicas } });
  const [three, five, seven] = [3, 5, 7].map(having);
  await scaled(five, 3);
  await scaled(three, 5);
  await assert.rejects(scaled(three, 1), /needs at least 3/);
  await assert.rejects(scaled(five, 1), /needs at least 3/);
  await assert.rejects(scaled(seven, 3), /set 5 first/);
  await assert.rejects(scaled(three, 2), /the loss of either stops the cluster/);
});

withHelm("gateways have the time to disconnect all their clients", async () => {
  const pods = async (values) => find(await objects({ values }), "Deployment", "gateway").spec.template.spec;
  const { terminationGracePeriodSeconds: few } = await pods({});
  assert.ok(few > 15 + 10, `${few}`);
  const { terminationGracePeriodSeconds: many } = await pods({ "gateway.connectionsMax": 100_000, "gateway.drain.perSecond": 500 });
  assert.ok(many > 15 + 200, `${many}`);
});

withHelm("the drain limit of nodes leaves time for the checkpoint", async () => {
  const times = async (values) => {
    const pod = find(await objects({ values }), "StatefulSet", "node").spec.template.spec;
    return [pod.containers[0].env.find(({ name }) => name === "DUNLIN_DRAIN_TIMEOUT_S").value, pod.terminationGracePeriodSeconds];
  };
  assert.deepEqual(await times({}), ["60", 90]);
  assert.deepEqual(await times({ "node.terminationGracePeriodSeconds": 300 }), ["200", 300]);
  assert.deepEqual(await times({ "node.drainTimeoutSeconds": 0 }), ["0", 70]);
  await assert.rejects(times({ "node.drainTimeoutSeconds": 30, "node.terminationGracePeriodSeconds": 30 }), /before it writes its checkpoint/);
});

withHelm("contradictions are refused", async () => {
  const refused = [
    [{ apps: [] }, /at least one app/],
    [{ "nats.urls": ["nats://a:4222"] }, /nats.enabled=false/],
    [{ "nats.enabled": false }, /set nats.urls/],
    [{ "node.replicas": 1, "node.bootstrapExpect": 3 }, /wait for more nodes/],
    [{ "gateway.autoscaling.enabled": true, "gateway.autoscaling.cpu": 0 }, /nothing is left to scale by/],
    [{ "gateway.service.nodePort": 30080 }, /needs the type NodePort/],
    [{ "dashboard.ingress.enabled": true }, /name a host/],
    [{ "admin.tokens": [{ name: "admin", scopes: ["cluster:read"] }] }, /the name admin is taken/],
    [{ "admin.existingSecret": "a", "admin.extraScopes": ["content:read"] }, /or set admin.plainTokens/],
    [{ "gateway.config.apps_database": { secretKeyRef: { name: "a" } } }, /needs a name and a key/],
    [{ "gateway.replica": 3 }, /replica/],
  ];
  for (const [values, message] of refused) await assert.rejects(render({ values }), message);
});

withHelm("the chart packages the files for monitoring", async (t) => {
  const folder = temporary(t);
  await run("package", chart, "--destination", folder);
  const [archive] = readdirSync(folder);
  const all = await objects({ from: join(folder, archive), files: ["values-ha.yaml"] });
  const generated = (file) => read(`../monitoring/generated/${file}`);
  const stale = "run `make -C charts/monitoring generate`";
  const [rules] = parse(generated("rules.yaml"));
  assert.deepEqual(find(all, "PrometheusRule", "rules").spec, rules, stale);
  const dashboards = readdirSync(join(chart, "../monitoring/generated/dashboards")).filter((name) => name.endsWith(".json"));
  assert.notEqual(dashboards.length, 0);
  for (const name of dashboards) {
    const { data } = find(all, "ConfigMap", `dashboard-${name.replace(/^dunlin-|\.json$/g, "")}`);
    assert.equal(data[name], generated(`dashboards/${name}`), stale);
  }
  const links = readdirSync(chart, { recursive: true, withFileTypes: true }).filter((entry) => entry.isSymbolicLink());
  assert.deepEqual(links, [], "Flux leaves out symbolic links");
});

/** With these values, the chart renders the same text each time. */
const FIXED = {
  apps: [{ id: "a", key: "b", secret: "c" }],
  "admin.existingSecret": "a",
  "nats.existingSecret": "a",
  "node.certificates": { source: "existingSecret", existingSecret: "a" },
};
/** What must be set before some values have an effect. The longest match applies. */
const CONDITIONS = {
  "gateway.autoscaling.enabled": {},
  "gateway.httpRoute.enabled": { "gateway.httpRoute.parentRefs": [{ name: "a" }] },
  "gateway.ingress.enabled": {},
  "gateway.ingress": { "gateway.ingress.enabled": true },
  "gateway.httpRoute": { "gateway.httpRoute.enabled": true, "gateway.httpRoute.parentRefs": [{ name: "a" }] },
  "gateway.autoscaling": { "gateway.autoscaling.enabled": true },
  "gateway.autoscaling.fill": { "gateway.autoscaling.enabled": true, "gateway.autoscaling.connections": "adapter" },
  "gateway.autoscaling.prometheus": { "gateway.autoscaling": { enabled: true, connections: "keda", prometheus: "http://a" } },
  "nats.urls": { "nats.enabled": false, "nats.urls": ["nats://a:4222"] },
  "nats.credentialsFiles": { "nats.enabled": false, "nats.urls": ["nats://a:4222"] },
  "nats.passwordsEncoded": { "nats.enabled": false, "nats.urls": ["nats://a:4222"], "nats.existingSecret": "mine" },
  "gateway.service": { "gateway.service.type": "LoadBalancer" },
  "admin.extraScopes": { "admin.plainTokens": true },
  "admin.tokens": { "admin.plainTokens": true },
  "dashboard.ingress.enabled": { "dashboard.ingress.hosts": ["a"] },
  "dashboard.ingress": { "dashboard.ingress": { enabled: true, hosts: ["a"] } },
  "dashboard.httpRoute.enabled": { "dashboard.httpRoute": { parentRefs: [{ name: "a" }], hostnames: ["a"] } },
  "dashboard.httpRoute": { "dashboard.httpRoute": { enabled: true, parentRefs: [{ name: "a" }], hostnames: ["a"] } },
  "hooks.keepReplicas": { "gateway.autoscaling.enabled": true },
  "gateway.centrifugePaths": { "gateway.ingress.enabled": true, "gateway.ingress.path": "/app" },
  "networkPolicy.gatewayEgress": { "networkPolicy.egress": true },
  "metrics.interval": { "metrics.podMonitor": true },
  "metrics.labels": { "metrics.podMonitor": true },
  "metrics.runbookUrl": { "metrics.prometheusRule": true },
  "metrics.grafanaUrl": { "metrics.prometheusRule": true },
  "metrics.dashboardLabels": { "metrics.dashboards": true },
};
/** Other values than the default, where no general rule finds one. */
const CHANGED = {
  "image.digest": `sha256:${"0".repeat(64)}`,
  "image.pullPolicy": "Always",
  logFormat: "text",
  apps: [{ id: "x", key: "y", secret: "z" }],
  namespaces: [{ match: "x" }],
  "gateway.service.type": "NodePort",
  "gateway.service.externalTrafficPolicy": "Local",
  "gateway.ingress.preset": "alb",
  "gateway.autoscaling.connections": "adapter",
  "gateway.autoscaling.fill": 0.5,
  "node.bootstrapExpect": 1,
  "node.replicas": 5,
  "nats.replicas": 3,
  "dashboard.replicas": 3,
  "node.terminationGracePeriodSeconds": 120,
  "node.drainTimeoutSeconds": 30,
  "node.certificates.source": "certManager",
  "node.spread": "hard",
  "nats.image.pullPolicy": "Always",
  "nats.urls": ["nats://b:4222"],
  "nats.users": { gateway: "x", node: "y" },
  "metrics.interval": "1m",
  "metrics.runbookUrl": "https://example.com",
  "metrics.grafanaUrl": "https://example.com",
  openshift: true,
  "gateway.rebalance": "all",
  "gateway.http2": false,
  "gateway.service.nodePort": 30080,
  "gateway.ingress.path": "/app",
  "gateway.centrifugePaths": ["/api"],
  "gateway.ingress.pathType": "Exact",
  "node.updateStrategy": "OnDelete",
  "nats.image.digest": `sha256:${"0".repeat(64)}`,
  "admin.extraScopes": ["content:read"],
  "admin.tokens": [{ name: "x", scopes: ["cluster:read"] }],
};

function other(path, value) {
  if (path in CHANGED) return CHANGED[path];
  if (typeof value === "boolean") return !value;
  if (typeof value === "number") return value + 1;
  if (typeof value === "string") return "x";
  if (Array.isArray(value)) return /pullSecrets|hosts|hostnames|Ranges/.test(path) ? ["x"] : [{ name: "x" }];
  return { ...value, x: "y" };
}

withHelm("each value has an effect", async () => {
  const untouched = new Map();
  const rendered = (values) => {
    const key = JSON.stringify(values);
    if (!untouched.has(key)) untouched.set(key, render({ values }));
    return untouched.get(key);
  };
  // NATS cannot be left out without the address of another one, and `storedApps` only lifts a refusal.
  const work = documented().filter(({ path }) => !["nats.enabled", "storedApps"].includes(path.join(".")));
  const without = [];
  const worker = async () => {
    for (let next; (next = work.pop()); ) {
      const path = next.path.join(".");
      const condition = Object.keys(CONDITIONS).filter((name) => path.startsWith(name)).sort((a, b) => b.length - a.length)[0];
      const values = { ...FIXED, ...CONDITIONS[condition] };
      const after = await render({ values: { ...values, [path]: other(path, next.value) } });
      if (after === (await rendered(values))) without.push(path);
    }
  };
  await Promise.all([worker(), worker(), worker()]);
  assert.deepEqual(without, []);
});

const withoutServers = withoutHelm || (!(dunlin && nats) && "DUNLIN and NATS_SERVER are not set");

test("Dunlin accepts the configuration of all examples", { skip: withoutServers }, async (t) => {
  const files = { "tls.crt": "", "tls.key": "", "ca.crt": "" };
  const own = [
    secret("my-gateway", { "gateway.toml": 'apps = [{ id = "a", key = "b", secret = "c" }]' }),
    secret("my-nats", { "gateway.creds": "", "node.creds": "" }),
    secret("my-tokens", { "admin-tokens": "" }),
    secret("my-plain-tokens", { "admin-token": "a", "metrics-token": "b", "alice-token": "c" }),
    secret("my-passwords", { "gateway-password": "a", "node-password": "b" }),
    secret("my-apps", { shop: "a", header: "b" }),
    ...["my-tls", "my-nodes", "my-nats-ca", "test-dunlin-node-certificates"].map((name) => secret(name, files)),
  ];
  for (const name of examples) {
    const all = await objects({ files: filesOf(name) });
    const machine = new Machine([...all, ...own]);
    t.after(() => machine.stop());
    for (const [kind, role] of [["Deployment", "gateway"], ["StatefulSet", "node"]]) {
      const { words, variables } = await machine.container(find(all, kind, role).spec.template, `${role}-0`);
      const { stdout, stderr } = await promisify(execFile)(dunlin, ["config", ...words], { env: variables });
      assert.equal(stderr, "", `${name}: no warnings`);
      if (role === "node") assert.match(stdout, new RegExp(`metrics_sum_shards = ${name === "ha.yaml"}`), name);
      if (name === "ingress.yaml") assert.match(stdout, /"cursor-\*/);
      if (name === "ingress.yaml" && role === "gateway") assert.match(stdout, /messages_per_s = 50\b[^]*https:\/\/shop\.example\.com/);
    }
  }
});

test("each app gets its webhooks, with their headers", { skip: withoutServers }, async (t) => {
  const webhook = (name) => ({ name, url: `http://127.0.0.1:9/${name}?a&b`, headers: { "X-Shop.Name": name } });
  const apps = ["one", "two"].map((id) => ({ id, key: id, webhooks: [webhook(`${id}-a`), webhook(`${id}-b`)] }));
  const all = await objects({ values: { apps } });
  const machine = new Machine(all);
  t.after(() => machine.stop());
  const { words, variables } = await machine.container(find(all, "Deployment", "gateway").spec.template, "gateway-0");
  const { stdout } = await promisify(execFile)(dunlin, ["config", ...words], { env: variables });
  const found = stdout.match(/(?<=^id = ")\w+|(?<=\bname = ")(one|two)-\w/gm);
  assert.deepEqual(found, ["one", "one-a", "one-b", "two", "two-a", "two-b"]);
  assert.equal(stdout.match(/X-Shop\.Name/g).length, 4);
});

withHelm("Centrifuge clients reach the gateways, and gateways their key sets and proxies", async () => {
  const files = ["ci/centrifuge.yaml"];
  const paths = (all) => find(all, "Ingress", "gateway").spec.rules[0].http.paths.map(({ path }) => path);
  const all = await objects({ files });
  assert.deepEqual(paths(all), ["/app", "/connection", "/emulation"]);
  const routes = find(all, "HTTPRoute", "gateway").spec.rules.map(({ matches, timeouts }) => `${matches[0].path.value} ${timeouts.request}`);
  assert.deepEqual(routes, ["/app 0s", "/apps 30s", "/connection 0s", "/emulation 30s"]);
  assert.deepEqual(find(all, "NetworkPolicy", "gateway").spec.egress.map(({ ports }) => ports.map(({ port }) => port)), [[8080], [443, 9]]);
  const other = await objects({ files, values: { "gateway.centrifugePaths": ["/api"], "networkPolicy.egress": false } });
  assert.deepEqual(paths(other), ["/app", "/api"]);
  assert.deepEqual(find(other, "NetworkPolicy", "gateway").spec.policyTypes, ["Ingress"]);
});

withHelm("a plain app can turn Centrifuge off or ask for its bare paths, and nodes pass on client_history", async () => {
  const ingress = { "gateway.ingress.enabled": true, "gateway.ingress.path": "/app", "networkPolicy.enabled": true, "networkPolicy.egress": true };
  for (const [settings, expected] of [[{ centrifuge: false }, 1], [{ centrifuge: true }, 1], [{ bare_paths: true }, 3]]) {
    const all = await objects({ values: { ...ingress, apps: [{ id: "a", key: "b", ...settings }] } });
    assert.equal(find(all, "Ingress", "gateway").spec.rules[0].http.paths.length, expected);
  }
  const all = await objects({ values: { "gateway.existingSecret": "own", namespaces: [{ match: "a", client_history: "none" }] } });
  assert.match(JSON.stringify(find(all, "StatefulSet", "node")), /client_history/);
});

withHelm("invalid settings of issuers, Centrifuge and client_history are refused", async () => {
  const app = (settings) => ({ apps: [{ id: "a", key: "b", ...settings }] });
  for (const [values, named] of [
    [app({ issuers: [{ issuer: "a", jwksUrl: "b" }] }), /jwksUrl/],
    [app({ centrifuge: { api_key: 1234 } }), /api_key/],
    [app({ centrifuge: { proxies: { backend: { endpoint: "a" } } } }), /url/],
    [{ namespaces: [{ match: "a", client_history: false }] }, /client_history/],
  ]) await assert.rejects(render({ values }), { stderr: named });
});

test("the keys of issuers and of Centrifuge reach only the gateways, in Secrets", { skip: withoutServers }, async (t) => {
  const pem = generateKeyPairSync("ed25519").publicKey.export({ type: "spki", format: "pem" });
  const reference = { secretKeyRef: { name: "own", key: "pem" } };
  const centrifuge = {
    api_key: "hunter2-api",
    tokens: { secret: "hunter2-tokens", public_keys: [reference, pem] },
    proxies: { backend: { url: "http://127.0.0.1:9/hunter2", static_headers: { Authorization: "hunter2" } } },
  };
  const apps = [{ id: "a", key: "b", centrifuge, issuers: [{ issuer: "provider", secret: "hunter2-issuer" }] }];
  const all = await objects({ files: ["ci/centrifuge.yaml"], values: { apps } });
  assert.doesNotMatch(JSON.stringify(all.filter(({ kind }) => kind !== "Secret")), /hunter2|client_history/);
  const machine = new Machine([...all, secret("own", { pem })]);
  t.after(() => machine.stop());
  const { words, variables } = await machine.container(find(all, "Deployment", "gateway").spec.template, "gateway-0");
  const { stdout } = await promisify(execFile)(dunlin, ["config", ...words], { env: variables });
  assert.equal(stdout.match(/BEGIN PUBLIC KEY/g).length, 2);
  for (const line of ['client_history = "none"', 'issuer = "provider"', 'api_key = "***"']) assert.ok(stdout.includes(line), line);
  assert.doesNotMatch(stdout, /hunter2/);
});

test("a cluster starts from what the chart renders, and keeps its promises", { skip: withoutServers, timeout: 150_000 }, async (t) => {
  const apps = [{ id: "shop", key: "shop-key", secret: { secretKeyRef: { name: "own", key: "shop" } } }];
  const all = await objects({ values: { "nats.replicas": 2, "nats.existingSecret": "own", apps } });
  const own = { "gateway-password": 'a/b+c==@,"\\ #%41', "node-password": "8e41aa07bc", "route-password": "123456", shop: 'a:b,"c"\\' };
  const machine = new Machine([...all, secret("own", own)]);
  t.after(() => machine.stop());
  const pods = { gateway: 2, node: 3, nats: 2 };
  const started = [];
  for (const [name, count] of Object.entries(pods).reverse()) {
    const set = find(all, name === "gateway" ? "Deployment" : "StatefulSet", name);
    assert.equal(set.spec.replicas, count);
    for (let number = 0; number < count; number += 1) {
      const pod = `test-dunlin-${name}-${number}`;
      const { child, log } = await machine.start(name === "nats" ? nats : dunlin, set.spec.template, pod);
      started.push({ pod, child, log, probe: set.spec.template.spec.containers[0].readinessProbe.httpGet });
    }
  }
  const ports = { gateway: 9601, node: 9611 };
  for (const { pod, child, log, probe } of started.filter(({ probe }) => probe)) {
    const address = await machine.address(pod, ports[pod.includes("gateway") ? "gateway" : "node"]);
    let reason;
    const isReady = async () => {
      assert.equal(child.exitCode, null, `${pod} has ended: ${log()}`);
      const answer = await fetch(`http://${address}${probe.path}`).catch(() => {});
      reason = await answer?.text();
      return answer?.status === 200;
    };
    await eventually(() => `${pod} to be ready: ${reason} ${log()}`, isReady, { ms: 90_000 });
  }
  const metrics = `http://${await machine.address("test-dunlin-node-0", 9611)}/metrics`;
  const token = decoded(find(all, "Secret", "tokens"), "metrics-token");
  assert.equal((await fetch(metrics)).status, 401);
  assert.equal((await fetch(metrics, { headers: { authorization: `Bearer ${token}` } })).status, 200);

  const node = await machine.address("test-dunlin-node-0", 9611);
  for (const name of ["check", "remove"]) {
    const { template } = find(all, "Job", `node-${name}`).spec;
    const [container] = template.spec.containers;
    container.args = container.args.filter((word) => !word.startsWith("--wait-s")).map((word) => word.replace(/^--admin=.*/, `--admin=${node}`));
    // The ports of this machine follow no pattern for `--pod-admin`, so only the flags are checked.
    if (name === "check") container.args.push("--help");
    const hook = await machine.start(dunlin, template, name);
    assert.deepEqual(await once(hook.child, "exit"), [0, null], hook.log());
  }

  const check = find(all, "Pod", "verify");
  const { words, variables } = await machine.container({ spec: check.spec }, "verify");
  const urls = await Promise.all([0, 1].map((number) => machine.address(`test-dunlin-gateway-${number}`, 6001)));
  words[words.indexOf("--url") + 1] = urls.map((address) => `http://${address}`).join(",");
  words[words.indexOf("--duration") + 1] = "2s";
  const verify = await machine.start(dunlin, { spec: { containers: [{ args: words, env: Object.entries(variables).map(([name, value]) => ({ name, value })) }] } }, "verify");
  const [code] = await once(verify.child, "exit");
  assert.equal(code, 0, verify.log());
});
