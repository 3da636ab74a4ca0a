// Identity providers that are away, slow or rotating. The tests mostly wait for fetches, so they run together.

import assert from "node:assert/strict";
import { Agent, get } from "node:http";
import { describe } from "node:test";
import { app, bound, pusherClient } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { CHANNEL, ISSUER, WAIT_TIMEOUT_MS, appToken, config, connect, dunlin, expectAll, keyServer, newKey, now, routes, test, tokenOptions } from "./support.mjs";

async function start(t, fault) {
  const key = newKey();
  const provider = Object.assign(await keyServer(t, key), { fault });
  const server = await dunlin(t, config({ ...ISSUER, jwks_url: `${provider.url}/certs/Hidden81?password=hidden` }));
  if (!fault) await expectAll(200, routes(t, server, await key.sign()));
  return { key, provider, server };
}

/** Waits until the output of `dunlin status` has or lacks a text. */
function status(server, text, has = true) {
  let last;
  const look = async () => (last = await server.command("status")).stdout.includes(text) === has && last;
  return eventually(() => `${text} in ${last?.stdout}`, look, { ms: WAIT_TIMEOUT_MS, intervalMs: 1000 });
}

describe("key sets", { concurrency: true }, () => {
  for (const [name, header] of [["with", {}], ["without", { kid: undefined }]]) {
    test(`a rotation under load refuses no valid token ${name} kid`, async (t) => {
      const { key, provider, server } = await start(t);
      const next = newKey();
      provider.keys = [next];
      await Promise.all(Array.from({ length: 10 }, async (_, jti) => expectAll(200, routes(t, server, await next.sign({ jti }, header)))));
      await expectAll(401, routes(t, server, await key.sign({ iat: now() - 60 }, header)), "the removed key");
    });
  }

  test("a provider that is away at the start delays clients, and status reports an outage", async (t) => {
    const { key, provider, server } = await start(t, (response) => response.destroy());
    assert.equal((await fetch(`${server.admin}readyz`)).status, 200);
    await expectAll(200, routes(t, server, await appToken({ sub: "42", subscribe: ["*"], publish: ["*"] })));
    const { client, frames } = pusherClient(t, { at: server.at, ...tokenOptions(key.sign) });
    const subscribed = bound(client.subscribe(CHANNEL), "pusher:subscription_succeeded", 2 * WAIT_TIMEOUT_MS);
    const [code, text] = await routes(t, server, await key.sign()).stream();
    assert.deepEqual([code, JSON.parse(text).code], [503, "keys_unavailable"]);
    await frames.first("code 4100", ({ data }) => data.code === 4100, WAIT_TIMEOUT_MS);
    const outage = await status(server, "none of its tokens is accepted");
    assert.equal(outage.code, 1);
    assert.ok(outage.stdout.includes(`${provider.url}/certs/***`), outage.stdout);
    assert.doesNotMatch(outage.stdout + server.log + (await (await fetch(`${server.admin}readyz`)).text()), /hidden/i);

    provider.fault = null;
    await subscribed;
    await status(server, "keys of an issuer", false);
  });

  test("known keys outlast answers that are no set, or slow, and status reports a risk", async (t) => {
    const { key, provider, server } = await start(t);
    const next = newKey();
    provider.fault = (response) => {
      response.writeHead(202).end('{"keys":[]}');
      provider.fault = (later) => later.write("{");
    };
    const waiting = routes(t, server, await next.sign());
    assert.equal((await waiting.publish())[0], 503);
    const risk = await status(server, "tokens with a new key are not accepted");
    assert.match(risk.stdout, /no answer within 5 s/);
    await expectAll(200, routes(t, server, await key.sign()));
    assert.ok(Number((await server.metrics()).match(/jwks_age_seconds\{app="app-id",issuer="https:\/\/id.example"\S* (\d+)/)[1]) >= 20);

    Object.assign(provider, { fault: null, keys: [next] });
    await expectAll(200, waiting);
    await status(server, "keys of an issuer", false);
  });

  test("a set without keys revokes the last one, for as long as it is empty", async (t) => {
    const { key, provider, server } = await start(t);
    const [client, token] = [await connect(t, server.at), await key.sign()];
    assert.equal(await client.join(CHANNEL, token), 200);
    provider.keys = [];
    assert.equal((await routes(t, server, await newKey().sign()).publish())[0], 503);
    assert.match((await status(server, "none of its tokens is accepted")).stdout, /the set has no key/);
    assert.equal((await routes(t, server, token).publish())[0], 503);
    await routes(t, server, await appToken({ publish: ["*"] })).publish();
    await client.frame("e");

    provider.keys = [key];
    await expectAll(200, routes(t, server, token));
  });

  test("forty subscriptions with an unknown key do not wait for forty fetches", async (t) => {
    const { server } = await start(t);
    const [client, auth] = [await connect(t, server.at), await newKey().sign({ iat: now() - 60 })];
    for (let number = 0; number < 40; number++) client.send("pusher:subscribe", { channel: `private-${number}`, auth });
    await client.frames.when("the refusals", (frames) => frames.filter(({ data }) => data.status === 401).length === 40, WAIT_TIMEOUT_MS);
  });
});

test("10,000 unknown kids cause one fetch in 10 s, and known keys work meanwhile", async (t) => {
  const began = performance.now();
  const { key, provider, server } = await start(t);
  const [token, agent, statuses] = [await key.sign({ iat: now() - 60 }), new Agent({ keepAlive: true }), new Set()];
  t.after(() => agent.destroy());
  let sent = 0;
  const sender = async () => {
    while (sent < 10_000) {
      const header = Buffer.from(JSON.stringify({ alg: "ES256", kid: String(sent++) })).toString("base64url");
      const options = { agent, headers: { authorization: `Bearer ${token.replace(/^[^.]*/, header)}` } };
      const answer = await new Promise((resolve, reject) => get(`${server.at}apps/${app.id}/channels/${CHANNEL}/history`, options, resolve).on("error", reject));
      statuses.add(answer.resume().statusCode);
    }
  };
  const known = eventually("a full queue", () => statuses.has(503), { ms: WAIT_TIMEOUT_MS }).then(() => expectAll(200, routes(t, server, token)));
  // More senders than tokens may wait.
  await Promise.all([known, ...Array.from({ length: 1040 }, sender)]);
  assert.deepEqual([...statuses].sort(), [401, 503]);
  assert.ok(provider.fetches.items.length <= 1 + (performance.now() - began) / 10_000, `fetches at ${provider.fetches.items}`);
});
