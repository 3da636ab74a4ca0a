import { randomUUID } from "node:crypto";
import cookieSession from "cookie-session";
import express from "express";
import jwt from "jsonwebtoken";

const { DUNLIN_APP = "", DUNLIN_URL = "http://127.0.0.1:6001", SESSION_SECRET = randomUUID(), PORT = 8080 } = process.env;
const [, appId, appKey, appSecret] = DUNLIN_APP.match(/^(.+?):(.+?):(.+)$/) ?? [];
if (!appSecret) throw new Error("set DUNLIN_APP to ID:KEY:SECRET");

/** @type {Map<string, number>} The end of each ban, in seconds since 1970. Keep this in your database. */
const bans = new Map();

/** Names become parts of channel patterns, so they must not contain `*`. @param {unknown} name */
const isName = (name) => typeof name === "string" && /^[a-z0-9]{1,20}$/.test(name);

const app = express();
app.use(express.static("public"), express.json(), cookieSession({ secret: SESSION_SECRET, sameSite: "lax" }));

app.post("/login", (request, response) => {
  const user = request.body?.name;
  if (!isName(user)) return response.sendStatus(400);
  request.session = { user };
  response.json({ user, url: `${DUNLIN_URL.replace("http", "ws")}/app/${appKey}/connection/websocket` });
});

app.use("/api", (request, response, next) => {
  const user = request.session?.user;
  if (!user) return response.sendStatus(401);
  if ((bans.get(user) ?? 0) > Date.now() / 1000) return response.sendStatus(403);
  response.locals.user = user;
  next();
});

app.post("/api/token", (_, response) => {
  const { user } = response.locals;
  const claims = {
    sub: user,
    subscribe: [`private-user.${user}`, "presence-room.*"],
    client_events: ["presence-room.*"],
  };
  response.json(jwt.sign(claims, appSecret, { keyid: appKey, expiresIn: "10m" }));
});

app.listen(Number(PORT), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log(`App ${appId} runs at http://127.0.0.1:${PORT}`);
});

/** @param {string} method @param {object} parameters @returns {Promise<any>} */
async function dunlin(method, parameters, attempts = 5) {
  try {
    const response = await fetch(`${DUNLIN_URL}/apps/${appId}/api/${method}`, {
      method: "POST",
      headers: { "X-API-Key": appSecret },
      body: JSON.stringify(parameters),
      signal: AbortSignal.timeout(10_000),
    });
    // An answer with the status 200 can contain an error too.
    const { result, error } = response.ok ? await response.json() : { error: [response.status, await response.text()] };
    if (error) throw new Error(`${method}: ${JSON.stringify(error)}`);
    return result;
  } catch (error) {
    if (attempts === 1) throw error;
    await new Promise((resolve) => setTimeout(resolve, 1000));
    return dunlin(method, parameters, attempts - 1);
  }
}

/** @param {string} channel @param {object} data */
const publish = (channel, data) => dunlin("publish", { channel, data, idempotency_key: randomUUID() });

/** @type {{ id: number, to: string, text: string }[]} Keep these in your database. */
const notifications = [];
let lastId = Date.now();

app.post("/api/wave", async (request, response) => {
  const to = request.body?.name;
  if (!isName(to)) return response.sendStatus(400);
  const notification = { id: ++lastId, to, text: `${response.locals.user} waves at you` };
  notifications.push(notification);
  response.json(await publish(`private-user.${to}`, notification));
});

app.post("/api/notifications", (_, response) => {
  response.json(notifications.filter(({ to }) => to === response.locals.user));
});

app.post("/api/say", async (request, response) => {
  const text = request.body?.text;
  if (typeof text !== "string" || !text || text.length > 2000) return response.sendStatus(400);
  response.json(await publish("presence-room.lobby", { user: response.locals.user, text }));
});

app.post("/api/ban", async (request, response) => {
  const user = request.body?.name;
  if (response.locals.user !== "admin") return response.sendStatus(403);
  if (!isName(user)) return response.sendStatus(400);
  const end = Math.floor(Date.now() / 1000) + 3600;
  bans.set(user, end);
  response.json(await dunlin("block_user", { user, expire_at: end }));
});
