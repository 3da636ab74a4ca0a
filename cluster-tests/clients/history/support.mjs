// Backends and subscribers for the tests of histories. They use different gateways, if there are two.

import assert from "node:assert/strict";
import { SignJWT } from "jose";
import { resume } from "../../../docs/examples/pusher-resume.js";
import { resume as resumeStream } from "../../../docs/examples/sse-resume.js";
import { Inbox, app, channelName, gateways, publisher, pusherClient } from "../support.mjs";

export const backend = publisher();
export const OTHER_EPOCH = "00000000000000ab-1";

export const range = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => first + index);
export const withOffset = (position, offset) => position.replace(/\d+$/, offset);
export const numbers = (page) => page.publications.map(({ data }) => Number(data));

/** Publishes each value in order. Returns their positions. */
export async function publish(channel, values) {
  const positions = [];
  for (let at = 0; at < values.length; at += 10) {
    const events = values.slice(at, at + 10).map((value) => ({ channel, name: "e", data: String(value), info: "position" }));
    const { batch } = await (await backend.triggerBatch(events)).json();
    positions.push(...batch.map(({ position }) => position));
  }
  return positions;
}

export const read = async (channel, params = {}) => (await backend.get({ path: `/channels/${channel}/history`, params })).json();
export const clear = async (channel) => (await backend.post({ path: `/channels/${channel}/clear_history`, body: {} })).json();

/** Follows `next` to the end. `direction` is `before` or `after`. */
export async function pages(channel, direction, params) {
  const all = [await read(channel, params)];
  while (all.at(-1).next !== null) {
    assert.ok(all.length < 100, "the pages do not end");
    all.push(await read(channel, { ...params, [direction]: all.at(-1).next }));
  }
  return all;
}

export function token(claims, valid = "5m") {
  return new SignJWT(claims).setProtectedHeader({ alg: "HS256", kid: app.key }).setExpirationTime(valid).sign(Buffer.from(app.secret));
}

/** A request of a page to the API. */
export async function withToken(claims, path, options = {}) {
  const headers = { authorization: `Bearer ${await token(claims)}`, origin: "https://page.example" };
  return fetch(new URL(`/apps/${app.id}/${path}`, gateways.at(-1)), { ...options, headers });
}

export const refusal = async (response) => [response.status, (await response.json()).code];

export const streamUrl = (query, at = gateways.at(-1)) => new URL(`/app/${app.key}/sse?${new URLSearchParams(query)}`, at);

/** What a subscriber has received: numbers, and texts such as `gap expired` and `refused 403`. */
class Subscriber extends Inbox {
  opens = new Inbox();
  isTruncated = false;

  opened(times = 1) {
    return this.opens.when("the subscription", (all) => all.length >= times);
  }

  async receives(expected, ms) {
    await this.when(`${expected.length} items`, (all) => all.length >= expected.length, ms).catch(() => {});
    assert.deepEqual(this.items, expected);
  }
}

/** Subscribes with pusher-js. `start` is the argument of `subscribeFrom`, if any. */
export function socket(t, name, start, { at = gateways.at(-1) } = {}) {
  const user = name.startsWith("presence-") ? { user_id: channelName() } : undefined;
  const customHandler = ({ socketId }, done) => done(null, backend.authorizeChannel(socketId, name, user));
  const client = resume(pusherClient(t, { at, channelAuthorization: { customHandler } }).client);
  const channel = start ? client.subscribeFrom(name, start) : client.subscribe(name);
  const subscriber = Object.assign(new Subscriber(), { client, channel, user });
  channel.bind("e", (data) => subscriber.push(Number(data)));
  channel.bind("dunlin:gap", ({ reason }) => subscriber.push(`gap ${reason}`));
  channel.bind("dunlin:truncated", () => (subscriber.isTruncated = true));
  channel.bind("pusher:cache_miss", () => subscriber.push("miss"));
  channel.bind("pusher:subscription_error", ({ status }) => subscriber.push(`refused ${status}`));
  channel.bind("pusher:subscription_succeeded", () => subscriber.opens.push(true));
  return subscriber;
}

/** Subscribes with sse-resume.js, to one channel or a list of them. */
export function stream(t, name, start, { at, ...options } = {}) {
  const names = [name].flat();
  const past = Object.entries(typeof start === "string" ? { last_event_id: start } : { ...start });
  const url = streamUrl([...names.map((channel) => ["channel", channel]), ...past], at);
  const source = resumeStream(url, { token: () => token({ subscribe: names }), ...options });
  t.after(() => source.close());
  const subscriber = new Subscriber();
  source.addEventListener("e", ({ data }) => subscriber.push(Number(data)));
  source.addEventListener("gap", ({ data }) => subscriber.push(`gap ${JSON.parse(data).reason}`));
  source.addEventListener("dunlin:position", ({ data }) => (subscriber.isTruncated ||= data.includes('"truncated":true')));
  source.addEventListener("refused", ({ data }) => subscriber.push(`refused ${JSON.parse(data).code}`));
  source.addEventListener("open", () => subscriber.opens.push(true));
  return subscriber;
}

/** Each transport with the prefixes of the channels that it has. */
export const KINDS = [
  ...["", "private-", "cache-"].map((prefix) => [stream, prefix]),
  ...["", "private-", "cache-", "presence-"].map((prefix) => [socket, prefix]),
].map(([subscribe, prefix]) => ({ subscribe, prefix, title: `${subscribe.name}, ${prefix}channel` }));
