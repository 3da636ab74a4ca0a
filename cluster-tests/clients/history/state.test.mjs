// "Get the position, load the state, then subscribe", while a backend publishes and the owner dies.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { kill, withoutKiller } from "../killer.mjs";
import { Inbox, channelName, gateways, unless } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { backend, range, read, socket, stream } from "./support.mjs";

const WAIT_TIMEOUT_MS = 120_000;
/** Fewer than the history keeps, so no client may get a gap, however slow the machine is. */
const ROWS = 240;

/** Repeats a request while no owner answers. */
function repeated(request) {
  const attempt = () => request().catch((error) => assert.equal(error.status, 503, error));
  return eventually("an owner", attempt, { ms: WAIT_TIMEOUT_MS });
}

unless(withoutKiller)("each client has every row, from its state or from the channel", async (t) => {
  const channel = channelName("private-");
  const [database, clients] = [new Inbox(), []];

  async function openClient(number) {
    const { position } = await repeated(() => read(channel, { limit: 0 }));
    const loaded = database.items.length;
    // A subscription without the position would miss these rows.
    await database.when("more rows", (rows) => rows.length >= Math.min(loaded + 10, ROWS), WAIT_TIMEOUT_MS);
    const subscribe = number % 4 < 2 ? socket : stream;
    return { loaded, subscriber: subscribe(t, channel, position, { at: gateways[number % gateways.length] }) };
  }

  async function commitAndPublish(row) {
    database.push(row);
    await repeated(() => backend.triggerBatch([{ channel, name: "e", data: row, idempotency_key: `${channel}-${row}` }]));
  }

  async function write(count) {
    for (const row of range(database.items.length + 1, database.items.length + count)) {
      if (row % 5 === 1) clients.push(openClient(clients.length));
      await commitAndPublish(row);
      await sleep(10);
    }
  }

  await write(60);
  await Promise.all([kill(`owner/${channel}`), write(120)]);
  await write(60);
  const opened = await Promise.all(clients);
  await commitAndPublish(ROWS + 1);
  for (const { loaded, subscriber } of opened) {
    const first = await subscriber.first("a row", Boolean);
    assert.ok(first <= loaded + 1, `the state ends with ${loaded}, and the channel begins with ${first}`);
    await subscriber.receives(range(first, ROWS + 1));
  }
});
