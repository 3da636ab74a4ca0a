// What clients and backends have done and received, in the terms of the metrics of traffic. The ledger knows no
// protocol, so the same action must give the same counts in each.

import { agree, Page, seconds, withoutZeros } from "./pages.mjs";

const API = { route: /^\/apps\/|\/api/ };
/** The counters, with the labels by which they are compared, and the series that the ledger knows. */
const COUNTERS = {
  dunlin_connects_total: [["type", "result"]],
  dunlin_disconnects_total: [["type", "reason"]],
  dunlin_connection_duration_seconds_count: [[]],
  dunlin_channel_subscribes_total: [["result"]],
  dunlin_channel_unsubscribes_total: [["reason"]],
  dunlin_publishes_total: [["source", "result"]],
  dunlin_idempotent_repeats_total: [[]],
  dunlin_messages_sent_total: [["type"]],
  dunlin_recoveries_total: [["result"]],
  dunlin_gaps_announced_total: [["reason"]],
  dunlin_auth_failures_total: [[]],
  dunlin_rate_limit_triggered_total: [["limiter"]],
  dunlin_websocket_errors_total: [["kind"]],
  dunlin_slow_consumers_total: [["action"]],
  dunlin_http_requests_total: [["code"], API],
  dunlin_http_request_duration_seconds_count: [[], API],
};

let [sent, counts, start] = [0, {}];
/** All clients that were accepted. */
export const clients = [];

/** The data of a new message. Its mark is found in the bytes of any protocol. */
export const message = (padding = "") => ({ mark: `MARK${++sent}.`, padding });
export const received = ({ wire }) => wire.text.match(/MARK\d+\./g)?.length ?? 0;

export function count(name, labels = "", times = 1) {
  const sums = (counts[`dunlin_${name}`] ??= {});
  sums[labels] = (sums[labels] ?? 0) + times;
}

/** Counts from zero, after something that the clients cannot count. */
export async function restart() {
  [counts, start] = [{}, await Page.read()];
  for (const client of clients) client.known = received(client);
}

/** Ends the clients that a failed step has left, so that the next step can pass. */
export async function clear() {
  if (open().length === 0) return;
  for (const client of open()) client.vanish();
  await agree((page) => ({ clients: [page.sum("dunlin_connected_clients"), 0] }));
  await restart();
}

/** A connection. `type`: the label of its transport. `at`: the name of its gateway. */
export class Client {
  channels = new Set();
  known = 0;

  constructor(wire, type, at) {
    Object.assign(this, { wire, type, at });
  }

  /** `result`: what the gateway has answered. */
  connected(result) {
    count("connects_total", `${this.type} ${result}`);
    this.result = result;
    if (result === "ok") [this.openedAt] = [seconds(), clients.push(this)];
    else this.wire.close();
    return this;
  }

  subscribed(channel, isOk = true) {
    count("channel_subscribes_total", isOk ? "ok" : "refused");
    if (isOk) this.channels.add(channel);
    return isOk;
  }

  unsubscribed(channel, reason = "client") {
    count("channel_unsubscribes_total", reason);
    this.channels.delete(channel);
  }

  /** Ends the connection, with a close frame if the transport has one. */
  close() {
    if (this.wire.socket) this.wire.socket.close();
    else this.wire.close();
    this.ended(this.wire.socket ? "client_closed" : "client_gone");
  }

  /** Breaks the connection. */
  vanish() {
    this.wire.close();
    this.ended("client_gone");
  }

  /** Waits until the gateway has ended the connection. */
  async isEnded(reason) {
    await this.wire.when("the end", () => this.wire.isClosed, 60_000);
    this.ended(reason);
  }

  ended(reason) {
    count("disconnects_total", `${this.type} ${reason}`);
    count("connection_duration_seconds_count");
    count("channel_unsubscribes_total", "disconnect", this.channels.size);
    this.lasted = seconds() - this.openedAt;
  }
}

export const open = () => clients.filter(({ lasted }) => lasted === undefined);

/** Adds up a number of each client, by a text of it. */
export function tally(all, key, number = () => 1) {
  const sums = {};
  for (const client of all) sums[key(client)] = (sums[key(client)] ?? 0) + number(client);
  return withoutZeros(sums);
}

/** Waits until all metrics of traffic are what the clients have counted. */
export function balanced() {
  return agree((page) => {
    counts.dunlin_messages_sent_total = tally(clients, ({ type }) => type, (client) => received(client) - client.known);
    const now = new Page([...page.series.values()].flat());
    const followed = new Set(open().flatMap(({ at, channels }) => [...channels].map((channel) => `${at} ${channel}`)));
    const channels = tally([...followed], (pair) => pair.split(" ")[0]);
    return {
      ...Object.fromEntries(Object.entries(COUNTERS).map(([name, [keys, only]]) => [name, [page.by(name, keys, only), withoutZeros(counts[name] ?? {})]])),
      clients: [now.by("dunlin_connected_clients", ["process", "type"]), tally(open(), ({ at, type }) => `${at} ${type}`)],
      subscriptions: [now.by("dunlin_subscriptions", ["process"]), tally(open(), ({ at }) => at, (client) => client.channels.size)],
      channels: [now.by("dunlin_active_channels", ["process"]), channels],
      "Sockudo's channels": [now.by("sockudo_active_channels", [], { process: "g1" })[""], channels.g1],
    };
  }, start);
}
