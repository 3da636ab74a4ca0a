// Publishes to many channels twice a second until SIGINT, for scripts/kubernetes. Then prints the longest
// time in milliseconds for which one channel has delivered nothing at one gateway.
//
//   DUNLIN_URL=... DUNLIN_URLS=... PUSHER_APP_SECRET=... node pauses.mjs

import { once } from "node:events";
import { EventSource } from "eventsource";
import { app, channelName, gateways, publisher } from "../support.mjs";
import { eventually } from "../wait.mjs";

/** Enough for every node to own some. */
const CHANNELS = 30;
const PUBLISH_EVERY_MS = 500;

const channels = Array.from({ length: CHANNELS }, channelName);
let longestMs = 0;
const streams = gateways.flatMap((gateway) => channels.map((channel) => {
  const stream = { receivedAt: undefined };
  new EventSource(new URL(`/app/${app.key}/sse?channel=${channel}`, gateway)).addEventListener("tick", () => {
    longestMs = Math.max(longestMs, performance.now() - (stream.receivedAt ?? Infinity));
    stream.receivedAt = performance.now();
  });
  return stream;
}));

const backend = publisher({ timeout: 3000 });
setInterval(() => channels.forEach((channel) => backend.trigger(channel, "tick", {}).catch(() => {})), PUBLISH_EVERY_MS);
await eventually("a message in each channel", () => streams.every(({ receivedAt }) => receivedAt));
console.log("served");
await once(process, "SIGINT");
console.log(Math.ceil(Math.max(longestMs, ...streams.map(({ receivedAt }) => performance.now() - receivedAt))));
process.exit(0);
