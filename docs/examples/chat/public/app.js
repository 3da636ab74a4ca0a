import { Centrifuge, UnauthorizedError } from "centrifuge";

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {{ message: string }} error */
const showError = ({ message }) => (element("error").textContent = message);

/** Calls the backend. @param {string} path */
async function post(path, fields = {}) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(path, { method: "POST", headers, body: JSON.stringify(fields) });
  // After these errors from getToken, the client stops. After any other, it tries again.
  if (response.status === 401) throw new UnauthorizedError("Reload the page, and log in again.");
  if (response.status === 403) throw new UnauthorizedError("You may not do this.");
  if (!response.ok) throw new Error(`The backend has answered ${response.status}.`);
  return response.json();
}

/** @param {string} id @param {(fields: object) => Promise<unknown>} send */
function onSubmit(id, send) {
  const form = /** @type {HTMLFormElement} */ (element(id));
  const [input, button] = /** @type {HTMLInputElement[]} */ ([...form.elements]);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    element("error").textContent = "";
    input.readOnly = button.disabled = true;
    await send({ [input.name]: input.value }).then(() => form.reset(), showError);
    input.readOnly = button.disabled = false;
  });
}

/** @type {{ user: string, url: string }} */
const { user, url } = await new Promise((resolve) => onSubmit("login", (fields) => post("/login", fields).then(resolve)));
element("login").remove();

const client = new Centrifuge(url, { getToken: () => post("/api/token") });
client.on("connecting", () => (element("state").textContent = "Connecting…"));
client.on("connected", () => (element("state").textContent = `Connected as ${user}`));
client.on("disconnected", ({ reason }) => (element("state").textContent = `Disconnected: ${reason}`));
client.connect();

/** Adds a row to a list, once, in the order of the numbers. @param {string} id @param {number} number @param {string} text */
function addRow(id, number, text) {
  const row = document.createElement("li");
  row.textContent = text; // never innerHTML: the text comes from other users
  row.dataset.number = String(number);
  const next = [...element(id).querySelectorAll("li")].find((other) => Number(other.dataset.number) >= number);
  if (next?.dataset.number !== row.dataset.number) element(id).insertBefore(row, next ?? null);
}

async function loadNotifications() {
  for (const { id, text } of await post("/api/notifications")) addRow("notifications", id, text);
}

const inbox = client.newSubscription(`private-user.${user}`);
inbox.on("publication", ({ data }) => addRow("notifications", data.id, data.text));
inbox.on("subscribed", ({ recovered }) => recovered || loadNotifications().catch(showError));
inbox.subscribe();

onSubmit("wave", (fields) => post("/api/wave", fields));

/** @param {import("centrifuge").PublicationContext} publication */
const showMessage = ({ offset = 0, data }) => addRow("messages", offset, `${data.user}: ${data.text}`);

const room = client.newSubscription("presence-room.lobby", { joinLeave: true });
room.on("publication", (publication) => publication.info || showMessage(publication));
room.on("subscribed", ({ recovered }) => {
  if (recovered) return;
  element("messages").replaceChildren();
  room.history({ limit: 50, reverse: true }).then(({ publications }) => publications.forEach(showMessage), showError);
});
room.subscribe();

onSubmit("say", (fields) => post("/api/say", fields));

/** @type {Map<string, string | null>} The user of each connection; null after it has left. */
const members = new Map();

/** @param {string} connection @param {string | null} name */
function setMember(connection, name) {
  members.set(connection, name);
  element("members").textContent = [...new Set(members.values())].filter(Boolean).sort().join(", ");
}

async function loadMembers() {
  members.clear();
  const { clients } = await room.presence();
  // Joins and leaves that have arrived meanwhile win over the list.
  for (const info of Object.values(clients)) if (!members.has(info.client)) setMember(info.client, info.user);
}

room.on("subscribed", () => loadMembers().catch(showError));
room.on("join", ({ info }) => setMember(info.client, info.user));
room.on("leave", ({ info }) => setMember(info.client, null));

let typedAt = 0;
let typingTimer = 0;

room.on("publication", ({ info }) => {
  if (!info || info.user === user) return;
  element("typing").textContent = `${info.user} is typing…`;
  clearTimeout(typingTimer);
  typingTimer = window.setTimeout(() => (element("typing").textContent = ""), 3000);
});

element("say").addEventListener("input", () => {
  if (room.state !== "subscribed" || Date.now() - typedAt < 2000) return;
  typedAt = Date.now();
  room.publish({}).catch(showError);
});

client.on("disconnected", async () => {
  const { status } = await fetch("/api/token", { method: "POST" });
  if (status === 403) element("state").textContent = "You are banned.";
});

element("moderation").hidden = user !== "admin";
onSubmit("ban", (fields) => post("/api/ban", fields));
