// Shared by the tests of tokens: keys, a server of key sets, a Dunlin of their own, and the routes
// that take a token.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SignJWT } from "jose";
import { freePort } from "../port.mjs";
import { Inbox, RawClient, app, documented, unless, within } from "../support.mjs";

/** A test that runs the program. */
export const test = unless(!process.env.DUNLIN && "DUNLIN is not set to the path of the binary");
/** Long enough for several fetches of a key set. */
export const WAIT_TIMEOUT_MS = 90_000;
export const now = () => Math.floor(Date.now() / 1000);

/** A function that signs claims with `jose`. */
export function signer(key, header, usual = {}) {
  return (claims, more) => new SignJWT({ iat: now(), exp: now() + 600, ...usual, ...claims }).setProtectedHeader({ ...header, ...more }).sign(key);
}

export const appToken = signer(Buffer.from(app.secret), { alg: "HS256", kid: app.key });
/** The settings of an issuer without its keys, and claims that they accept for `CHANNEL`. */
export const ISSUER = { issuer: "https://id.example", audience: "shop", subscribe: ["private-user.{sub}"], publish: ["private-user.{sub}"] };
export const CLAIMS = { iss: ISSUER.issuer, aud: "shop", sub: "42" };
export const CHANNEL = "private-user.42";

export function newKey(alg = "ES256", { usual = CLAIMS, modulusLength = 2048 } = {}) {
  const type = { RS: "rsa", ES: "ec", Ed: "ed25519" }[alg.slice(0, 2)];
  const pair = generateKeyPairSync(type, { modulusLength, namedCurve: `P-${alg.slice(2)}` });
  const header = { alg, kid: randomUUID() };
  const jwk = { ...pair.publicKey.export({ format: "jwk" }), use: "sig", ...header };
  return { ...pair, header, jwk, pem: pair.publicKey.export({ type: "spki", format: "pem" }), sign: signer(pair.privateKey, header, usual) };
}

/** Serves HTTP on loopback until the end of the test. Resolves to the origin. */
export async function listen(t, handler) {
  const listener = createServer(handler);
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close().closeAllConnections());
  return `http://127.0.0.1:${listener.address().port}`;
}

/** Serves `keys` as a key set. While `fault` is set, it answers instead. */
export async function keyServer(t, ...keys) {
  const self = { keys, fault: null, fetches: new Inbox() };
  self.url = await listen(t, (_, response) => {
    self.fetches.push(performance.now());
    if (self.fault) self.fault(response);
    else response.end(JSON.stringify({ keys: self.keys.map(({ jwk }) => jwk) }));
  });
  return self;
}

/** A configuration with the app of the tests. An issuer is an object, or its TOML. */
export function config(...issuers) {
  const table = (name, keys) => [`[[${name}]]`, ...Object.entries(keys).map(([key, value]) => `${key} = ${JSON.stringify(value)}`)].join("\n");
  const tables = issuers.map((issuer) => (typeof issuer === "string" ? issuer : table("apps.issuers", issuer)));
  const text = [table("apps", app), ...tables].join("\n");
  assert.doesNotMatch(text, /jwks_url = "(?!http:\/\/127\.0\.0\.1:)/, "keys come only from loopback");
  return text;
}

/** Runs a command of the program. */
export function run(args, input = "") {
  return new Promise((resolve) => {
    const child = execFile(process.env.DUNLIN, args, { env: {} }, (_, stdout, stderr) => resolve({ code: child.exitCode, stdout, stderr }));
    // A command can fail before it reads.
    child.stdin.on("error", () => {}).end(input);
  });
}

/** Runs `dunlin token check` with a configuration. */
export async function check(text, token) {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-tokens-"));
  writeFileSync(join(folder, "dunlin.toml"), text);
  return run(["token", "check", "--config", join(folder, "dunlin.toml")], token).finally(() => rmSync(folder, { recursive: true }));
}

/** Starts `dunlin server` with a configuration. */
export async function dunlin(t, text, variables = {}) {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-tokens-"));
  const [at, admin] = (await Promise.all([freePort(), freePort()])).map((port) => new URL(`http://127.0.0.1:${port}`));
  const file = join(folder, "dunlin.toml");
  const env = { DUNLIN_DATA: join(folder, "data"), DUNLIN_LISTEN: at.host, DUNLIN_ADMIN: admin.host, ...variables };
  let child, ended;
  const self = {
    at,
    admin,
    log: "",
    configure(toml) {
      writeFileSync(`${file}.new`, toml);
      renameSync(`${file}.new`, file);
    },
    async start() {
      child = spawn(process.env.DUNLIN, ["server", "--config", file], { env });
      child.stderr.on("data", (data) => (self.log += data));
      ended = once(child, "close");
      await within("the server", Promise.race([once(child.stdout, "data"), ended.then(() => assert.fail(self.log))]), WAIT_TIMEOUT_MS);
    },
    stop: (signal = "SIGKILL") => (child.kill(signal), ended),
    command: (...args) => run([...args, "--admin", admin.host]),
    metrics: async () => (await fetch(`${admin}metrics`)).text(),
  };
  t.after(() => self.stop().then(() => rmSync(folder, { recursive: true })));
  self.configure(text);
  await self.start();
  return self;
}

/** The options for pusher-js and Echo from the documentation. */
export const tokenOptions = new Function("token", `${documented("js", "tokens")[0]}; return options;`);

/** A WebSocket whose `ask` sends a command, and resolves to the event and the data of its answer. */
export async function connect(t, at, key = app.key) {
  const client = new RawClient(t, `/app/${key}`, at);
  client.id = (await client.established()).socket_id;
  client.ask = async (name, request, channel) => {
    const before = client.frames.items.length;
    client.socket.send(JSON.stringify({ event: name, data: request, channel }));
    const isAnswer = ({ event }, index) => index >= before && /error|succe|accepted/.test(event);
    const { event, data } = await client.frames.first(`the answer to ${name}`, isAnswer, WAIT_TIMEOUT_MS);
    return { event, ...(typeof data === "string" ? JSON.parse(data) : data) };
  };
  client.join = async (channel, auth, more) => {
    const { status, code = 200 } = await client.ask("pusher:subscribe", { channel, auth, ...more });
    return status ?? code;
  };
  return client;
}

/** Each route that takes a token, as a function that resolves to a status or code, and the error. */
export function routes(t, { at }, token, channel = CHANNEL, { id, key } = app) {
  const http = (path, body, headers = { authorization: `Bearer ${token}` }) => async () => {
    const answer = await fetch(new URL(path, at), { headers, ...(body && { method: "POST", body: JSON.stringify(body) }) });
    return [answer.status, await (answer.ok ? answer.body.cancel() : answer.text())];
  };
  const socket = (event, data) => async () => {
    const client = await connect(t, at, key);
    const answer = await client.ask(event, data);
    client.socket.close();
    return [answer.event.endsWith("error") ? (answer.status ?? answer.code) : 200, JSON.stringify(answer)];
  };
  const [event, stream] = [{ name: "e", channel, data: "x" }, `/app/${key}/sse?channel=${encodeURIComponent(channel)}`];
  return {
    publish: http(`/apps/${id}/events`, event),
    batch: http(`/apps/${id}/batch_events`, { batch: [event] }),
    history: http(`/apps/${id}/channels/${channel}/history`),
    stream: http(stream),
    query: http(`${stream}&token=${encodeURIComponent(token)}`, undefined, {}),
    subscribe: socket("pusher:subscribe", { channel, auth: token }),
    signin: socket("pusher:signin", { auth: token }),
    refresh: socket("dunlin:token", { token }),
  };
}

/** Checks the status of all routes. Signing in and refreshing name no channel. Resolves to the answers. */
export function expectAll(status, all, what = "") {
  const expect = async ([name, route]) => {
    const [actual, text] = await route();
    const withoutChannel = status === 401 ? 4009 : 200;
    assert.equal(actual, ["signin", "refresh"].includes(name) ? withoutChannel : status, `${what} at ${name}: ${actual} ${text}`);
    return text;
  };
  return Promise.all(Object.entries(all).map(expect));
}
