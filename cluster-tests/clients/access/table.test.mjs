// Tries each cell of table.txt by every way in, and judges it by the data that arrives. APPS names the apps
// that the server has. With SHARE, a cell of Centrifuge uses only one of its transports, in turn. So does one
// of an app for which 0.2.0 lacks this protocol.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, readdirSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { after, test } from "node:test";
import { Attempt, appOf, isOlder } from "./attempt.mjs";
import { ALLOWED, COLUMNS, ROWS } from "./table.mjs";
import { FORMS, WAYS } from "./ways.mjs";

/** The channels about which a proxy has been asked. */
const asked = new Set();
const backend = createServer(async (request, response) => {
  const { user, name = "", channel } = await json(request);
  asked.add(channel);
  response.end(JSON.stringify(user?.startsWith("banned") ? { error: { code: 103, message: "banned" } } : { result: channel ? {} : { user: name } }));
});
await once(backend.listen(Number(new URL(process.env.BACKEND).port), "127.0.0.1"), "listening");
after(() => backend.close().closeAllConnections());

/** Resolves when the wire has everything that was published before this call, if it is subscribed. */
async function drain(attempt, wire, text = "the end") {
  const isPublished = await attempt.publish(text);
  if (isPublished && wire.isSubscribed) await wire.next(text, () => wire.text.includes(text));
}

/** Publishes the marker between two other messages. Resolves to the position before it. */
async function publishPast(attempt) {
  const before = await attempt.publish("first");
  await attempt.publish(attempt.marker);
  await attempt.publish("last");
  return before ?? { epoch: "0000000000000001", offset: 1 };
}

/** For each action: tries it, and resolves to a function that tells whether it has had its effect. */
const JUDGES = {
  async subscribe(attempt, way) {
    const wire = await way.listen(attempt);
    await drain(attempt, wire, attempt.marker);
    return () => wire.text.includes(attempt.marker);
  },
  async resume(attempt, way) {
    const wire = await way.listen(attempt, await publishPast(attempt));
    await drain(attempt, wire);
    return () => wire.text.includes(attempt.marker);
  },
  async history(attempt, way) {
    await publishPast(attempt);
    const text = await way.read(attempt);
    return () => text.includes(attempt.marker);
  },
  async members(attempt, way) {
    await attempt.witness(/^c-|api-key/.test(attempt.credential) ? "centrifuge" : "pusher");
    const text = await way.read(attempt);
    return () => text.includes(attempt.marker);
  },
  async publish(attempt, way, isExpected) {
    const witness = await attempt.witness("pusher", attempt.owner ?? "witness");
    await way.write(attempt);
    // A client event has no answer, and the backend can overtake it at another gateway.
    if (isExpected && attempt.action === "send") await witness.next("the event", () => witness.text.includes(attempt.marker));
    await drain(attempt, witness);
    return () => witness.text.includes(attempt.marker);
  },
  async manage(attempt, way) {
    if (attempt.owner) {
      const witness = await attempt.witness();
      await way.write(attempt);
      await drain(attempt, witness);
      return () => witness.isClosed;
    }
    const history = async () => (await (attempt.isBasic ? attempt.history() : attempt.api("history", { channel: attempt.channel, limit: 10 }))).text.includes(attempt.marker);
    const wasKept = await publishPast(attempt).then(history);
    await way.write(attempt);
    const isKept = await history();
    return () => wasKept && !isKept;
  },
};
Object.assign(JUDGES, { wish: JUDGES.subscribe, rewind: JUDGES.resume, send: JUDGES.publish });

/** Tries all columns together. Each connection stays open to the end, so that a late leak is seen. */
async function tryRow(row, ways) {
  const attempts = COLUMNS.flatMap(([label, template], at) => ways(at).map((way) => ({ label, way, cell: row.cells[at], attempt: new Attempt(row, template) })));
  const judge = async ({ label, way, cell, attempt }) => {
    const isAllowed = ALLOWED.includes(cell.replace("*", "")) !== (isOlder && cell.endsWith("*"));
    const isExpected = isAllowed && !way.cannot?.(attempt);
    await attempt.prepare();
    const hasEffect = await JUDGES[attempt.action](attempt, way, isExpected).catch((error) => () => error.message);
    return () => {
      const wasAsked = cell !== "ask" || !isExpected || isOlder || asked.has(attempt.channel);
      return hasEffect() === isExpected && wasAsked ? [] : `${row.app} ${row.credential} ${row.action} ${label} is ${cell}, but by ${way.name}: ${wasAsked ? hasEffect() : "no proxy was asked"}`;
    };
  };
  const wrong = (await Promise.all(attempts.map(judge))).flatMap((verdict) => verdict());
  attempts.forEach(({ attempt }) => attempt.end());
  return wrong;
}

for (const app of process.env.APPS.split(",")) {
  test(`the app ${app} gives what the table says, and nothing else`, async () => {
    const [rows, wrong] = [ROWS.filter((row) => row.app === app), []];
    assert.ok(rows.length > 30);
    for (const [number, row] of rows.entries()) {
      const ways = WAYS.filter((way) => way.tries(row));
      assert.ok(ways.length > 0, `no way tries ${row.credential} ${row.action}`);
      const isShared = ways[0].form && (process.env.SHARE || (isOlder && !appOf(app).hasCentrifuge));
      wrong.push(...(await tryRow(row, (at) => (isShared ? [ways[(at + number + Number(process.env.SHARE ?? 0)) % ways.length]] : ways))));
    }
    assert.equal(wrong.length, 0, wrong.join("\n"));
  });
}

// Mastodon's protocol has its own address and no apps. Its database decides, which mastodon.test.mjs tries.
test("each route of a gateway has a way, or gives nothing of an app's channels", () => {
  const WITHOUT_CHANNELS = {
    "probes of health": /^\/(up|live|health|ready|accept-traffic)\b|^\/$/,
    "only `dunlin dev` has them, and its page plays the backend": /^\/dev\//,
    "only tests have this protocol": /^\/lines\b/,
  };
  const source = (path) => readFileSync(new URL(`../../../gateway/${path}`, import.meta.url), "utf8").split("#[cfg(test)]\nmod tests")[0];
  const files = ["src", "core/src"].flatMap((folder) => readdirSync(new URL(`../../../gateway/${folder}`, import.meta.url), { recursive: true }).map((name) => `${folder}/${name}`));
  const code = files.filter((name) => name.endsWith(".rs")).map(source).filter((text) => /\.route\(|ROUTE/.test(text));
  const routes = code.flatMap((text) => [...text.matchAll(/(?:\.route\(\s*(?:&format!\()?|ROUTE: &str = |=> )"((?:\{app\})?\/[^"]*)"/g)].map(([, route]) => route));
  const driven = WAYS.flatMap((way) => way.routes);
  assert.deepEqual(new Set(routes.filter((route) => !Object.values(WITHOUT_CHANNELS).some((known) => known.test(route)))), new Set(driven));
  const transports = [...source("core/src/protocol/centrifuge/form.rs").matchAll(/\("(\w+)", (\w+)\) => Self::/g)];
  assert.deepEqual(transports.map(([, name, isProtobuf]) => name + (isProtobuf === "true" ? "+protobuf" : "")), FORMS);
});
