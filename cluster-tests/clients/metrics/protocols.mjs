// The same actions in each protocol. Each enters into the ledger what its answer says, and returns that.

import { CentrifugeWire, PusherWire, Wire, http, jwt, signed } from "../access/wire.mjs";
import { Client, count } from "./ledger.mjs";
import { processes } from "./pages.mjs";

export const [main, small] = ["main", "small"].map((id) => ({ id, key: `${id}-key`, secret: `${id}-secret`, apiKey: `${id}-api-key` }));

export const token = (user, secret = "the secret of the identity provider") => jwt(secret, { iss: "provider", sub: user, exp: Math.floor(Date.now() / 1000) + 3600 });
export const urlOf = (name) => new URL(processes[name].url);

/** The result of a connection that has this status or close code. */
function refusal(code, text = "") {
  if (code === 4100 || /over_capacity|server has reached/.test(text)) return "overload";
  return [429, 503, 4004, 3504].includes(code) ? "rate_limited" : "refused";
}

function resumed(client, cursor, isRecovered, missed) {
  if (!cursor) return;
  count("recoveries_total", isRecovered ? (missed ? "recovered" : "not_needed") : "gap");
  client.isRecovered = isRecovered;
}

class PusherClient extends Client {
  static async connect({ app = main, at = "g1", user, secret }) {
    const wire = new PusherWire(urlOf(at)).websocket(`/app/${secret ? "unknown" : app.key}?protocol=7`);
    const { event, data } = await wire.next("a greeting", (frame) => frame.event);
    const client = new PusherClient(wire, "websocket", at).connected(event === "pusher:error" ? refusal(data.code) : "ok");
    client.token = token(user);
    if (client.result === "ok") await wire.ask("pusher:signin", { auth: client.token });
    return client;
  }

  async subscribe(channel, cursor, missed) {
    const from = this.wire.items.length;
    const isOk = await this.wire.ask("pusher:subscribe", { channel, auth: this.token, recover: cursor ?? true });
    const { data } = this.wire.items.slice(from).find(({ event }) => /subscription_/.test(event));
    if (isOk) resumed(this, cursor, JSON.parse(data).recovered, missed);
    return this.subscribed(channel, isOk);
  }

  async unsubscribe(channel) {
    await this.wire.send("pusher:unsubscribe", { channel });
    this.unsubscribed(channel);
  }

  /** Only a refusal has an answer, and it comes before the pong. */
  async publish(channel, data) {
    const from = this.wire.items.length;
    await this.wire.send("client-said", data, channel);
    await this.wire.send("pusher:ping", {});
    await this.wire.next("the pong", ({ event }) => event === "pusher:pong", from);
    const error = this.wire.items.slice(from).find(({ event }) => event === "pusher:error");
    return published("client", error ? (/per second/.test(error.data.message) ? "rate_limited" : "refused") : "ok");
  }
}

class CentrifugeClient extends Client {
  #lastId = 100;

  static async connect({ app = main, at = "g1", user, secret }, form) {
    const wire = await CentrifugeWire.open(app, form, { token: token(user, secret) }, urlOf(at));
    const client = new CentrifugeClient(wire, form.includes("websocket") ? "websocket" : "eventsource", at);
    const status = wire.items.find((item) => item.status)?.status;
    return client.connected(wire.connected ? "ok" : refusal(wire.code === 3013 ? 4100 : (wire.code ?? status), wire.text));
  }

  async #ask(command) {
    const id = ++this.#lastId;
    await this.wire.send([{ id, ...command }]);
    return this.wire.next("a reply", (reply) => reply.id === id);
  }

  async subscribe(channel, cursor, missed) {
    const [epoch, offset] = cursor?.split("-") ?? [];
    const reply = await this.#ask({ subscribe: { channel, ...(cursor && { recover: true, epoch, offset: Number(offset) }) } });
    if (reply.subscribe) resumed(this, cursor, Boolean(reply.subscribe.recovered), missed);
    return this.subscribed(channel, !reply.error);
  }

  async unsubscribe(channel) {
    await this.#ask({ unsubscribe: { channel } });
    this.unsubscribed(channel);
  }

  async publish(channel, data) {
    const { error } = await this.#ask({ publish: { channel, data: this.wire.raw(data) } });
    return published("client", resultOf(error));
  }
}

/** Its channels are in its URL. */
async function stream({ app = main, at = "g1", user, secret, channels = ["lobby"], cursor, missed }) {
  const query = new URLSearchParams([...channels.map((channel) => ["channel", channel]), ["token", token(user, secret)]]);
  const wire = new Wire(urlOf(at)).stream(`/app/${app.key}/sse?${query}`, { headers: cursor && { "last-event-id": cursor } });
  const { status } = await wire.next("the head", (item) => item.status);
  await wire.when("the body", () => (status === 200 ? /^id: /m.test(wire.text) : wire.isClosed));
  const client = new Client(wire, "eventsource", at).connected(status === 200 ? "ok" : refusal(status, wire.text));
  if (status === 200) resumed(client, cursor, !wire.text.includes("event: gap"), missed);
  if (status === 200 || status === 403) for (const channel of channels) client.subscribed(channel, status === 200);
  return client;
}

/** `connect` resolves to a client that has tried to subscribe to `channels`. `missed`: whether it has missed anything since `cursor`. */
const commanding = (connect) => async (options) => {
  const client = await connect(options);
  for (const channel of client.result === "ok" ? (options.channels ?? []) : []) await client.subscribe(channel, options.cursor, options.missed);
  return client;
};
const centrifuge = (form) => commanding((options) => CentrifugeClient.connect(options, form));

/** Those whose clients can send commands. */
export const TWO_WAY = {
  Pusher: commanding((options) => PusherClient.connect(options)),
  Centrifuge: centrifuge("websocket"),
  "Centrifuge in Protobuf": centrifuge("websocket+protobuf"),
  "Centrifuge over HTTP": centrifuge("http_stream"),
};
export const PROTOCOLS = { ...TWO_WAY, "event streams": stream };

function published(source, result) {
  count("publishes_total", `${source} ${result}`);
  return result;
}

const resultOf = (error) => (error?.code ? ({ 100: "failed", 111: "rate_limited" }[error.code] ?? "refused") : "ok");

export function answered(response) {
  count("http_requests_total", `${response.status}`);
  count("http_request_duration_seconds_count");
  return response;
}

/** The APIs of backends. A publish has `channels` and `data`, or a `batch` of pairs of a channel and data. */
export const APIS = {
  async Pusher({ app = main, channels, data, batch, key, isForged }) {
    const event = (one) => ({ name: "said", data: JSON.stringify(one) });
    const [route, body] = batch ? ["batch_events", { batch: batch.map(([channel, one]) => ({ channel, ...event(one) })) }] : ["events", { channels, ...event(data) }];
    const { status, headers } = answered(await signed(isForged ? { ...app, secret: "guessed" } : app, `/apps/${app.id}/${route}`, JSON.stringify(body), key && { "idempotency-key": key }));
    const result = status === 200 ? "ok" : status === 429 ? "rate_limited" : status >= 500 ? "failed" : "refused";
    return { result: published("http", result), position: headers["dunlin-position"], copies: headers["dunlin-copies"] };
  },

  async Centrifuge({ app = main, channels, data, batch, key, isForged }) {
    const commands = batch?.map(([channel, one]) => ({ publish: { channel, data: one } }));
    const [method, body] = batch ? ["batch", { commands }] : channels.length > 1 ? ["broadcast", { channels, data }] : ["publish", { channel: channels[0], data, idempotency_key: key }];
    const headers = { "x-api-key": isForged ? "guessed" : app.apiKey };
    const { status, text } = answered(await http(`/app/${app.key}/api/${method}`, { body: JSON.stringify(body), headers }));
    const code = status === 200 ? Number(text.match(/"code":(\d+)/)?.[1]) : status;
    return { result: published("http", resultOf({ code })) };
  },
};
