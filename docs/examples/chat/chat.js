// The page of the chat: one connection, two rooms. Messages are only inserted as text,
// never as HTML.

import config from "./config.js";
import { resume } from "./pusher-resume.js";

const ROWS_MAX = 500;
/** How many earlier messages a new member sees. */
const REWIND = 50;
/** Milliseconds between typing events, and until a typing user without a new event is removed. */
const TYPING_MS = { between: 2_000, shown: 4_000 };
const STATES = {
  initialized: "not connected",
  connecting: "connecting…",
  connected: "connected",
  reconnecting: "connection lost, connecting again…",
  unavailable: "no connection, trying again…",
  disconnected: "disconnected",
  failed: "this browser cannot connect",
};

const byId = (id) => document.getElementById(id);
const part = (inside, role) => inside.querySelector(`[data-role=${role}]`);

/** An element with a role for styles and tests. */
function element(tag, role, text) {
  const made = document.createElement(tag);
  made.dataset.role = role;
  made.textContent = text;
  return made;
}

/** The first letter of a name, in a colour computed from the name. */
function badge(user) {
  const made = element("span", "badge", [...user][0].toUpperCase());
  made.style.setProperty("--hue", [...user].reduce((sum, letter) => (sum * 31 + letter.codePointAt(0)) % 360, 7));
  made.setAttribute("aria-hidden", "true");
  return made;
}

byId("enter").addEventListener("submit", (event) => {
  event.preventDefault();
  const user = byId("name").value.trim();
  if (!user) return;
  byId("enter").hidden = true;
  byId("chat").hidden = false;
  const pusher = connect(user);
  const rooms = [...document.querySelectorAll(".room")].map((section) => openRoom(pusher, section, user));
  showMembers(rooms[0], user);
  showTyping(pusher, rooms[0], user);
  part(rooms[0].section, "text").focus();
});

/** Connects, and shows the state of the connection. */
function connect(user) {
  const pusher = resume(new window.Pusher(config.key, {
    cluster: "",
    wsHost: config.host,
    wsPort: config.port,
    forceTLS: false,
    enabledTransports: ["ws"],
    channelAuthorization: { endpoint: "auth", params: { name: user } },
  }));
  let reason = "";
  const show = (state) => {
    byId("state").dataset.state = state;
    byId("state").textContent = state === "disconnected" && reason ? reason : STATES[state];
    if (state === "connected") return;
    for (const section of document.querySelectorAll(".room[data-state=live]")) section.dataset.state = "waiting";
  };
  pusher.connection.bind("error", ({ error }) => (reason = error?.data?.message ?? ""));
  pusher.connection.bind("state_change", ({ current }) => show(current));
  // pusher-js keeps the state "connected" until it retries; this event comes at once.
  pusher.connection.bind("connecting_in", () => show("reconnecting"));
  show(pusher.connection.state);
  return pusher;
}

/** Subscribes to a room, shows its messages, and sends new ones. */
function openRoom(pusher, section, user) {
  const channel = pusher.subscribeFrom(section.dataset.channel, { rewind: REWIND });
  const [log, form, input, result] = ["log", "form", "text", "result"].map((role) => part(section, role));

  const show = (kind, ...parts) => {
    const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
    const row = document.createElement("li");
    row.dataset.kind = kind;
    row.append(...parts);
    log.append(row);
    if (log.children.length > ROWS_MAX) log.firstChild.remove();
    // Do not scroll if the user is reading older messages.
    if (atEnd) log.scrollTop = log.scrollHeight;
    return row;
  };

  channel.bind("message", ({ user: from, text, at }) => {
    const time = element("time", "time", new Date(at).toLocaleTimeString([], { timeStyle: "short" }));
    const row = show("message", badge(from), element("b", "user", from), time, element("p", "said", text));
    row.classList.toggle("own", from === user);
  });
  channel.bind("dunlin:gap", () => show("gap", "Some messages may be missing here."));
  channel.bind("pusher:subscription_succeeded", () => (section.dataset.state = "live"));
  channel.bind("pusher:subscription_error", ({ status, error }) => {
    section.dataset.state = "refused";
    result.textContent = `This room is closed to you (${status ?? "no answer"}: ${error ?? "unknown"}). Load the page again to retry.`;
  });

  // One request at a time, to keep the order.
  let sent = Promise.resolve();
  const send = async (text) => {
    try {
      const body = new URLSearchParams({ name: user, room: channel.name, text });
      const answer = await fetch("message", { method: "POST", body });
      if (!answer.ok) throw new Error((await answer.json()).error);
      result.textContent = "";
    } catch (error) {
      result.textContent = `Not sent: ${error.message}.`;
      input.value ||= text;
    }
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const text = input.value.trim();
    if (!text) return;
    input.value = "";
    sent = sent.then(() => send(text));
  });
  return { section, channel, show };
}

/** Shows the members, and a note when one joins or leaves. */
function showMembers({ channel, show }, user) {
  const list = () => {
    const users = [];
    channel.members.each(({ id }) => users.push(id));
    users.sort((one, other) => one.localeCompare(other));
    byId("count").textContent = channel.members.count;
    byId("members").replaceChildren(...users.map((id) => {
      const row = document.createElement("li");
      row.dataset.user = id;
      row.append(badge(id), id === user ? `${id} (you)` : id);
      return row;
    }));
  };
  channel.bind("pusher:subscription_succeeded", list);
  channel.bind("pusher:member_added", ({ id }) => (list(), show("note", `${id} has joined`)));
  channel.bind("pusher:member_removed", ({ id }) => (list(), show("note", `${id} has left`)));
}

/** Shows the users that are typing, from client events, until they send a message or pause. */
function showTyping(pusher, { section, channel: room }, user) {
  // In the channel of the room, these events would fill the history and be rewound.
  const channel = pusher.subscribe("presence-typing");
  channel.bind("pusher:subscription_succeeded", () => (part(section, "typing").dataset.state = "live"));
  const typing = new Map();
  const show = () => {
    const users = [...typing.keys()];
    const verb = users.length === 1 ? "is" : "are";
    part(section, "typing").textContent = users.length ? `${users.join(", ")} ${verb} typing…` : "";
  };
  const forget = (id) => {
    clearTimeout(typing.get(id));
    typing.delete(id);
    show();
  };
  channel.bind("client-typing", (_, { user_id: id }) => {
    if (id === user) return;
    clearTimeout(typing.get(id));
    typing.set(id, setTimeout(forget, TYPING_MS.shown, id));
    show();
  });
  room.bind("message", ({ user: id }) => forget(id));
  channel.bind("pusher:member_removed", ({ id }) => forget(id));

  let sentAt = 0;
  part(section, "text").addEventListener("input", ({ target }) => {
    const due = target.value && Date.now() - sentAt > TYPING_MS.between;
    if (due && channel.subscribed && channel.trigger("client-typing", {})) sentAt = Date.now();
  });
  part(section, "form").addEventListener("submit", () => (sentAt = 0));
}
