// Mastodon's streaming API: HTTP, tokens, streams, envelopes, filters and metrics.

import assert from "node:assert/strict";
import { once } from "node:events";
import { EventSource } from "eventsource";
import { createStreamingAPIClient } from "masto";
import { API, eventStream, listened, metric, publish, redis, request, socket, sql, status, test, until, user } from "./mastodon.mjs";
import { inManual } from "./metrics/manual.mjs";
import { server, within } from "./support.mjs";

const UPGRADE = { connection: "Upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": `${"A".repeat(22)}==` };
const SCOPES = "Access token does not have the required scopes";
const LIST = "Not authorized to stream this list";
const UNEXPECTED = "An unexpected error occurred";
const has = (headers, expected) => assert.deepEqual(Object.fromEntries(Object.keys(expected).map((name) => [name, headers[name]])), expected);
const ids = (frames) => frames.map(JSON.parse).map(({ event, payload }) => (event === "delete" ? `-${payload}` : JSON.parse(payload).id)).join(" ");

async function refused(path, code, error, options) {
  const { status, headers, body } = await request(path, options);
  assert.deepEqual([status, body], [code, JSON.stringify({ error })], path);
  has(headers, { "content-type": "application/json", "cache-control": undefined, "access-control-allow-origin": "*" });
}

test("metrics have Mastodon's names, and return to 0", async (t) => {
  const reader = await user();
  const gauges = ['connected_clients{type="eventsource"}', 'connected_channels{channel="user",type="eventsource"}', 'connected_channels{channel="system",type="eventsource"}'];
  const are = (series, values) => until(`${series} = ${values}`, async () => `${await Promise.all(series.map(metric))}` === values);
  const stream = await eventStream(t, reader, "user");
  await publish(reader.id, "delete", "1");
  await are([...gauges, 'messages_sent_total{type="eventsource"}', "redis_messages_received_total", "redis_subscriptions"], "1,1,2,1,1,4");
  for (const name of ["pg_pool_total_connections", "pg_pool_idle_connections", "pg_pool_waiting_queries", "nodejs_eventloop_lag_p99_seconds", "process_open_fds"]) assert.ok((await metric(name)) >= 0, name);
  const series = (await request("/metrics")).body.split("\n").filter((line) => /^\w/.test(line));
  assert.deepEqual(series.filter((line) => line.includes('shard="')), []);
  inManual("`dunlin mastodon`, at the port of its clients", series.length);
  stream.response.destroy();
  await are(gauges, "0,0,0");
});

/** These wait while the other tests run. */
let heartbeats;
test("idle clients connect", async () => {
  const stays = { after() {} };
  const [stream, { ws, frames }] = [await eventStream(stays, await user(), "user"), await socket(stays, await user())];
  heartbeats = Promise.all([stream.upTo(":thump\n\n", 40_000), once(ws, "ping").then(([data]) => data.length + frames.items.length)]).finally(() => (ws.terminate(), stream.response.destroy()));
  has(stream.response.headers, { "content-type": "text/event-stream; charset=utf-8", "cache-control": "private, no-store", "transfer-encoding": "chunked", "access-control-allow-origin": "*" });
});

test("routes without a token", async () => {
  for (const path of [`${API}/health`, `${API}/HEALTH/`]) {
    const { body, headers } = await request(path);
    assert.equal(body, "OK");
    has(headers, { "content-type": "text/plain", "cache-control": "private, no-store", "x-powered-by": "Express" });
    assert.match(headers["x-request-id"], /^\w{8}-\w{4}-4\w{3}-\w{4}-\w{12}$/);
  }
  const preflight = await request("/any", { method: "OPTIONS", headers: { "access-control-request-headers": "a, b" } });
  has({ ...preflight, ...preflight.headers }, { status: 204, "access-control-allow-headers": "a, b", vary: "Access-Control-Request-Headers", "access-control-allow-methods": "GET,HEAD,PUT,PATCH,POST,DELETE" });
  has(await request("/favicon.ico"), { status: 404, body: "" });
  for (const path of ["/", API, `${API}/user/`, `${API}/USER`, `${API}/public/media`, `${API}/public:local`, "/app/app-key/sse?channel=a"]) await refused(path, 400, "Unknown channel requested");
  await refused(`${API}/health`, 400, "Unknown channel requested", { method: "POST" });
  await refused(`${API}/user`, 401, "Missing access token", { method: "POST" });
});

test("tokens come from the header, the query or the subprotocol, in this order", async () => {
  const { token } = await user();
  for (const [code, query, headers, method] of [
    [200, "x", { authorization: `Bearer ${token}` }], [200, "", { authorization: token }], [401, token, { authorization: `bearer ${token}` }],
    [200, token, { "sec-websocket-protocol": "x" }], [200, "", { "sec-websocket-protocol": token }], [401, "", { "sec-websocket-protocol": `${token}, x` }],
    [401, `${token}&access_token=${token}`], [401, "%00'"], [200, token, {}, "HEAD"], [404, token, {}, "POST"],
  ]) assert.equal((await request(`${API}/user?access_token=${query}`, { headers, method })).status, code, JSON.stringify([query, headers]));
  for (const changes of [{ token: "revoked_at = now()" }, { token: "resource_owner_id = NULL" }, { row: "disabled = true" }, { account: "suspended_at = now()" }]) {
    await refused(`${API}/user?access_token=${(await user(changes)).token}`, 401, "Invalid access token");
  }
  await refused(`${API}/user?access_token=${(await user({ token: "scopes = NULL" })).token}`, 500, UNEXPECTED);
});

test("a browser's EventSource gets a pause, and returns after an error of the server", async () => {
  const headers = { accept: "text/event-stream", "cache-control": "no-cache", "sec-fetch-mode": "cors" };
  const streamOf = ({ token }) => fetch(new URL(`${API}/user?access_token=${token}`, server), { headers });
  const failed = await streamOf(await user({ token: "scopes = NULL" }));
  assert.deepEqual([failed.status, failed.headers.get("access-control-allow-origin")], [200, "*"]);
  assert.match(await failed.text(), /^retry: \d+\n: 500 .*\n$/);
  const reader = (await streamOf(await user())).body.getReader();
  assert.match(Buffer.from((await reader.read()).value).toString(), /^retry: \d+\n/);
  await reader.cancel();
  assert.equal((await streamOf({ token: "unknown" })).status, 401);
});

test("another method for a stream gets the page of Express", async () => {
  const { status, headers, body } = await request(`${API}/user?access_token=${(await user()).token}`, { method: "PUT" });
  has({ status, ...headers }, { status: 404, "content-security-policy": "default-src 'none'", "x-content-type-options": "nosniff" });
  assert.match(body, /^<!DOCTYPE html>\n[^]*\n<pre>Cannot PUT \/api\/v1\/streaming\/user<\/pre>\n<\/body>\n<\/html>\n$/);
});

test("scopes and parameters are checked on both transports", async (t) => {
  await sql("INSERT INTO lists VALUES (1, 1)");
  for (const [scopes, stream, query, code, error] of [
    ["admin:read write", "public", "", 401, SCOPES], ["read:notifications", "user", "", 401, SCOPES], ["read:statuses", "user:notification", "", 401, SCOPES], ["profile", "hashtag", "", 401, SCOPES],
    ["read", "hashtag", "tag=", 400, "Missing tag name parameter"], ["read", "hashtag:local", "tag=a&tag=b", 500, UNEXPECTED], ["read", "hashtag", `tag=${"a".repeat(300)}`, 400, "Parameter is too long"],
    ["read", "list", "", 400, "Missing list name parameter"], ["read", "list", "list=1", 401, LIST], ["read", "list", "list=2", 401, LIST], ["read", "list", "list=x'", 401, LIST],
  ]) {
    const reader = await user({ token: `scopes = '${scopes}'` });
    await refused(`${API}/${stream.replace(":", "/")}?${query}&access_token=${reader.token}`, code, error);
    assert.equal(await (await socket(t, reader, `stream=${stream}&${query}`)).next(), JSON.stringify({ error, status: code }));
  }
  const reader = await user({ token: "scopes = 'read:statuses'" });
  await (await socket(t, reader, "stream=user")).receives(reader.id);
  assert.equal(await redis.publish(`timeline:${reader.id}:notifications`, "{}"), 0);
});

test("the handshake", async () => {
  const { token } = await user();
  const shake = async (more, method) => {
    const answer = await request(`/any/path?access_token=${token}`, { method, headers: { ...UPGRADE, ...more } });
    return { ...answer, ...answer.headers };
  };
  has(await shake({ "sec-websocket-protocol": "a, b", "sec-websocket-version": "8" }), { status: 101, "sec-websocket-protocol": "a", "access-control-allow-origin": undefined });
  has(await shake({ authorization: "x" }), { status: 401, "x-error-message": "Invalid access token", "content-type": "text/plain", connection: "close", body: "" });
  has(await shake({}, "POST"), { status: 405, body: "Invalid HTTP method", "x-request-id": undefined });
  has(await shake({ upgrade: "h2c" }), { status: 400, body: "Invalid Upgrade header" });
  has(await shake({ "sec-websocket-key": "x" }), { status: 400, body: "Missing or invalid Sec-WebSocket-Key header" });
  has(await shake({ "sec-websocket-version": "7" }), { status: 400, "sec-websocket-version": "13, 8", "content-type": "text/html" });
});

test("each stream has its channel and its key in Redis", async (t) => {
  const reader = await user();
  const { id } = reader;
  await sql(`INSERT INTO lists VALUES (${id}, ${id})`);
  for (const [name, path, timeline, parameter = {}] of [
    ["user", "user", id], ["user", "user", `${id}:notifications`], ["user:notification", "user/notification", `${id}:notifications`],
    ["direct", "direct", `direct:${id}`], ["list", `list?list=${id}`, `list:${id}`, { list: id }],
    ["hashtag", "hashtag?tag=Ça-Vä", "hashtag:cava", { tag: "#ÇAVA" }], ["hashtag:local", "hashtag/local?tag=हिन्दी", "hashtag:हिनदी:local", { tag: "हिन्दी" }],
    ...["public", "public:local", "public:remote"].flatMap((it) => [[it, `${it.replace(":", "/")}?only_media=off`, it], [`${it}:media`, `${it.replace(":", "/")}?only_media=no`, `${it}:media`]]),
  ]) {
    const client = await socket(t, reader);
    client.send("subscribe", [name], { ...parameter, only_media: true });
    await client.receives(timeline);
    const stream = await eventStream(t, reader, path);
    await publish(timeline, "delete", "7");
    assert.equal(await client.next(), JSON.stringify({ stream: [name, ...Object.values(parameter)], event: "delete", payload: "7" }));
    assert.equal(await stream.upTo("\n\n"), ":)\nevent: delete\ndata: 7\n\n");
    await until("the key", async () => (await redis.ttl(`subscribed:timeline:${timeline}`)) > 1_000);
  }
  assert.deepEqual(await redis.keys("subscribed:timeline:[sa]*"), []);
});

test("payloads arrive as from Mastodon, and bad ones harm nothing", async (t) => {
  const reader = await user();
  const client = await (await socket(t, reader, "stream=user")).receives(reader.id);
  const stream = await eventStream(t, reader, "user");
  for (const raw of ["", "{", "null", Buffer.from([255]), '{"payload":1}']) await redis.publish(`timeline:${reader.id}`, raw);
  const good = [status("1"), [1], 5, true, "a\nb"];
  for (const payload of [undefined, null, 0, false, "", "x".repeat(500_000), ...good]) await publish(reader.id, "update", payload);
  const sent = good.map((it) => (typeof it === "object" ? JSON.stringify(it) : it));
  assert.equal(await stream.upTo("b\n\n"), `:)\n${sent.map((it) => `event: update\ndata: ${it}\n\n`).join("")}`);
  assert.deepEqual(await client.rest(reader.id), sent.map((payload) => JSON.stringify({ stream: ["user"], event: "update", payload })));
});

test("commands on a WebSocket", async (t) => {
  const reader = await user();
  const [client, timeline] = [await socket(t, reader), `${reader.id}:notifications`];
  for (const text of ["", "{", "null", "[]", '{"type":"other"}']) client.ws.send(text);
  for (const name of ["user", "user", "user:notification", "unknown"]) client.send("subscribe", name);
  assert.equal(await client.next(), '{"error":"Unknown stream type","status":400}');
  await publish(timeline, "notification", {});
  assert.deepEqual([await client.next(), await client.next()].flatMap((it) => JSON.parse(it).stream), ["user", "user:notification"]);
  for (const name of ["user", "direct", "hashtag"]) client.send("unsubscribe", name);
  assert.equal(await client.next(), '{"error":"Error unsubscribing from channel"}');
  await publish(timeline, "notification", {});
  assert.equal((await client.rest(timeline)).length, 1);
  for (const tag of ["Twice", "TWICE"]) client.send("subscribe", "hashtag", { tag });
  await publish("hashtag:twice", "delete", "1");
  assert.deepEqual((await client.rest("hashtag:twice")).map((it) => JSON.parse(it).stream[1]), ["Twice"]);
  for (const [act, end] of [
    [(ws) => ws.send(Buffer.from("a")), /^1003 The mastodon streaming server does not support binary messages$/], [(ws) => ws.send(Buffer.from([255]), { binary: false }), /^1007/],
    [(ws) => ws.send("a", { mask: false }), /^1002/], [(ws) => ws.send("a".repeat(70_000)), /^1009/], [(ws) => ws.close(4001), /^4001/],
  ]) {
    const other = await socket(t, reader);
    act(other.ws);
    assert.match(await other.closed(), end);
    assert.deepEqual(other.frames.items, []);
  }
});

test("kill ends the connections of a token or an account, and no cache lets them return", async (t) => {
  for (const timeline of [({ tokenId }) => `access_token:${tokenId}`, ({ id }) => `system:${id}`]) {
    const reader = await user();
    const [client, { response }] = [await socket(t, reader), await eventStream(t, reader, "user")];
    const ended = once(response, "end");
    await sql(`UPDATE oauth_access_tokens SET revoked_at = now() WHERE id = ${reader.tokenId}`);
    await publish(timeline(reader), "other", "1");
    await publish(timeline(reader), "kill");
    assert.deepEqual([await client.closed(), client.frames.items], ["1005", []]);
    await within("the last chunk", ended);
    await refused(`${API}/user?access_token=${reader.token}`, 401, "Invalid access token");
  }
});

test("languages, blocks, mutes and blocked domains, in order", async (t) => {
  const readers = [await user(), await user(), await user({ row: "chosen_languages = '{de}'" }), await user({ row: "chosen_languages = '{}'" })];
  const clients = [];
  for (const reader of readers) clients.push(await (await socket(t, reader, "stream=hashtag&tag=who")).receives("hashtag:who"));
  const { id } = readers[1];
  await sql(`INSERT INTO blocks VALUES (${id}, 2), (3, ${id}); INSERT INTO mutes VALUES (${id}, 4); INSERT INTO account_domain_blocks VALUES (${id}, 'b''ad.example')`);
  const posts = [{ author: 2 }, { author: 3 }, { author: 4 }, { mentions: [{ id: "2" }] }, { mentions: [{ id: "3" }] }, { mentions: [{ id: "4" }] }, { acct: "a@b'ad.example" }, { acct: "a@B'AD.example", language: "de" }, { language: null }, { author: 2, filtered: [] }];
  const all = redis.multi();
  for (const payload of ["text", {}, ...posts.map((it, n) => status(`${n}`, it))]) all.publish("timeline:hashtag:who", JSON.stringify({ event: "status.update", payload }));
  await all.publish("timeline:hashtag:who", '{"event":"delete","payload":"9"}').exec();
  for (const [n, expected] of ["0 1 2 3 4 5 6 7 8 9 -9", "4 7 8 -9", "7 -9", "-9"].entries()) assert.equal(ids(await clients[n].rest("hashtag:who")), expected);
});

test("local-only statuses reach the same streams as in glitch-soc", async (t) => {
  for (const [query, timeline, expected] of [
    ["public", "public", "1"], ["public&allow_local_only=false", "public", "1"], ["public&allow_local_only=1", "public", "1 2 3"], ["public:allow_local_only", "public", "1 2 3"],
    ["public:media", "public:media", "1"], ["public:media&allow_local_only=true", "public:media", "1 2 3"], ["public:allow_local_only:media", "public:media", "1 2 3"],
    ["public:remote&allow_local_only=1", "public:remote", "1"], ["public:remote:media", "public:remote:media", "1"],
    ["public:local", "public:local", "1 2 3"], ["hashtag&tag=home", "hashtag:home", "1 2 3"],
  ]) {
    const client = await (await socket(t, await user(), `stream=${query}`)).receives(timeline);
    for (const [event, id, local_only] of [["update", "1", false], ["update", "2", true], ["status.update", "3", true]]) await publish(timeline, event, status(id, { local_only }));
    const frames = await client.rest(timeline);
    assert.deepEqual([ids(frames), JSON.parse(frames[0]).stream[0]], [expected, query.split("&")[0]], query);
  }
});

test("a reader that pauses receives a burst of 3 MB", async (t) => {
  const reader = await user();
  const [paused, reading] = [await socket(t, reader, "stream=user"), await socket(t, reader, "stream=user")];
  for (const client of [paused, reading]) await client.receives(reader.id);
  paused.ws.pause();
  for (let round = 0; round < 10; round++) {
    for (let n = 0; n < 6; n++) await publish(reader.id, "delete", "x".repeat(50_000));
    assert.equal((await reading.rest(reader.id)).length, 6);
  }
  paused.ws.resume();
  assert.equal((await paused.rest(reader.id)).length, 60);
});

test("disabled feeds", async (t) => {
  const [plain, privileged] = [await user({ row: "role_id = 1" }), await user({ row: "role_id = 2" })];
  const [live, topic] = [["public", "public"], ["hashtag&tag=feed", "hashtag:feed"]];
  /** Which of a local and a remote post a new client receives. */
  const passed = async (reader, [query, timeline]) => {
    const client = await socket({ after() {} }, reader, `stream=${query}`);
    try {
      await client.receives(timeline);
      for (const post of [status("local"), status("remote", { acct: "writer@far.example" })]) await publish(timeline, "update", post);
      return ids(await client.rest(timeline));
    } finally {
      client.ws.terminate();
    }
  };
  // The server caches settings for a moment, and nothing announces a change.
  const inForce = (feed, isDisabled) => until(`the settings of ${feed[1]}`, async () => ((await passed(plain, feed)) !== "local remote") === isDisabled);
  await sql(`INSERT INTO settings VALUES ('local_live_feed_access', E'--- disabled\\n'), ('remote_live_feed_access', E'--- "disabled"\\n'), ('remote_topic_feed_access', E'--- disabled\\n')`);
  t.after(async () => {
    await sql("DELETE FROM settings");
    for (const feed of [live, topic]) await inForce(feed, false);
  });
  for (const feed of [live, topic]) await inForce(feed, true);
  for (const [reader, feed, expected] of [[plain, live, "remote"], [privileged, live, "local remote"], [plain, topic, "local"]]) {
    assert.equal(await passed(reader, feed), expected);
  }
});

test("custom filters mark statuses, and are read again after a change", async (t) => {
  const [reader, timeline] = [await user(), "hashtag:words"];
  await sql(`INSERT INTO custom_filters VALUES (10, ${reader.id}, 'b', '{public}', '2099-01-01', 1), (9, ${reader.id}, 'a', '{home,thread}', NULL, 0), (8, ${reader.id}, 'old', '{}', '2001-01-01', 0);
    INSERT INTO custom_filter_keywords (custom_filter_id, keyword, whole_word) VALUES (9, 'dog', true), (9, 'cat', true), (10, 'elect', false), (8, 'world', true)`);
  const client = await (await socket(t, reader, "stream=hashtag&tag=words")).receives(timeline);
  const payload = async (post) => (await publish(timeline, "update", post), JSON.parse(await client.next()).payload);
  const result = (filter, match) => ({ filter, keyword_matches: [match], status_matches: null });
  const a = result({ id: "9", title: "a", context: ["home", "thread"], expires_at: null, filter_action: "warn" }, "CAT");
  const b = result({ id: "10", title: "b", context: ["public"], expires_at: "2099-01-01T00:00:00.000Z", filter_action: "hide" }, "elect");
  for (const [more, filtered] of [[{}, []], [{ content: "<p>selected cats, C<b>A</b>T, dog</p>" }, [a, b]], [{ spoiler_text: "CAT" }, [a]], [{ poll: { options: [{ title: "CAT" }] } }, [a]], [{ media_attachments: [{ description: null }, { description: "CAT" }] }, [a]], [{ content: "CAT", filtered: null }, null]]) {
    assert.equal(await payload(status("1", more)), JSON.stringify({ ...status("1", more), filtered }));
  }
  await sql("DELETE FROM custom_filters");
  const isMarked = async () => JSON.parse(await payload(status("1", { content: "cat" }))).filtered.length > 0;
  assert.ok(await isMarked());
  await publish(`system:${reader.id}`, "filters_changed");
  await until("the change", async () => !(await isMarked()));
});

test("the libraries masto and eventsource", async (t) => {
  const reader = await user();
  const masto = createStreamingAPIClient({ streamingApiUrl: server.href.replace("http", "ws"), accessToken: reader.token });
  const first = masto.hashtag.subscribe({ tag: "Library" }).values().next();
  await listened("hashtag:library");
  const source = new EventSource(new URL(`${API}/hashtag?tag=library&access_token=${reader.token}`, server));
  t.after(() => (masto.close(), source.close()));
  await once(source, "open");
  const event = once(source, "update");
  await publish("hashtag:library", "update", status("5"));
  const [{ value }, [{ data }]] = await within("both", Promise.all([first, event]));
  assert.deepEqual([value.event, value.payload.id, value.payload.spoilerText, JSON.parse(data)], ["update", "5", "", status("5", { filtered: [] })]);
});

test("idle clients have received a heartbeat or an empty ping", async () => {
  assert.deepEqual(await within("heartbeats", heartbeats, 40_000), [":)\n:thump\n\n", 0]);
});
