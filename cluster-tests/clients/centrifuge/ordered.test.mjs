// What the server API publishes after it has subscribed a user reaches that user, although the order and the publication
// take different ways.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Bare, api, backend, far, near, post, range, unique } from "./support.mjs";

/** Users that run at once, and the rounds of each. */
const [USERS, ROUNDS] = [10, "SOAK" in process.env ? 100 : 20];

/** The ways to send commands that depend on each other. */
const WAYS = {
  "at the client's gateway": async (commands) => {
    for (const [method, body] of commands) await api(method, body, { at: near });
  },
  "across gateways": async (commands, round) => {
    for (const [at, [method, body]] of commands.entries()) await api(method, body, { at: (round + at) % 2 ? near : far });
  },
  "in a batch": async (commands) => {
    const { replies } = await (await post("batch", { commands: commands.map(([method, body]) => ({ [method]: body })) })).json();
    assert.deepEqual(replies.filter(({ error }) => error), []);
  },
};

async function rounds(t, send) {
  const user = unique("u");
  const client = await new Bare(t).connect({ sub: user });
  for (const round of range(1, ROUNDS)) {
    const channel = unique(round % 3 ? "chat:" : "plain:");
    const publish = (n) => ["publish", { channel, data: { n }, skip_history: round % 5 === 0 }];
    const [subscribe, unsubscribe] = ["subscribe", "unsubscribe"].map((method) => [method, { user, channel }]);
    client.items.length = 0;
    await send([publish(0), subscribe, publish(1), round % 4 ? unsubscribe : ["unsubscribe", { user }]], round);
    await client.first(`the end of round ${round}`, ({ push }) => push?.unsubscribe && push.channel === channel);
    const pushes = client.items.filter(({ push }) => push?.channel === channel).map(({ push }) => push.pub?.data.n ?? Object.keys(push).find((key) => key !== "channel"));
    assert.deepEqual(pushes, ["subscribe", 1, "unsubscribe"], `round ${round}`);
  }
}

for (const [name, send] of Object.entries(WAYS)) {
  test(`subscribe, publish and unsubscribe keep their order ${name}`, async (t) => {
    await Promise.all(range(1, USERS).map(() => rounds(t, send)));
  });
}

test("an order holds while a proxy decides about the client's own request", async (t) => {
  let answer;
  const requests = await backend(t, () => new Promise((resolve) => (answer = resolve)));
  for (const said of [{ result: {} }, { error: { code: 403, message: "no" } }]) {
    const [user, channel] = [unique("u"), unique("asked:")];
    const client = await new Bare(t).connect({ sub: user });
    await client.send({ id: 2, subscribe: { channel } });
    await requests.first("the question", ({ body }) => body.channel === channel);
    await api("subscribe", { user, channel });
    await api("publish", { channel, data: 1 });
    // Orders keep their order, so the client's gateway has the first when this one is done.
    await api("subscribe", { user, channel: unique("plain:") });
    await client.first("the later order", ({ push }) => push?.subscribe);
    answer(said);
    assert.equal((await client.reply(2)).error?.code, said.error?.code);
    await api("publish", { channel, data: 2 });
    await client.first("the last", ({ push }) => push?.pub?.data === 2);
    assert.deepEqual(client.items.flatMap(({ push }) => push?.pub?.data ?? []), [1, 2]);
  }
});

test("a subscription that ends and begins again gets nothing twice", async (t) => {
  const user = unique("u");
  const client = await new Bare(t).connect({ sub: user });
  const channel = unique("chat:");
  const [subscribe, unsubscribe] = ["subscribe", "unsubscribe"].map((method) => [method, { user, channel }]);
  for (const n of range(1, ROUNDS)) await WAYS["in a batch"]([subscribe, unsubscribe, subscribe, ["publish", { channel, data: n }], unsubscribe]);
  await client.first("the last", ({ push }) => push?.pub?.data === ROUNDS);
  assert.deepEqual(client.items.flatMap(({ push }) => push?.pub?.data ?? []), range(1, ROUNDS));
});

test("a client whose own request meets the order misses nothing, and is one member", async (t) => {
  const user = unique("u");
  const client = await new Bare(t).connect({ sub: user });
  for (const id of range(2, 100)) {
    const channel = unique("room:");
    const ordered = WAYS["in a batch"]([["subscribe", { user, channel }], ["publish", { channel, data: 1 }]]);
    await sleep(id % 10);
    const { error } = await (await client.send({ id, subscribe: { channel } })).reply(id);
    await ordered;
    await api("publish", { channel, data: 2 });
    await client.first("the last", ({ push }) => push?.channel === channel && push.pub?.data === 2);
    const received = client.items.flatMap(({ push }) => (push?.channel === channel && push.pub?.data) || []);
    // After the order, the request gets the error for a subscription that exists.
    assert.deepEqual([error?.code ?? 105, received], [105, [1, 2]]);
    assert.equal((await api("presence_stats", { channel })).num_clients, 1);
    await api("unsubscribe", { user, channel });
  }
});
