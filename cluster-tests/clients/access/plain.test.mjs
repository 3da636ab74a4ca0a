// An app of ID:KEY:SECRET in one process: its token, its tools, and what it says about paths that are off.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Centrifuge } from "centrifuge";
import WebSocket from "ws";
import { checkDescription, description, faults } from "../openapi.mjs";
import { now, run, test } from "../tokens/support.mjs";
import { Place, SHOP, api, argument, connect, patiently, table, token } from "./servers.mjs";
import { CentrifugeWire, PusherWire, Wire, http, jwt } from "./wire.mjs";

const DEV = { id: "app-id", key: "app-key", secret: "app-secret" };
const OTHER = { id: "other", key: "other-key", secret: "the secret of the other" };
const MIGRATED = '[apps.centrifuge]\napi_key = "api-key"\n';
const ALL = { sub: "42", subscribe: ["*"], client_events: ["*"] };
const server = (t, config, ...flags) => new Place(t).single("server", { config, flags });
const shop = (t, ...flags) => server(t, "", "--app", argument(SHOP), ...flags);
const post = ({ at }, path, key) => http(path, { at, body: '{"channel":"news","data":1}', headers: key && { "x-api-key": key } });
const unsubscribed = async (wire) => (await wire.next("the unsubscribe", ({ push }) => push?.unsubscribe)).push.unsubscribe.code;
const closed = async (wire) => (await wire.next("the end", () => false), wire.code);

test("`dunlin dev` names each rule of production once, with its remedy", async (t) => {
  const dev = await new Place(t).single("dev");
  const said = () => dev.log.split("\n").filter((line) => line.includes("dunlin dev allows"));
  const member = await connect(t, dev, ALL, { app: DEV });
  for (const channel of ["news", "presence-room.7", "chat:room"]) assert.ok(await member.ask({ subscribe: { channel } }));
  await api(dev, "publish", { channel: "chat:room", data: 1 }, DEV);
  for (const round of [1, 2]) {
    assert.ok(await member.ask({ publish: { channel: "presence-room.7", data: round } }));
    assert.ok(await member.ask({ publish: { channel: "news", data: round } }));
    assert.ok(await (await connect(t, dev, null, { app: DEV })).ask({ subscribe: { channel: `chat:${round}` } }));
    assert.equal((await post(dev, "/api/publish", DEV.secret)).status, 200);
    const old = await CentrifugeWire.open(DEV, "websocket", { token: jwt("token-secret", { sub: "42" }) }, dev.at);
    assert.ok(old.connected);
    old.close();
  }
  const remedies = [/--client-events/, /publish to news.*private/, /chat:1.*token/, /\/apps\/ID\/api/, /dunlin token app/];
  await patiently(() => `all remedies: ${dev.log}`, () => remedies.every((remedy) => said().some((line) => remedy.test(line))));
  await sleep(1000);
  assert.equal(said().length, remedies.length, dev.log);
});

test("a path that is off names its setting, and status does if requests keep coming", async (t) => {
  const own = await server(t, table(SHOP) + table(OTHER, "centrifuge = false"));
  const attempts = [
    ["/api/publish", SHOP.secret, /\/apps\/ID\/api.*bare_paths/],
    [`/app/${SHOP.key}/api/publish`, SHOP.secret, /\/apps\/ID\/api/],
    [`/apps/${OTHER.id}/api/publish`, OTHER.secret, /centrifuge = false/],
  ];
  const page = new Wire(own.at).websocket("/connection/websocket");
  assert.equal(await closed(page), 4005);
  assert.match(page.text, /\/app\/KEY\/connection\/websocket.*bare_paths/);
  assert.equal((await post(own, `/apps/${SHOP.id}/api/publish?api_key=${encodeURIComponent(SHOP.secret)}`)).status, 401, "logs have the query");
  const isNamed = async (isFirst) => {
    for (const [path, key, remedy] of attempts) {
      const { status, text } = await post(own, path, key);
      assert.deepEqual([status, remedy.test(text)], [404, true], text);
    }
    const lines = (await own.condition("path_not_served")) ?? "";
    assert.ok(!isFirst || !lines, "one request raises nothing");
    await sleep(1000);
    return attempts.every(([, , remedy]) => remedy.test(lines));
  };
  await isNamed(true);
  await patiently("the condition", isNamed, 45_000);
});

test("a second app from Centrifugo leaves the paths without a key with the first", async (t) => {
  const own = await server(t, table(SHOP, MIGRATED));
  own.configure(table(SHOP, MIGRATED) + table(OTHER, MIGRATED.replace("api-key", "other-api-key")));
  assert.match(await patiently("the condition", () => own.condition("bare_paths_contested")), /shop.*next start/);
  assert.equal((await post(own, "/api/publish", "api-key")).status, 200);
  own.configure(table(SHOP, `bare_paths = true\n${MIGRATED}`) + table(OTHER, MIGRATED));
  await patiently("its end", async () => !(await own.condition("bare_paths_contested")));
});

test("a stored app keeps those paths also through a restart", async (t) => {
  const own = await shop(t);
  for (const id of ["first", "second"]) {
    const { code, stderr } = await own.command("apps", "add", id, `centrifuge={"api_key":"key of ${id}"}`);
    assert.equal(code, 0, stderr);
    await patiently("the paths", async () => (await post(own, "/api/publish", "key of first")).status === 200);
  }
  await own.restart();
  await patiently("the paths", async () => (await post(own, "/api/publish", "key of first")).status === 200);
});

test("a plain app can have the paths without a key", async (t) => {
  const own = await server(t, table(SHOP, "bare_paths = true"));
  assert.deepEqual([(await post(own, "/api/publish", SHOP.secret)).status, (await post(own, "/api/publish", "another")).status], [200, 401]);
});

test("clients connect again when their app gets other rules, and leave when it turns the protocol off", async (t) => {
  const own = await server(t, table(SHOP) + table(OTHER));
  const [client, bystander] = [await connect(t, own, ALL), await connect(t, own, ALL, { app: OTHER })];
  own.configure(table(SHOP, MIGRATED) + table(OTHER));
  const endOf = (wire) => patiently("the end", async () => (await wire.ask({ history: { channel: "news" } }), wire.code));
  assert.equal(await endOf(client), 3011);
  assert.ok(await bystander.ask({ subscribe: { channel: "private-a" } }));
  own.configure(table(SHOP) + table(OTHER, "centrifuge = false"));
  assert.equal(await endOf(bystander), 3508);
  await patiently("the warning", () => own.log.includes("every client with the key can read"));
});

test("a token ends without grace, unless the client shows a new one", async (t) => {
  const own = await shop(t);
  const [short, channel] = [{ ...ALL, exp: now() + 4 }, "private-a"];
  const [expiring, renewing, narrow] = await Promise.all([short, short, { sub: "42" }].map((claims) => connect(t, own, claims)));
  assert.ok(await narrow.ask({ subscribe: { channel, token: token(short) } }));
  assert.ok(await renewing.ask({ subscribe: { channel } }, { refresh: { token: token(ALL) } }));
  assert.equal(await closed(expiring), 3005);
  assert.equal(await unsubscribed(narrow), 2501);
  await api(own, "publish", { channel, data: "later" });
  await renewing.next("the publication", ({ push }) => push?.pub);
  assert.ok(!narrow.text.includes("later"));
  await renewing.ask({ refresh: { token: token({ sub: "42", subscribe: ["elsewhere"] }) } });
  assert.equal(await unsubscribed(renewing), 2501, "the new token lacks its channel");
});

test("a subscription by the backend gives no right to publish", async (t) => {
  const own = await shop(t, "--client-events");
  const [reader, writer] = [await connect(t, own, { sub: "42" }), await connect(t, own, { sub: "42", client_events: ["private-a"] })];
  await api(own, "subscribe", { user: "42", channel: "private-a" });
  for (const [client, isAllowed] of [[reader, false], [writer, true]]) {
    await client.next("the subscription", ({ push }) => push?.subscribe);
    assert.equal(await client.ask({ publish: { channel: "private-a", data: 1 } }), isAllowed);
  }
});

test("user_authentication_timeout_s and allowed_origins hold", async (t) => {
  const own = await server(t, table(SHOP, 'user_authentication_timeout_s = 1\nallowed_origins = ["https://shop.example"]'));
  const [user, anonymous] = [await connect(t, own, ALL), await connect(t, own)];
  assert.equal(await closed(anonymous), 3502);
  assert.ok(await user.ask({ subscribe: { channel: "news" } }));
  const foreign = await http(`/app/${SHOP.key}/connection/http_stream`, { at: own.at, body: '{"id":1,"connect":{}}', headers: { origin: "https://other.example" } });
  assert.equal(foreign.status, 403);
});

test("the commands of an emulated session reach no disk, and its secret no name", async (t) => {
  const place = new Place(t);
  const own = await place.single("server", { flags: ["--app", argument(SHOP), "--durable"] });
  const client = await connect(t, own, { sub: "42" }, { form: "http_stream" });
  const shown = token(ALL);
  assert.ok(await client.ask({ subscribe: { channel: "private-a", token: shown } }));
  await api(own, "publish", { channel: "private-a", data: "durable data" });
  const stored = () => readdirSync(place.folder, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile()).map((entry) => readFileSync(join(entry.parentPath, entry.name), "latin1")).join();
  const running = stored();
  await own.stop();
  const stopped = stored();
  await own.restart();
  assert.equal(await own.condition("server_crashed"), undefined);
  await own.stop("SIGKILL");
  await own.restart();
  await patiently("the report of the crash", () => own.condition("server_crashed"));
  for (const text of [running, stopped]) assert.deepEqual(["durable data", shown, client.connected.session.slice(1)].map((part) => text.includes(part)), [true, false, false]);
});

test("pub, sub and history take every name", async (t) => {
  const own = await shop(t);
  const target = ["--app", argument(SHOP), "--url", own.at.origin];
  const tool = (words, input) => run([...words, ...target], input);
  for (const channel of ["presence-room.7", "#server-to-user-42", "chat:room", "$a/b c?d=%41&e+f", "dialog#42,43", "x:".padEnd(255, "y")]) {
    const client = await connect(t, own, ALL);
    assert.ok(await client.ask({ subscribe: { channel } }), channel);
    assert.equal((await tool(["pub", channel], "hello\n")).code, 0, channel);
    await client.next("the publication", ({ push }) => push?.pub);
    assert.equal((await tool(["history", channel])).stdout, "hello\n", channel);
    const sub = spawn(process.env.DUNLIN, ["sub", channel, ...target], { env: {} });
    t.after(() => sub.kill("SIGKILL"));
    let printed = "";
    sub.stdout.on("data", (data) => (printed += data));
    await patiently(`a line of ${channel}`, async () => (await tool(["pub", channel], "again\n"), printed.startsWith("again\n")));
    const unsigned = await http(`/app/${SHOP.key}/sse?names=all&channel=${encodeURIComponent(channel)}`, { at: own.at });
    assert.ok(unsigned.status >= 400, "only the secret opens these names there");
  }
});

test("verify and bench need only the credentials of the app", async (t) => {
  const own = await server(t, table(SHOP, "bare_paths = true"));
  const verify = ["verify", "--centrifuge", "2", "--duration", "1s"];
  for (const words of [verify, [...verify, "--prefix", "private-a"], ["bench", "fanout", "--protocol", "centrifugo", "--subscribers", "10", "--seconds", "1", "--no-floor"]]) {
    const { code, stdout, stderr } = await run([...words, "--app", argument(SHOP), "--url", own.at.origin]);
    assert.equal(code, 0, `${words}: ${stdout}${stderr}`);
  }
});

test("the reference has each method of the server API, and its examples get the described answers", async (t) => {
  await checkDescription("centrifuge-openapi.json");
  const own = await server(t, table(SHOP, "revocable_for_s = 700"));
  assert.ok(await (await connect(t, own, { ...ALL, iat: now() })).ask({ subscribe: { channel: "presence-room.7" } }));
  const methods = description("centrifuge-openapi.json").operations.filter(({ tags }) => tags.includes("Server API"));
  const source = readFileSync(new URL("../../../gateway/core/src/protocol/centrifuge/api.rs", import.meta.url), "utf8");
  const served = [...source.matchAll(/^ {8}("\w+"(?: \| "\w+")*) => /gm)].flatMap(([, names]) => names.match(/\w+/g));
  assert.deepEqual(new Set(methods.map(({ id }) => id)), new Set([...served, "broadcast", "batch", "command"]));
  for (const { id, path, requestBody, responses } of methods) {
    for (const [key, status, described] of [[SHOP.secret, 200, responses[200]], ["another", 401, responses.default]]) {
      const body = JSON.stringify({ ...requestBody.content["application/json"].examples.usual.value, ...(id === "block_user" && { expire_at: now() + 60 }) });
      const answer = await http(path.replace("{app_id}", SHOP.id), { at: own.at, body, headers: { "x-api-key": key } });
      const json = JSON.parse(answer.text);
      assert.deepEqual([answer.status, faults(described.content["application/json"].schema, json), json.error?.code], [status, "", undefined], `${id}: ${answer.text}`);
    }
  }
});

test("`dunlin token check` knows the token of all protocols, and those that only `dunlin dev` takes", async () => {
  const own = await run(["token", "check", "--app", argument(SHOP)], token(ALL));
  assert.equal(JSON.parse(own.stdout).accepted_by.length, 3, own.stdout);
  const ofDev = await run(["token", "check"], jwt("token-secret", { sub: "42" }));
  assert.deepEqual([ofDev.code, /only `dunlin dev` accepts/.test(ofDev.stderr)], [0, true], ofDev.stderr);
});

test("`dunlin dev` logs why it refuses a token, in each protocol, and a server does not", async (t) => {
  for (const [role, app, flags] of [["dev", DEV, []], ["server", SHOP, ["--app", argument(SHOP)]]]) {
    const own = await new Place(t).single(role, { flags });
    const [expired, forged, narrow] = [token({ ...ALL, exp: 1 }, app), token(ALL, { ...app, secret: "another" }), token({ sub: "42" }, app)];
    (await CentrifugeWire.open(app, "websocket", { token: expired }, own.at)).close();
    assert.equal((await http(`/app/${app.key}/sse?channel=private-a&token=${forged}`, { at: own.at })).status, 401);
    const page = await PusherWire.open(app, own.at);
    t.after(() => page.close());
    assert.ok(!(await page.ask("pusher:subscribe", { channel: "private-a", auth: narrow })));
    // It is logged by every role, and after the refusals.
    assert.ok(await (await connect(t, own, ALL, { app })).ask({ subscribe: { channel: "private-orders.*" } }));
    await patiently(() => own.log, () => own.log.includes("no wildcard"));
    const reasons = [/has expired/, /signature is wrong/, /claim subscribe/];
    assert.deepEqual(reasons.map((reason) => reason.test(own.log)), reasons.map(() => role === "dev"), own.log);
    assert.ok([expired, forged, narrow].every((shown) => !own.log.includes(shown.split(".")[2])));
  }
});

test("a claim and a key that cannot work are named", async (t) => {
  const app = { ...SHOP, key: "a+b" };
  const own = await server(t, table(app, "client_events = true"));
  const client = await connect(t, own, { ...ALL, client_events: Array(65).fill("*") }, { app });
  assert.ok(!(await client.ask({ subscribe: { channel: "private-a" } }, { publish: { channel: "private-a", data: 1 } })));
  assert.match(client.text, /at most 64 patterns/);
  const { status, text } = await http("/apps/shop/channels?auth_key=a+b&auth_version=1.0", { at: own.at });
  assert.deepEqual([status, /not escaped/.test(text), /its key has '\+'/.test(own.log)], [401, true, true], text + own.log);
});

test("bare_paths of the app lets its table move a path", async (t) => {
  const own = await server(t, table(SHOP, `bare_paths = true\n${MIGRATED}paths = { api = "/internal" }`));
  assert.equal((await post(own, "/internal/publish", "api-key")).status, 200);
});

test("centrifuge-js returns with 1,000 channels in one message, and a command still has 64 KiB", async (t) => {
  const own = await server(t, `[limits]\nmessages_per_s = 10000\nsubscribes_per_s = 10000\n${table(SHOP)}`);
  const url = `ws://${own.at.host}/app/${SHOP.key}/connection/websocket`;
  const client = new Centrifuge(url, { token: token(ALL), websocket: WebSocket });
  t.after(() => client.disconnect());
  const all = Array.from({ length: 1_000 }, (_, at) => client.newSubscription(`private-${"x".repeat(80)}-${at}`));
  for (const subscription of all) subscription.subscribe();
  client.connect();
  await patiently("all subscriptions", () => all.every(({ state }) => state === "subscribed"));
  const wire = await connect(t, own, ALL);
  await wire.ask({ subscribe: { channel: "a", data: "x".repeat(70_000) } });
  assert.equal(await closed(wire), 1009);
});
