// Edge cases of the protocol that no library reaches, over a plain WebSocket.

import assert from "node:assert/strict";
import { test } from "node:test";
import { RawClient, app, channelName, publisher } from "./support.mjs";

const MESSAGE_BYTES_MAX = 64 * 1024;
/** Enough connections to reach every worker of the server. */
const NEWCOMERS = 32;

/** Checks that a misbehaving client did not affect others. */
async function othersAreServed(t) {
  const newcomers = Array.from({ length: NEWCOMERS }, () => new RawClient(t));
  await Promise.all(newcomers.map(async (raw) => {
    await raw.established();
    await raw.roundTrip();
  }));
}

test("[P71] invalid text causes an error, and the connection stays open", async (t) => {
  const raw = new RawClient(t);
  await raw.established();
  const malformed = ["{", "", "null", "[]", "42", '"text"', "{}", '{"event":7}', '{"event":"pusher:subscribe"}', '{"event":"pusher:subscribe","data":{}}'];
  for (const text of malformed) raw.socket.send(text);
  await raw.roundTrip();
  const errors = raw.frames.items.filter(({ event }) => event === "pusher:error");
  assert.equal(errors.length, malformed.length);
  for (const { data } of errors) {
    assert.match(data.message, /./);
    assert.equal(data.code, null);
  }
});

test("[P72] a binary frame ends the connection with 1003", async (t) => {
  const raw = new RawClient(t);
  await raw.established();
  raw.socket.send(Buffer.from('{"event":"pusher:ping","data":{}}'), { binary: true });
  assert.equal((await raw.closed()).code, 1003);
  await othersAreServed(t);
});

test("[P73] 64 KiB is the largest message; one byte more ends the connection with 1009", async (t) => {
  const sized = (bytes) => {
    const text = (padding) => JSON.stringify({ event: "pusher:ping", data: {}, padding });
    return text("x".repeat(bytes - text("").length));
  };
  const raw = new RawClient(t);
  await raw.established();
  raw.socket.send(sized(MESSAGE_BYTES_MAX));
  await raw.frame("pusher:pong");
  raw.socket.send(sized(MESSAGE_BYTES_MAX + 1));
  assert.equal((await raw.closed()).code, 1009);
  await othersAreServed(t);
});

test("[P73] a message far over the limit ends the connection with 1009 as well", async (t) => {
  const raw = new RawClient(t);
  await raw.established();
  raw.socket.send("x".repeat(4 * 1024 * 1024));
  assert.equal((await raw.closed()).code, 1009);
  await othersAreServed(t);
});

for (const [what, path, code] of [
  ["[P68] an unknown path is refused with 4005", "/nowhere", 4005],
  ["[P68] a WebSocket at the page of `dunlin dev` is refused with 4005", "/", 4005],
  ["[P65] an unknown key is refused with 4001", "/app/no-such-key?protocol=7", 4001],
  ["[P69] an unsupported version is refused with 4007", `/app/${app.key}?protocol=99`, 4007],
  ["[P69] a version that is not a number is refused with 4006", `/app/${app.key}?protocol=abc`, 4006],
]) {
  test(`${what}, in an error frame and the close frame`, async (t) => {
    const raw = new RawClient(t, path);
    const closed = await raw.closed();
    assert.equal(closed.code, code);
    assert.deepEqual(raw.frames.items.map(({ event, data }) => [event, data.code]), [["pusher:error", code]]);
  });
}

test("[P1 P2] the version is optional", async (t) => {
  const raw = new RawClient(t, `/app/${app.key}`);
  const { socket_id, activity_timeout } = await raw.established();
  assert.match(socket_id, /^\d+\.\d+$/);
  assert.ok(activity_timeout > 0);
});

test("[P9] a repeated subscription is acknowledged again, and events arrive once", async (t) => {
  const raw = new RawClient(t);
  await raw.established();
  const name = channelName();
  await raw.subscribe(name);
  raw.send("pusher:subscribe", { channel: name });
  await raw.frames.when("two acknowledgements", (frames) => acknowledgements(frames, name) === 2);
  await deliversOnce(raw, name);
});

test("[P9] a subscription that is repeated before its acknowledgement delivers events once", async (t) => {
  const raw = new RawClient(t);
  await raw.established();
  const name = channelName();
  raw.send("pusher:subscribe", { channel: name });
  raw.send("pusher:subscribe", { channel: name });
  // One acknowledgement may answer both.
  await raw.frames.when("an acknowledgement", (frames) => acknowledgements(frames, name) >= 1);
  await deliversOnce(raw, name);
});

function acknowledgements(frames, name) {
  return frames.filter(({ event, channel }) => event === "pusher_internal:subscription_succeeded" && channel === name).length;
}

async function deliversOnce(raw, name) {
  await publisher().trigger(name, "e", "x");
  await publisher().trigger(name, "marker", "x");
  await raw.frame("marker", name);
  assert.equal(raw.frames.items.filter(({ event }) => event === "e").length, 1);
}
