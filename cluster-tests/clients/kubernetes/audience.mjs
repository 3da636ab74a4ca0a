// Clients of one channel for scripts/kubernetes: half of them pusher-js with pusher-resume.js, half EventSources
// without any help. When all have subscribed, numbers are published until SIGINT. The exit status is 1 unless
// every client has received every number once and in order.
//
//   DUNLIN_URL=... PUSHER_APP_SECRET=... node audience.mjs CLIENTS

import { once } from "node:events";
import { setTimeout as pace } from "node:timers/promises";
import { EventSource } from "eventsource";
import Pusher from "pusher-js";
import { resume } from "../../../docs/examples/pusher-resume.js";
import { app, channelName, publisher, reach, server } from "../support.mjs";
import { eventually } from "../wait.mjs";

const PUBLISH_EVERY_MS = 250;
const CONNECT_EVERY_MS = 20;
const SETTLE_MS = 30_000;
const channel = channelName();

/** What one client has seen. */
class Client {
  numbers = [];
  gaps = 0;
  hasGivenUp = false;
  /** Time until the first subscription. */
  waitedMs;
  #start = performance.now();

  subscribed() {
    if (this.waitedMs === undefined) this.waitedMs = performance.now() - this.#start;
    else console.log("reconnected");
  }
}

function socket(client) {
  const pusher = resume(new Pusher(app.key, reach(server)));
  pusher.connection.bind("state_change", ({ current }) => (client.hasGivenUp = ["disconnected", "failed"].includes(current)));
  pusher
    .subscribe(channel)
    .bind("pusher:subscription_succeeded", () => client.subscribed())
    .bind("dunlin:gap", () => (client.gaps += 1))
    .bind("number", (number) => client.numbers.push(Number(number)));
}

function stream(client) {
  const source = new EventSource(new URL(`/app/${app.key}/sse?channel=${channel}`, server));
  // A stream that is sent to another gateway opens, too, and ends at once.
  let opened;
  source.addEventListener("open", () => (opened = setTimeout(() => client.subscribed(), PUBLISH_EVERY_MS)));
  source.addEventListener("error", () => {
    clearTimeout(opened);
    client.hasGivenUp = source.readyState === EventSource.CLOSED;
  });
  source.addEventListener("gap", () => (client.gaps += 1));
  source.addEventListener("number", ({ data }) => client.numbers.push(Number(data)));
}

let isStopped = false;
void once(process, "SIGINT").then(() => (isStopped = true));

const clients = Array.from({ length: Number(process.argv[2]) }, () => null);
for (const index of clients.keys()) {
  clients[index] = new Client();
  (index % 2 ? stream : socket)(clients[index]);
  await pace(CONNECT_EVERY_MS);
}
const count = (fits) => clients.filter(fits).length;
const waiting = () => count((client) => client.waitedMs === undefined);
const givenUp = () => count((client) => client.hasGivenUp);
await eventually(() => `${waiting()} clients to subscribe; ${givenUp()} gave up`, () => waiting() === 0, { ms: SETTLE_MS });
const waits = clients.map((client) => client.waitedMs).sort((left, right) => left - right);
console.log(`subscribed: 99% within ${Math.ceil(waits[Math.ceil(waits.length * 0.99) - 1])} ms`);

const backend = publisher({ timeout: 10_000 });
let published = 0;
let failures = 0;
/** Repeats a request that has failed, with the same idempotency key, as a careful backend does. */
async function publish(number) {
  const event = { channel, name: "number", data: number, idempotency_key: number };
  const fail = () => void (failures += 1);
  await eventually(`publication ${number}`, () => backend.triggerBatch([event]).catch(fail), { ms: SETTLE_MS });
}
while (!isStopped) {
  published += 1;
  await publish(String(published));
  await pace(PUBLISH_EVERY_MS);
}
const hasEnded = (client) => client.hasGivenUp || client.numbers.includes(published);
await eventually("the last number", () => clients.every(hasEnded), { ms: SETTLE_MS }).catch((error) => console.log(error.message));

const sum = (of) => clients.reduce((total, client) => total + of(client), 0);
const faults = {
  missed: sum(({ numbers }) => published - new Set(numbers).size),
  repeated: sum(({ numbers }) => numbers.length - new Set(numbers).size),
  "out of order": sum(({ numbers }) => numbers.filter((number, index) => number < numbers[index - 1]).length),
  gaps: sum(({ gaps }) => gaps),
  "gave up": givenUp(),
};
const listed = Object.entries(faults).map(([name, number]) => `${number} ${name}`);
console.log(`${clients.length} clients, ${published} messages each: ${listed.join(", ")}; ${failures} requests sent again`);
process.exit(Object.values(faults).some(Boolean) ? 1 : 0);
