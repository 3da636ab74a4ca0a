// The same client and the same backend in each protocol.
//
//   subscribe(app, wish)     resolves to a wire, with the number of channels in `served`
//   messages(item)           the data of the messages in an item of a wire, and "gap" where some are missing
//   send(wire, channel, data)   publishes as the client
//   number(wire, channel)    resolves to the number of members or subscribers that the client knows
//   publish(app, events)     publishes as the backend, in one request, and resolves to whether that is accepted
//
// A wish has `channels`, and may have `token`, `from` (a position), `last` (a number of earlier messages),
// `origin`, `filter` and `counts`.

import { CentrifugeWire, PusherWire, Wire, http, near, signed } from "./wire.mjs";

const from = (origin) => Object.assign(new URL(near), { headers: origin && { origin } });
const textOf = ({ epoch, offset }) => `${epoch}-${offset}`;

const pusher = {
  async subscribe(app, { channels, token: auth, from: position, last, origin }) {
    const wire = new PusherWire(from(origin)).websocket(`/app/${app.key}?protocol=7`);
    const { event, data } = await wire.next("a greeting", ({ event }) => event);
    if (event !== "pusher:connection_established") return Object.assign(wire, { served: 0 });
    wire.id = JSON.parse(data).socket_id;
    if (channels[0]?.startsWith("#")) await wire.ask("pusher:signin", { auth, user_data: "{}" });
    const answers = () => wire.items.filter(({ event }) => /subscription_(succeeded|error)/.test(event));
    for (const [at, channel] of channels.entries()) {
      await wire.send("pusher:subscribe", { channel, auth, recover: position ?? true, rewind: last });
      // Commands behind an unverified token are limited.
      if (at === 0) await wire.next("the first answer", () => answers().length > 0);
    }
    await wire.when("all answers", () => wire.isClosed || answers().length === channels.length);
    return Object.assign(wire, { served: answers().filter(({ event }) => event.endsWith("succeeded")).length });
  },
  messages: ({ event, data }) => (event === "dunlin:gap" ? ["gap"] : /^(message|client-)/.test(event) ? [JSON.parse(data)] : []),
  joined: ({ event, data }) => event === "pusher_internal:member_added" && JSON.parse(data).user_id,
  async send(wire, channel, data) {
    await wire.send("client-message", JSON.stringify(data), channel);
    await wire.ask("pusher:ping", {});
  },
  async number(wire) {
    const count = wire.items.findLast(({ event }) => event === "pusher_internal:subscription_count");
    return count && JSON.parse(count.data).subscription_count;
  },
  async publish(app, events) {
    const all = events.map(({ name = "message", channels, data }) => ({ name, data: JSON.stringify(data), ...(events.length > 1 ? { channel: channels[0] } : { channels }) }));
    const [path, body] = events.length > 1 ? ["batch_events", { batch: all }] : ["events", all[0]];
    return (await signed(app, `/apps/${app.id}/${path}`, JSON.stringify(body))).status === 200;
  },
};

const centrifuge = {
  async subscribe(app, { channels, token, from: position, last, origin, filter }) {
    const wire = await CentrifugeWire.open(app, "websocket", { token }, from(origin));
    const wish = { ...(position && { ...position, recover: true }), tf: filter && { key: "topic", cmp: "eq", val: filter } };
    for (let at = 0; at < channels.length; at += 200) {
      await wire.ask(...channels.slice(at, at + 200).map((channel) => ({ subscribe: { channel, join_leave: channel.startsWith("presence-"), ...wish } })));
    }
    await wire.when("all answers", () => !wire.connected || wire.isClosed || wire.items.filter(({ id }) => id > 1).length === channels.length);
    if (last) await wire.ask({ history: { channel: channels[0], limit: last, reverse: true } });
    return Object.assign(wire, { served: wire.items.filter(({ subscribe }) => subscribe).length });
  },
  messages({ subscribe, history, push }) {
    const hasGap = (subscribe?.was_recovering && !subscribe.recovered) || push?.unsubscribe?.code === 2500;
    const publications = (subscribe ?? history)?.publications ?? (push?.pub ? [push.pub] : []);
    return [...(hasGap ? ["gap"] : []), ...publications.map(({ data }) => data)];
  },
  joined: ({ push }) => push?.join?.info.user,
  send: (wire, channel, data) => wire.ask({ publish: { channel, data } }),
  async number(wire, channel) {
    await wire.ask({ presence_stats: { channel } });
    return wire.items.findLast(({ presence_stats }) => presence_stats)?.presence_stats.num_clients;
  },
  async publish(app, events) {
    const all = events.map(({ name, channels, data }) => ({ channels, data, tags: name && { event: name } }));
    const [method, body] = events.length > 1 ? ["batch", { commands: all.map((broadcast) => ({ broadcast })) }] : ["broadcast", all[0]];
    const { status, text } = await http(`/apps/${app.id}/api/${method}`, { body: JSON.stringify(body), headers: { "x-api-key": app.secret } });
    return status === 200 && !text.includes('"error"');
  },
};

const stream = {
  async subscribe(app, { channels, token, from: position, last, origin, counts }) {
    const given = Object.entries({ token, last_event_id: position && textOf(position), rewind: last, subscription_count: counts, envelope: true });
    const query = new URLSearchParams([...channels.map((channel) => ["channel", channel]), ...given.filter(([, value]) => value)]);
    const wire = new Wire().stream(`/app/${app.key}/sse?${query}`, { headers: origin && { origin } });
    const { status } = await wire.next("the head", ({ status }) => status);
    if (status === 200) await wire.next("a position", () => wire.text.includes("dunlin:position"));
    return Object.assign(wire, { served: wire.text.includes("dunlin:position") ? channels.length : 0 });
  },
  messages: ({ event, data, earliest }) => (earliest ? ["gap"] : event ? [JSON.parse(data)] : []),
  number: async (wire) => wire.items.findLast(({ count }) => count)?.count,
};

export const PROTOCOLS = { pusher, centrifuge, stream };
