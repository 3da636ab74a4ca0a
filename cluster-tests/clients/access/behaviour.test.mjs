// Tries each row of behaviour.txt in each protocol. With IS_DEFAULT_APP, the server has only the app of `dunlin dev`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { after, describe, test } from "node:test";
import { Centrifuge } from "centrifuge";
import WebSocket from "ws";
import { appOf } from "./attempt.mjs";
import { Cell, PROBES } from "./probes.mjs";
import { PROTOCOLS } from "./protocols.mjs";
import { patiently } from "./servers.mjs";
import { near } from "./wire.mjs";

const read = (path) => readFileSync(new URL(path, import.meta.url), "utf8");
const cellsOf = (line) => line.split("|").map((cell) => cell.trim());
const lines = read("behaviour.txt").split("\n").map((line, at) => [...cellsOf(line), at + 1]);
const LACKS = new Map(lines.filter(([kind]) => kind === "lacks").map(([, name, protocols, label]) => [name, { protocols: protocols.split(" "), label }]));
const ROWS = lines.filter(([, place]) => ["-", "namespace", "app"].includes(place)).map(([probe, place, settings, expected, ...rest]) => ({ probe, place, settings, expected, number: rest.pop(), lack: rest[0] }));
const shared = appOf(process.env.IS_DEFAULT_APP ? "app-id" : "events");

/** The keys in the section of the reference with this heading. */
function keysOf(heading) {
  const section = read("../../../docs/reference/config.md").split(`\n## \`${heading}\`\n`)[1].split("\n## ")[0];
  return [...section.matchAll(/^\| `(\w+)` \|/gm)].map(([, key]) => key);
}

const hooks = [];
const backend = createServer(async (request, response) => response.end(void hooks.push(...(await json(request)).events)));
await once(backend.listen(Number(new URL(process.env.BACKEND).port), "127.0.0.1"), "listening");
after(() => backend.close().closeAllConnections());

const ORDINARY = keysOf("[[apps]]");
const OF_CENTRIFUGO = [...keysOf("[apps.centrifuge]"), ...keysOf("[[apps.centrifuge.namespaces]]")].filter((key) => key.includes("_") && !ORDINARY.includes(key));
/** A member of the protocol's JSON may have such a name too. */
const NAMES_THE_TABLE = new RegExp(`apps\\.centrifuge|(?<!")\\b(${OF_CENTRIFUGO.join("|")})\\b`);

describe("the table of behaviour", { concurrency: 3 }, () => {
  for (const { probe, place, settings, expected, number, lack } of ROWS) {
    if (place === "app" && process.env.IS_DEFAULT_APP) continue;
    test(`line ${number}: ${probe} with ${settings}`, async (t) => {
      const protocols = Object.keys(PROTOCOLS).filter((name) => !lack || !LACKS.get(lack).protocols.includes(name));
      const cells = protocols.map((name) => new Cell(number, name, place === "app" ? appOf(`row${number}-${name}`) : shared, hooks));
      t.after(() => cells.flatMap(({ wires }) => wires).forEach((wire) => wire.close()));
      const got = await Promise.all(cells.map((cell) => PROBES[probe](cell).then(String, (error) => error.message.slice(0, 500))));
      assert.deepEqual(Object.fromEntries(protocols.map((name, at) => [name, got[at]])), Object.fromEntries(protocols.map((name) => [name, expected])));
      for (const { text } of cells.flatMap(({ wires }) => wires)) assert.equal(NAMES_THE_TABLE.exec(text)?.[0], undefined);
    });
  }
});

test("each key of an app and of a namespace has a row, and each probe is used", () => {
  const apart = lines.filter(([kind]) => kind === "apart").flatMap(([, keys]) => keys.split(" "));
  const tried = ROWS.filter(({ place }) => place !== "-").flatMap(({ settings }) => settings.split(" & ").map((setting) => setting.split(" ")[0]));
  assert.deepEqual(new Set([...tried, ...apart]), new Set([...ORDINARY, ...keysOf("[[namespaces]]")]));
  assert.deepEqual(new Set(ROWS.map(({ probe }) => probe)), new Set(Object.keys(PROBES)));
});

test("the page on choosing a protocol has exactly the cells that differ", () => {
  const table = read("../../../docs/protocol/README.md").split("## What a protocol cannot express")[1].split("\n").filter((line) => line.startsWith("| ")).slice(1);
  const stated = table.map(cellsOf).map(([, label, ...cells]) => ({ label, protocols: Object.keys(PROTOCOLS).filter((_, at) => cells[at] !== "yes") }));
  assert.deepEqual(stated, [...LACKS.values()]);
  assert.deepEqual(new Set(ROWS.flatMap(({ lack }) => lack ?? [])), new Set(LACKS.keys()));
});

test("the cached event does not move the position of centrifuge-js back", async (t) => {
  const cell = new Cell(0, "centrifuge", shared);
  const [channel, got] = [cell.channel("cache-"), []];
  await cell.publish(channel, "m1");
  const client = new Centrifuge(`ws://${near.host}/app/${shared.key}/connection/websocket`, { websocket: WebSocket });
  t.after(() => client.disconnect());
  const subscription = client.newSubscription(channel).on("publication", ({ data }) => got.push(data));
  subscription.subscribe();
  client.connect();
  await patiently("the cached event", () => got.length > 0);
  client.disconnect();
  await cell.publish(channel, "m2", "m3");
  client.connect();
  await subscription.ready();
  await cell.publish(channel, "m4");
  await patiently("the last", () => got.includes("m4"));
  assert.deepEqual(got, ["m1", "m2", "m3", "m4"]);
});
