// An app that revokes tokens: its backend, and its clients with the real libraries.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Centrifuge } from "centrifuge";
import { EventSource } from "eventsource";
import Pusher from "pusher-js";
import WebSocket from "ws";
import { resume } from "../../../docs/examples/pusher-resume.js";
import { resume as resumeStream } from "../../../docs/examples/sse-resume.js";
import { Inbox, documented, publisher, reach } from "../support.mjs";
import { now, tokenOptions } from "../tokens/support.mjs";
import { eventually } from "../wait.mjs";
import { SHOP, table, token } from "./servers.mjs";

export const CONFIG = table(SHOP, "revocable_for_s = 600");
export const tokenOf = (sub, subscribe = ["*"], iat = now()) => token({ sub, iat, exp: iat + 600, subscribe, publish: subscribe });

/** Sends a request with Pusher's SDK. Resolves to the status and the body. */
export async function post({ at }, path, body) {
  const sdk = publisher({ at, appId: SHOP.id, key: SHOP.key, secret: SHOP.secret });
  const answer = await sdk.post({ path, body }).catch((error) => error);
  return { status: answer.status, text: answer.body && answer.text ? await answer.text() : answer.body };
}

/** Repeats a request after 503, as the manual asks. */
async function insist(gateway, path, body) {
  const succeeds = async () => {
    const { status, text } = await post(gateway, path, body);
    assert.ok([200, 503].includes(status), `${status} ${text}`);
    return status === 200;
  };
  await eventually(path, succeeds, { ms: 60_000 });
}

export const revoke = (gateway, user, body = {}) => insist(gateway, `/users/${user}/revoke`, body);
export const publish = (gateway, channel, text) => insist(gateway, "/events", { name: "e", channel, data: JSON.stringify(text) });

const streamUrl = ({ at }, channel) => `${at.origin}/app/${SHOP.key}/sse?channel=${channel}`;
const ofManual = new Function("pusher", "fetchToken", `${documented("js", "tokens")[3]}; return token;`);

/** Each connects, subscribes to the channels, tells `got` about subscriptions and messages, and returns its way to close. */
const LIBRARIES = {
  "pusher-js"({ at }, channels, fetchToken, got) {
    const pusher = resume(new Pusher(SHOP.key, { ...reach(at), ...tokenOptions(() => stored()) }));
    const stored = ofManual(pusher, fetchToken);
    for (const channel of channels) pusher.subscribe(channel).bind("e", got).bind("pusher:subscription_succeeded", () => got(channel));
    return () => pusher.disconnect();
  },
  "centrifuge-js"({ at }, channels, getToken, got) {
    const client = new Centrifuge(`ws://${at.host}/app/${SHOP.key}/connection/websocket`, { websocket: WebSocket, getToken });
    client.on("error", () => {});
    for (const channel of channels) {
      client.newSubscription(channel).on("publication", ({ data }) => got(data)).on("subscribed", () => got(channel)).on("error", () => {}).subscribe();
    }
    client.connect();
    return () => client.disconnect();
  },
  // A page that opens another stream at its last id, when the browser has given up.
  EventSource(gateway, channels, fetchToken, got) {
    const [sources, stop] = [new Map(), new AbortController()];
    const open = async (channel, last) => {
      const url = `${streamUrl(gateway, channel)}&token=${await fetchToken()}${last ? `&last_event_id=${last}` : ""}`;
      if (stop.signal.aborted) return;
      const source = new EventSource(url);
      sources.set(channel, source);
      source.addEventListener("open", () => got(channel));
      source.addEventListener("position", ({ lastEventId }) => (last = lastEventId));
      source.addEventListener("e", ({ data, lastEventId }) => ((last = lastEventId), got(JSON.parse(data))));
      source.addEventListener("error", ({ code }) => {
        if (source.readyState === source.CLOSED && code !== 403) sleep(2000, null, stop).then(() => open(channel, last), () => {});
      });
    };
    channels.forEach((channel) => open(channel));
    return () => (stop.abort(), sources.forEach((source) => source.close()));
  },
  "sse-resume.js"(gateway, channels, token, got) {
    const streams = channels.map((channel) => {
      const stream = resumeStream(streamUrl(gateway, channel), { token });
      stream.addEventListener("open", () => got(channel));
      stream.addEventListener("e", ({ data }) => got(JSON.parse(data)));
      return stream;
    });
    return () => streams.forEach((stream) => stream.close());
  },
};
export const NAMES = Object.keys(LIBRARIES);

/** A client. Its `items` are the names of the channels as they are confirmed, and the data of messages. */
export function client(t, name, gateway, channels, fetchToken) {
  const self = new Inbox();
  self.name = name;
  self.close = LIBRARIES[name](gateway, channels, async () => fetchToken(), (item) => self.push(item));
  self.has = (item) => self.first(`${item} at ${name}`, (other) => other === item, 60_000);
  self.subscribed = () => Promise.all(channels.map(self.has)).then(() => self);
  t?.after(self.close);
  return self;
}
