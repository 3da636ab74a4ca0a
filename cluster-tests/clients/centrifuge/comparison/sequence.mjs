// Draws a sequence of client commands, calls of the server API and answers of proxies from a seed. About a third of the
// steps have one flaw: a field that is missing, empty, in other letter case or of another type.

/** The options of each namespace, in the words of Centrifugo. */
const history = { history_size: 4, history_ttl: "300s" };
const open = { allow_subscribe_for_client: true, allow_publish_for_client: true, allow_history_for_client: true, allow_presence_for_client: true };
export const NAMESPACES = {
  plain: { ...open, allow_subscribe_for_anonymous: true, allow_user_limited_channels: true },
  kept: { ...open, ...history, force_recovery: true, allow_tags_filter: true },
  chosen: { ...open, ...history, allow_recovery: true, allow_positioning: true },
  latest: { ...open, ...history, force_recovery: true, force_recovery_mode: "cache" },
  room: { presence: true, join_leave: true, allow_subscribe_for_client: true, allow_publish_for_subscriber: true, allow_presence_for_subscriber: true },
  asked: { ...history, subscribe_proxy_enabled: true, publish_proxy_enabled: true, allow_history_for_subscriber: true },
  closed: {},
};

/** Each server puts its own values in place of these. */
export const [EPOCH, CLIENT] = ["<epoch>", "<client>"];
/** A time far ahead, and one long ago. */
const [LATER, PAST] = [4_000_000_000, 1_000_000];

class Draw {
  constructor(seed) {
    this.state = seed;
  }

  /** A number from 0 to below 1, by Mulberry32. */
  next() {
    let mixed = (this.state = (this.state + 0x6d2b79f5) | 0);
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  }

  chance(part) {
    return this.next() < part;
  }

  pick(...all) {
    return all[Math.floor(this.next() * all.length)];
  }

  /** Each of these fields with this chance. */
  some(part, fields) {
    return Object.fromEntries(Object.entries(fields).filter(() => this.chance(part)));
  }
}

/** The objects of a value with the path of each key. The insides of payloads and the keys of maps are data. */
function places(value, path = []) {
  if (typeof value !== "object" || value === null || ["data", "info", "meta"].includes(path.at(-1))) return [];
  return Object.keys(value).flatMap((key) => [{ owner: value, key, path: [...path, key] }, ...places(value[key], [...path, key])]);
}

/** Puts one flaw into a value, and describes it. Protobuf has only missing and empty fields. */
function spoil(draw, value, isProtobuf) {
  const place = draw.pick(...places(value));
  if (!place) return undefined;
  const { owner, key, path } = place;
  const old = owner[key];
  const kind = draw.pick("missing", "empty", ...(isProtobuf ? [] : ["null", "case", "type"]));
  if (kind === "empty") owner[key] = Array.isArray(old) ? [] : { string: "", number: 0, boolean: false, object: {} }[typeof old];
  else if (kind === "null") owner[key] = null;
  else if (kind === "type") owner[key] = draw.pick(...["7", 7, 1.5, -1, true, [], {}, ["a"]].filter((other) => JSON.stringify(other) !== JSON.stringify(old)));
  else if (Array.isArray(owner)) owner.splice(key, 1);
  else delete owner[key];
  if (kind === "case" && !Array.isArray(owner)) owner[draw.pick(key.toUpperCase(), key[0].toUpperCase() + key.slice(1))] = old;
  return { kind, path: path.join("."), value: owner[key] };
}

export function sequence(seed) {
  const draw = new Draw(seed);
  const users = [`a${seed}`, draw.pick(`a${seed}`, `b${seed}`, `b${seed}`, "")];
  const isProtobuf = users.map(() => draw.chance(0.4));
  const named = () => `${draw.pick("", "", "", "", "", "$")}${draw.pick(...Object.keys(NAMESPACES))}:s${seed}x`;
  const channels = [named(), named(), draw.pick(`s${seed}x`, `none:s${seed}x`, `plain:s${seed}x#${users[0]}`)];
  const channel = () => channels[draw.pick(0, 0, 0, 0, 0, 1, 1, 2)];
  const data = () => draw.pick({ n: 1 }, { Name: "ü" }, [1], "text", 5);
  const position = () => ({ offset: draw.pick(0, 0, 1, 2, 9), epoch: draw.pick(EPOCH, EPOCH, EPOCH, "", "other") });
  const end = () => draw.pick(LATER, LATER, LATER, PAST);
  const override = () => draw.some(0.4, { force_recovery: { value: draw.chance(0.5) }, force_positioning: { value: true }, force_push_join_leave: { value: true } });
  const ofSubscription = () => draw.some(0.25, { info: { a: 1 }, data: data(), b64info: "Mg==", override: override() });
  const ofConnection = () => draw.some(0.2, { info: { b: 2 }, meta: { c: 3 }, expire_at: end(), channels: [channel()], subs: { [channel()]: ofSubscription() } });
  const ofPublish = () => draw.some(0.2, { tags: { kind: draw.pick("a", "b") }, skip_history: true, idempotency_key: "k", version: draw.pick(1, 2) });
  const page = () => ({ channel: channel(), ...draw.some(0.6, { limit: draw.pick(-1, 1, 2, 10) }), ...draw.some(0.3, { since: position(), reverse: true }) });
  const answer = (result) =>
    draw.pick(...Array(6).fill({ result }), { error: { code: draw.pick(103, 403, 1000), message: "no", ...draw.some(0.3, { temporary: true }) } }, { disconnect: { code: draw.pick(4000, 4501), reason: "no" } });

  const connect = (sub) => {
    const request = draw.some(0.2, { name: "app", version: "1", data: data(), subs: { [channel()]: { recover: true, ...position() } } });
    if (draw.chance(0.3)) return { command: { connect: request }, answer: answer({ user: sub, ...ofConnection(), ...draw.some(0.3, { data: data() }) }) };
    return { command: { connect: request }, claims: { sub, ...ofConnection(), ...draw.some(0.2, { exp: end(), nbf: PAST, iat: PAST }) } };
  };
  const subscribe = (sub) => {
    const filter = { key: "kind", cmp: draw.pick("eq", "neq"), val: "a" };
    const request = { channel: channel(), ...draw.some(0.25, { recoverable: true, positioned: true, join_leave: true, data: data() }), ...draw.some(0.1, { tf: filter }) };
    const command = { subscribe: { ...request, ...(draw.chance(0.3) && { recover: true, ...position() }) } };
    if (draw.chance(0.7)) return { command, answer: answer({ ...ofSubscription(), ...draw.some(0.1, { expire_at: end() }) }) };
    return { command, claims: { sub, channel: request.channel, ...ofSubscription(), ...draw.some(0.2, { exp: end(), expire_at: end() }) } };
  };
  const commands = [
    subscribe,
    subscribe,
    subscribe,
    () => ({ command: { unsubscribe: { channel: channel() } } }),
    () => ({ command: { publish: { channel: channel(), data: data() } }, answer: answer(draw.some(0.3, { data: data(), skip_history: true })) }),
    () => ({ command: { history: page() } }),
    () => ({ command: { [draw.pick("presence", "presence_stats")]: { channel: channel() } } }),
    () => ({ command: { rpc: { method: draw.pick("buy", "buy", "shop:buy"), data: data() } }, answer: answer({ data: data() }) }),
    (sub) => {
      const name = channel();
      const claims = { sub, ...draw.some(0.7, { exp: end() }) };
      return draw.pick({ command: { refresh: {} }, claims }, { command: { sub_refresh: { channel: name } }, claims: { ...claims, channel: name } });
    },
  ];
  const user = () => draw.pick(...users.filter(Boolean));
  const target = () => ({ user: user(), ...draw.some(0.2, { client: CLIENT }) });
  const publish = () => ["publish", { channel: channel(), data: data(), ...ofPublish() }];
  const calls = [
    publish,
    publish,
    publish,
    publish,
    () => ["broadcast", { channels: [channels[0], channels[2]], data: data(), ...ofPublish() }],
    () => ["subscribe", { ...target(), channel: channel(), ...ofSubscription(), ...draw.some(0.15, { expire_at: LATER, recover_since: position() }) }],
    () => ["unsubscribe", { ...target(), channel: channel() }],
    () => ["history", page()],
    () => [draw.pick("presence", "presence_stats", "history_remove"), { channel: channel() }],
    () =>
      draw.pick(
        ["disconnect", { ...target(), ...draw.some(0.4, { disconnect: { code: 4000, reason: "again" }, whitelist: [CLIENT] }) }],
        ["refresh", { ...target(), ...draw.some(0.5, { expire_at: end(), expired: true }) }],
        ["channels", { pattern: `*s${seed}x*` }],
        ["info", {}],
      ),
  ];

  const ofClient = (client, make, part) => {
    const step = { client, ...make(users[client]) };
    const where = draw.chance(part) && draw.pick(...["command", "claims", "answer"].filter((key) => step[key]));
    step[where || "command"] = structuredClone(step[where || "command"]);
    const flaw = where ? { where, ...spoil(draw, step[where], where === "command" && isProtobuf[client]) } : undefined;
    // Centrifugo crashes if a proxy sends a subscription that is null. No client sends one.
    return flaw?.kind === "null" && /^(connect|result)\.subs\.[^.]*$/.test(flaw.path) ? ofClient(client, make, part) : { ...step, flaw };
  };
  const ofBackend = () => {
    const [method, params] = draw.pick(...calls)();
    const route = draw.pick("method", "method", "line", "batch");
    const body = { method: params, line: { ...draw.some(0.3, { id: 3 }), method, params }, batch: { commands: [{ [method]: params }] } }[route];
    const flaw = draw.chance(0.25) ? { where: "call", ...spoil(draw, body, false) } : undefined;
    // Centrifugo would give an order without a user to the anonymous clients of all sequences.
    if (flaw?.path?.endsWith("user")) params.client = CLIENT;
    else if (params.user && flaw?.kind !== "case" && [method, "params"].includes(flaw?.path?.split(".").at(-1))) return ofBackend();
    return { method, path: { method: `/api/${method}`, line: "/api", batch: "/api/batch" }[route], body, flaw };
  };
  const steps = users.map((_, client) => ofClient(client, connect, 0.25));
  while (steps.length < 14) steps.push(draw.chance(0.55) ? ofClient(draw.pick(0, 1), draw.pick(...commands), 0.2) : ofBackend());
  return { seed, isProtobuf, steps };
}
