// Tests real proxies with the configurations of docs/operating/proxies.md.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { PROXIES, QUIET_MS, program, start } from "./proxies.mjs";
import { Inbox, RawClient, app, bound, channelName, publisher, pusherClient, subscribe, unless, within } from "./support.mjs";

/** Connections that the server accepts from one address. */
const CLIENTS_MAX = Number(process.env.CLIENTS_PER_ADDRESS);

/** Opens an event stream from this loopback address. */
async function stream(t, at, channel, localAddress, headers = {}) {
  const request = http.get(new URL(`/app/${app.key}/sse?channel=${channel}`, at), { localAddress, headers, agent: false });
  t.after(() => request.destroy());
  request.on("error", () => {});
  const [answer] = await within("an answer", once(request, "response"));
  answer.on("error", () => {});
  const inbox = new Inbox();
  answer.setEncoding("utf8").on("data", (text) => inbox.push(text));
  return { status: answer.statusCode, inbox };
}

for (const name of Object.keys(PROXIES)) {
  const proxied = unless(!program(name) && `${name} is not installed; run scripts/prerequisites`);

  proxied(`${name}: events arrive without delay, and idle clients stay connected`, async (t) => {
    const at = await start(t, name);
    const channel = channelName();
    const { client } = pusherClient(t, { at });
    const subscribed = await subscribe(client, channel);
    const { status, inbox } = await stream(t, at, channel);
    assert.equal(status, 200);
    await inbox.when("the beginning of the stream", (pieces) => pieces.join("").includes("\n"));
    for (const text of ["one", "two"]) {
      const came = bound(subscribed, "news");
      await publisher({ at }).trigger(channel, "news", text);
      assert.equal(await came, text);
      await inbox.when(text, (pieces) => pieces.join("").includes(`data: ${text}\n`));
    }
    // Only the server's pings and comments are sent.
    const quiet = new RawClient(t, undefined, at);
    await quiet.established();
    const signs = new Inbox();
    quiet.socket.on("ping", () => signs.push(Date.now()));
    quiet.socket.on("message", () => {
      signs.push(Date.now());
      quiet.send("pusher:pong", {});
    });
    const began = Date.now();
    await signs.when("signs of life", (all) => all.at(-1) > began + 1.5 * QUIET_MS, 5 * QUIET_MS);
    await quiet.roundTrip();
  });

  proxied(`${name}: limits use the client's real address, whatever its headers say`, async (t) => {
    const at = await start(t, name);
    const channel = channelName();
    const statuses = [];
    for (let n = 0; n <= CLIENTS_MAX; n += 1) {
      const { status } = await stream(t, at, channel, "127.0.0.8", { "x-forwarded-for": `192.0.2.${n}` });
      statuses.push(status);
    }
    assert.deepEqual(statuses, [...Array(CLIENTS_MAX).fill(200), 429]);
    assert.equal((await stream(t, at, channel, "127.0.0.9")).status, 200);
  });
}
