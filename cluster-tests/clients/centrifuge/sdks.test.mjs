// The SDKs for Python, Go and Java.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { eventually } from "../wait.mjs";
import { SDKS, START_MS, env, source, subscriber } from "./subscribers.mjs";
import { Client, balancer, far, main, publish, range, unique } from "./support.mjs";

describe("SDKs", { concurrency: 3 }, () => {
  for (const sdk of SDKS) {
    test(`${sdk.language} in ${sdk.encoding} publishes, reads, sees members, refreshes its token and recovers`, async (t) => {
      const [channel, network] = [unique("room:"), await balancer(t)];
      const client = await subscriber(t, sdk, { at: network.at, channel, lifetimeS: (number) => (number === 1 ? 5 : 600) });
      const other = new Client(t, { at: far });
      const room = await other.subscribe(channel);
      await client.first("the join", ({ event, info }) => event === "join" && info.user === other.user);
      await publish(channel, [1]);
      client.publish({ n: 2, text: "ż🐦" });
      assert.deepEqual((await client.nth("counts")).data, [2, 2]);
      for (const each of [room, client]) assert.deepEqual((await each.nth("publication", 2)).data, { n: 2, text: "ż🐦" });
      other.sdk.disconnect();
      assert.equal((await client.nth("leave")).info.user, other.user);
      await eventually("a second token", () => client.tokens > 1);

      await network.fail(() => publish(channel, range(3, 30)));
      assert.equal((await client.nth("subscribed", 2)).recovered, true);
      await publish(channel, [31]);
      assert.deepEqual(await client.upTo(31), range(1, 31));
    });
  }

  test("cent calls each method", async (t) => {
    const [channel, client] = [unique("room:"), new Client(t)];
    const room = await client.subscribe(channel);
    await promisify(execFile)("python3", [source("backend.py"), `${far.origin}/api`, main.apiKey, channel, client.user], { env, timeout: START_MS });
    assert.deepEqual(await room.upTo(3), [1, 2, 3]);
  });
});
