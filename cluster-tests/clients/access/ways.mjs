// The ways in. Each has the routes that it drives, the rows that it can try, and a function for each kind of action:
//
//   listen(attempt, past)  subscribes, perhaps from a position, and resolves to the wire
//   read(attempt)          resolves to the text of the answer about the history or the members
//   write(attempt)         publishes the marker, or manages
//
// `cannot` names why a way refuses a cell that the table may allow. It is tried all the same.

import { isBeforeFormat3, isBeforeRooms, isOlder } from "./attempt.mjs";
import { CentrifugeWire, Wire, http, signed } from "./wire.mjs";

const isOfCentrifuge = (credential) => credential.startsWith("c-");
const isOfBackend = (credential) => /secret|api-key/.test(credential);
const isOfKey = (credential) => !isOfCentrifuge(credential) && !isOfBackend(credential);
const isSigned = (credential) => ["signature", "forged"].includes(credential);
const isInvalid = (credential) => ["expired", "foreign", "revoked", "blocked"].includes(credential);
const position = ({ epoch, offset }) => `${epoch}-${offset}`;
const needsFormat3 = ({ app, credential }) => isBeforeFormat3 && (!app.hasCentrifuge || ["c-token", "id-api-key"].includes(credential)) && "it needs format 3";

function subscribe(attempt, past) {
  const { me: user, token, credential, app, action } = attempt;
  const secret = { signature: app.secret, forged: "another secret" }[credential];
  return attempt.pusher({ user, secret, token, ...(past && (action === "rewind" ? { rewind: 5 } : { recover: position(past) })) });
}

const pusher = {
  name: "Pusher's protocol",
  routes: ["/app/{key}"],
  tries: ({ credential, action }) => isOfKey(credential) && ["subscribe", "resume", "rewind", "members", "send"].includes(action),
  listen: subscribe,
  read: async (attempt) => (await subscribe(attempt)).text,
  async write(attempt) {
    const wire = await subscribe(attempt);
    await wire.send("client-e", { text: attempt.marker }, attempt.channel);
    await wire.ask("pusher:ping", {});
  },
};

const eventStream = {
  name: "an event stream",
  routes: ["/app/{key}/sse"],
  tries: ({ credential, action }) => isOfKey(credential) && !isSigned(credential) && ["subscribe", "resume", "rewind"].includes(action),
  cannot: ({ channel, credential, owner }) =>
    (channel.startsWith("presence-") && (isBeforeRooms || !channel.startsWith("presence-count")) && "it is never a listed member") || (isInvalid(credential) && "it refuses an invalid token also for an open channel") || (isOlder && owner && "0.2.0 has no users here"),
  async listen(attempt, past) {
    const { app, channel, token, action } = attempt;
    const query = new URLSearchParams({ channel, ...(token && { token }), ...(past && (action === "rewind" ? { rewind: 5 } : { last_event_id: position(past) })) });
    const wire = attempt.keep(new Wire().stream(`/app/${app.key}/sse?${query}`));
    wire.isSubscribed = (await wire.next("the head", ({ status }) => status)).status === 200;
    return wire;
  },
};

/** Calls Pusher's API with the secret or the token of a credential. */
function call({ app, credential, token }, path, body, prefix = `/apps/${app.id}`) {
  const json = body && JSON.stringify(body);
  if (credential.endsWith("secret")) return signed(credential === "secret" ? app : { ...app, secret: "another secret" }, prefix + path, json);
  return http(prefix + path, { body: json, headers: token && { authorization: `Bearer ${token}` } });
}

const ofChannel = ({ channel }) => `/channels/${encodeURIComponent(channel)}`;
const event = ({ channel, marker }) => ({ name: "e", channel, data: JSON.stringify(marker) });
const callsApi = (credential) => credential.endsWith("secret") || (isOfKey(credential) && !isSigned(credential));

const pusherApi = {
  name: "Pusher's API",
  routes: ["events", "channels/{name}/history", "channels/{name}/users", "channels/{name}/clear_history", "users/{user}/terminate_connections"].map((route) => `/apps/{id}/${route}`),
  tries: ({ credential, action }) => callsApi(credential) && ["history", "members", "publish", "manage"].includes(action),
  cannot: ({ credential, action }) => ((credential === "none" || isInvalid(credential)) && "it needs a valid credential") || (action === "members" && isOfKey(credential) && "only backends list users"),
  read: async (attempt) => (await call(attempt, `${ofChannel(attempt)}/${attempt.action === "history" ? "history" : "users"}`)).text,
  write(attempt) {
    if (attempt.action === "publish") return call(attempt, "/events", event(attempt));
    return call(attempt, attempt.owner ? `/users/${attempt.owner}/terminate_connections` : `${ofChannel(attempt)}/clear_history`, {});
  },
};

const pusherBatch = {
  name: "a batch of Pusher's API",
  routes: ["/apps/{id}/batch_events"],
  tries: ({ credential, action }) => callsApi(credential) && action === "publish",
  write: (attempt) => call(attempt, "/batch_events", { batch: [event(attempt)] }),
};

const withoutApp = {
  name: "the path of Python's SDK",
  routes: ["/users/{user}/terminate_connections"],
  tries: ({ credential, action }) => callsApi(credential) && action === "manage",
  cannot: ({ owner }) => (!owner && "it only disconnects") || (isOlder && "0.2.0 lacks it"),
  write: (attempt) => call(attempt, `/users/${attempt.owner ?? attempt.me}/terminate_connections`, {}, ""),
};

const blocking = {
  name: "a block by Pusher's API",
  routes: ["/apps/{id}/users/{user}/revoke"],
  tries: ({ app, credential, action }) => app === "revocable" && callsApi(credential) && action === "manage",
  cannot: ({ owner }) => !owner && "it only concerns users",
  write: (attempt) => call(attempt, `/users/${attempt.owner ?? attempt.me}/revoke`, { block_s: 60 }),
};

/** These routes show names, numbers and the event of a cache channel. */
const pusherLists = {
  name: "the lists of Pusher's API",
  routes: ["/apps/{id}/channels", "/apps/{id}/channels/{name}"],
  tries: ({ credential, action }) => callsApi(credential) && action === "members",
  cannot: ({ credential }) => isOfKey(credential) && "only backends list channels",
  /** That a presence channel has a user stands for the marker. */
  async read(attempt) {
    const paths = [ofChannel(attempt), "/channels"].map((path) => call(attempt, path));
    const [one, all] = (await Promise.all(paths)).map(({ text }) => text);
    const isShown = one.includes('"occupied":true') || all.includes(JSON.stringify(attempt.channel));
    return isShown && (attempt.credential !== "secret" || /^presence-(?!count)/.test(attempt.channel)) ? attempt.marker : "";
  },
};

function centrifuge(form) {
  const isUni = form.startsWith("uni_");
  const connect = async (attempt, subs) => {
    const { app, token, credential, me } = attempt;
    const name = credential === "c-cookie" ? me : "";
    return attempt.keep(await CentrifugeWire.open(app, form, { token, name, subs }));
  };
  const subscription = (attempt, past) => {
    const user = { "c-granted": attempt.me, "c-widened": attempt.me, "c-stolen": "another", "c-borrowed": "another" }[attempt.credential];
    return { channel: attempt.channel, token: user && attempt.subscriptionToken(user), ...(past && { ...past, recover: true, recoverable: true }) };
  };
  const ask = async (attempt, command) => {
    const [wire, { channel, state }] = [await connect(attempt), attempt];
    const before = [{ subscribe: subscription(attempt) }, { unsubscribe: { channel } }].slice(0, { in: 1, out: 2 }[state] ?? 0);
    await wire.ask(...before, command(wire));
    return wire.text;
  };
  return {
    name: `Centrifuge over ${form}`,
    form,
    routes: ["{app}/connection/{{transport}}", "{app}/emulation"],
    tries: ({ credential, action }) => isOfCentrifuge(credential) && (!isUni || action === "wish"),
    cannot: needsFormat3,
    async listen(attempt, past) {
      const { channel, action, me } = attempt;
      const request = subscription(attempt, past);
      // The server subscribes a client to its personal channel, and takes the position from the connect command.
      const wire = await connect(attempt, action === "wish" || (past && channel === `#${me}`) ? { [channel]: request } : undefined);
      wire.isSubscribed = Boolean(wire.connected?.subs?.[channel]) || (action !== "wish" && (await wire.ask({ subscribe: request })));
      return wire;
    },
    async read(attempt) {
      const { channel, action } = attempt;
      return ask(attempt, () => (action === "history" ? { history: { channel, limit: 10 } } : { presence: { channel } }));
    },
    write: (attempt) => ask(attempt, ({ raw }) => ({ publish: { channel: attempt.channel, data: raw(attempt.marker) } })),
  };
}

function serverApi(name, end, wrap) {
  const KEYS = { "api-key": { isById: false }, "id-api-key": { isById: true }, "wrong-api-key": { key: "another key" } };
  const send = async (attempt, method, request) => (await attempt.api(...wrap(method, request), KEYS[attempt.credential])).text;
  return {
    name,
    routes: [`{app}/api${end}`, `/apps/{id}/api${end.replace("{{method}}", "{method}")}`],
    cannot: needsFormat3,
    tries: ({ credential }) => credential.endsWith("api-key"),
    read: (attempt) => send(attempt, attempt.action === "history" ? "history" : "presence", { channel: attempt.channel, limit: 10 }),
    write(attempt) {
      const { action, channel, owner, marker: data } = attempt;
      if (action === "manage") return owner ? send(attempt, "disconnect", { user: owner }) : send(attempt, "history_remove", { channel });
      return name.includes("batch") ? send(attempt, "broadcast", { channels: [channel], data }) : send(attempt, "publish", { channel, data });
    },
  };
}

export const FORMS = ["websocket", "websocket+protobuf", "http_stream", "http_stream+protobuf", "sse", "uni_websocket", "uni_http_stream", "uni_sse"];

export const WAYS = [
  pusher,
  eventStream,
  pusherApi,
  pusherBatch,
  pusherLists,
  withoutApp,
  blocking,
  ...FORMS.map(centrifuge),
  serverApi("the server API", "/{{method}}", (method, request) => [method, request]),
  serverApi("a batch of the server API", "/{{method}}", (method, request) => ["batch", { commands: [{ [method]: request }] }]),
  serverApi("the older server API", "", (method, params) => ["", { method, params }]),
];
