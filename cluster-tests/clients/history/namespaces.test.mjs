// Long and short histories, and those that clients may not read.

import assert from "node:assert/strict";
import { channelName, unless } from "../support.mjs";
import { KINDS, OTHER_EPOCH, numbers, pages, publish, range, read, refusal, socket, stream, withOffset, withToken } from "./support.mjs";

const test = unless(!process.env.HISTORY_NAMESPACES && "HISTORY_NAMESPACES is not set; the server needs history/namespaces.toml");

test("pages and rewinds end at 400 KiB", async (t) => {
  const name = channelName("long-");
  for (const number of range(1, 10)) await publish(name, [String(number).padEnd(100_000)]);
  assert.deepEqual((await pages(name, "after", { after: "start" })).map(numbers), [range(1, 4), range(5, 8), [9, 10]]);
  assert.deepEqual((await pages(name, "before", {})).map(numbers), [range(7, 10), range(3, 6), [1, 2]]);
  for (const subscribe of [socket, stream]) await subscribe(t, name, { rewind: 10 }).receives(range(7, 10));
});

test("a rewind has at most 1,000 publications, and a position has no such limit", async (t) => {
  const name = channelName("long-");
  const [first] = await publish(name, range(1, 1_100));
  for (const subscribe of [socket, stream]) {
    await subscribe(t, name, { rewind: "1h" }).receives(range(101, 1_100));
    await subscribe(t, name, first).receives(range(2, 1_100));
  }
});

for (const subscribe of [socket, stream]) {
  test(`${subscribe.name}: a rewind says when it lacks its beginning`, async (t) => {
    for (const [prefix, values, rewind, expected, isTruncated] of [
      ["short-", range(1, 3), "5m", range(1, 3), false],
      ["short-", range(1, 3), 50, range(1, 3), false],
      ["short-", range(1, 5), 3, range(3, 5), false],
      ["short-", range(1, 5), 4, range(3, 5), true],
      ["short-", range(1, 5), "5m", range(3, 5), true],
      ["long-", range(1, 1_000), "1h", range(1, 1_000), false],
      ["long-", range(1, 1_001), "1h", range(2, 1_001), true],
      ["long-", range(1, 5).map((number) => String(number).padEnd(100_000)), 5, range(2, 5), true],
    ]) {
      const name = channelName(prefix);
      await publish(name, values);
      const subscriber = subscribe(t, name, { rewind });
      await subscriber.receives(expected);
      assert.equal(subscriber.isTruncated, isTruncated, `${rewind} of ${values.length}`);
    }
  });

  test(`${subscribe.name}: a rewind has no gap in a channel that is faster than its history`, async (t) => {
    const [name, subscribers] = [channelName("short-"), []];
    for (let last = 10; last <= 400; last += 10) {
      await publish(name, range(last - 9, last));
      if (last % 40 === 10) subscribers.push(subscribe(t, name, { rewind: 50 }));
    }
    for (const subscriber of subscribers) {
      const first = await subscriber.first("a publication", Boolean);
      assert.ok(first <= 398, `it begins with ${first}`);
      await subscriber.receives(range(first, 400));
    }
  });
}

for (const { subscribe, prefix, title } of KINDS) {
  test(`${title}: with client_history = "none", only the backend gets the past`, async (t) => {
    const name = channelName(`${prefix}closed-`);
    // With a subscriber, the window of the gateway has the publications.
    const live = subscribe(t, name, OTHER_EPOCH);
    await live.opened();
    const [first, last] = await publish(name, [1, 2]);
    await live.receives(["gap expired", 1, 2]);
    const late = [withOffset(first, 0), first, last].map((start) => subscribe(t, name, start));
    for (const subscriber of late) await subscriber.opened();
    await publish(name, [3]);
    for (const subscriber of late) await subscriber.receives(["gap expired", 3]);

    await subscribe(t, name, { rewind: 1 }).receives([subscribe === socket ? "refused 403" : "refused forbidden_history"]);
    assert.deepEqual(await refusal(await withToken({ subscribe: [name] }, `channels/${name}/history`)), [403, "forbidden_history"]);
    assert.deepEqual(numbers(await read(name)), [1, 2, 3]);
  });
}
