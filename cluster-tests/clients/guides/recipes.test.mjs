// Follows each recipe by itself, from the file of `dunlin init` and the first two guides.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { setTimeout as lasts } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import pg from "pg";
import { freePort } from "../port.mjs";
import { dial, server, unless } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { BEFORE_RECIPES, blocks, follow } from "./code.mjs";
import { begin, logInAt, shows, submit, withoutOwnServer } from "./reader.mjs";

const { DATABASE_URL } = process.env;
const WAIT = { ms: 40_000 };

/** A network between pages and Dunlin, which can fail. */
async function network(t) {
  const sockets = new Set();
  const it = { isUp: true, losesAnswers: false, lostAnswers: 0, cut: () => ((it.isUp = false), sockets.forEach((socket) => socket.destroy())) };
  const proxy = createServer((near) => {
    if (!it.isUp) return near.destroy();
    const [far] = dial(server);
    sockets.add(near);
    far.on("data", () => it.losesAnswers && (it.lostAnswers++, near.destroy()));
    pipeline(near, far, near, () => sockets.delete(near));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => (it.cut(), proxy.close()));
  return Object.assign(it, { url: `http://127.0.0.1:${proxy.address().port}` });
}

unless(withoutOwnServer || (!DATABASE_URL && "DATABASE_URL is not set"))("the recipes", async (t) => {
  const me = await begin(t);
  const initial = readFileSync(join(me.folder, "dunlin.toml"), "utf8");
  const PORT = String(await freePort());
  const site = `http://127.0.0.1:${PORT}`;
  const pages = await network(t);
  const startBackend = () => me.backend("node", { PORT, SESSION_SECRET: "session" });
  async function read(recipe) {
    await me.closeWindows();
    const files = [...BEFORE_RECIPES, recipe].reduce(follow, { "dunlin.toml": initial });
    files["dunlin.toml"] = files["dunlin.toml"].replace("8080", PORT);
    // Only the pages use the network that fails.
    files["public/app.js"] = files["public/app.js"].replace("Centrifuge(url", `Centrifuge(url.replace("${server.host}", "${new URL(pages.url).host}")`);
    me.write(files);
    await me.restart();
    await startBackend();
  }
  const logIn = (name) => me.logIn(site, name);
  const post = (page, path, data = {}) => page.request.post(site + path, { data });
  const succeeds = async (page, path, data) => assert.equal((await post(page, path, data)).status(), 200);
  const historyOf = async (channel) => (await me.run(`dunlin history ${channel}`)).split("\n").filter(Boolean).map((line) => JSON.parse(line));

  await t.test("the backend knows who is online, also after its restart", async () => {
    await read("online");
    const [ann, bob, second] = [await logIn("ann"), await logIn("bob"), await logIn("bob")];
    async function areOnline(...names) {
      let known;
      const look = async () => {
        const response = await post(ann, "/api/online");
        return response.ok() && isDeepStrictEqual((known = (await response.json()).sort()), names);
      };
      await eventually(() => `${names} to be online, not ${known}`, look, WAIT);
    }
    await areOnline("ann", "bob");
    const cy = await logIn("cy");
    await areOnline("ann", "bob", "cy");
    await bob.close();
    await cy.close();
    await areOnline("ann", "bob");
    await startBackend();
    await areOnline("ann", "bob");
    await second.close();
    const body = JSON.stringify({ events: [{ name: "channel_occupied", channel: "private-user.eve" }] });
    for (const signature of ["", "00".repeat(32)]) {
      assert.equal((await fetch(`${site}/hooks`, { method: "POST", headers: { "X-Pusher-Signature": signature }, body })).status, 401);
    }
    await areOnline("ann");
  });

  await t.test("each page shows the number of viewers", async () => {
    await read("viewers");
    const [ann, bob, cy] = [await logIn("ann"), await logIn("bob"), await logIn("cy")];
    for (const page of [cy, bob, ann]) await shows(page, "#viewers", "3");
    await bob.close();
    for (const page of [ann, cy]) await shows(page, "#viewers", "2");
    await shows(ann, "#error", "");
  });

  await t.test("a page has the latest value when it opens, and when it returns", async () => {
    await read("latest");
    const admin = await logIn("admin");
    await shows(admin, "#score", "0:0");
    await succeeds(admin, "/api/score", { score: "1:0" });
    await shows(admin, "#score", "1:0");
    const ann = await logIn("ann");
    await shows(ann, "#score", "1:0");
    pages.cut();
    // The restart also empties the gateway's buffer.
    for (const score of ["1:1", "1:2", "2:2"]) await succeeds(admin, "/api/score", { score });
    await me.restart();
    pages.isUp = true;
    for (const page of [admin, ann]) await shows(page, "#score", "2:2");
    const publish = (version) => me.run(`curl -sf -H "X-API-Key: \${DUNLIN_APP##*:}" ${server.origin}/apps/1/api/publish \
      -d '{"channel":"cache-score.42","data":{"score":"v${version}"},"version":${version}}'`);
    await publish(5);
    await publish(4);
    await shows(await logIn("cy"), "#score", "v5");
  });

  await t.test("a member enters a team, and a removed one keeps only the other channels", async () => {
    await read("teams");
    const [admin, ann, bob] = [await logIn("admin"), await logIn("ann"), await logIn("bob")];
    const announce = (text) => me.run(`dunlin pub private-team.red '{"text":"${text}"}'`);
    for (const page of [admin, ann, bob, bob]) await submit(page, "enter", "red");
    await shows(admin, "#team", "You are not in red.");
    for (const page of [ann, bob]) await shows(page, "#team", "You are in red.");
    await announce("before");
    await shows(bob, "#team-news li", "before");
    await succeeds(admin, "/api/remove", { team: "red", name: "bob" });
    await announce("after");
    await me.run(`dunlin pub private-user.bob '{"id":1,"text":"meanwhile"}'`);
    await shows(bob, "#team", "You are not in red.");
    await shows(bob, "#notifications li", "meanwhile");
    await shows(bob, "#state", "Connected as bob");
    await shows(bob, "#team-news li", "before");
    await shows(ann, "#team-news li", "before", "after");
  });

  await t.test("a streamed answer survives a reload and 30 s without a network", async () => {
    await read("answer");
    const words = (count) => Array.from({ length: count }, (_, number) => `w${number}`).join(" ");
    // More than two minutes, so the words come from the history, and not with the last message.
    const long = words(6000);
    const ann = await logIn("ann");
    async function hasWords(count) {
      const look = async () => (await ann.textContent("#answer")).includes(` w${count} `);
      await eventually(`word ${count}`, look, WAIT);
      const shown = await ann.textContent("#answer");
      assert.ok(long.startsWith(shown) && shown !== long, shown);
    }
    await submit(ann, "ask", long);
    await hasWords(20);
    await ann.reload();
    await logInAt(ann, "ann");
    await hasWords(40);
    pages.cut();
    await lasts(30_000);
    const published = (await historyOf(`private-answer.${new URL(ann.url()).hash.slice(1)} --last 20000`)).length;
    assert.ok(published > 400, `only ${published} words`);
    pages.isUp = true;
    await hasWords(published);
    await ann.reload();
    await logInAt(ann, "ann");
    await hasWords(published + 10);

    await submit(ann, "ask", words(5));
    await shows(ann, "#answer", words(5));
    const id = new URL(ann.url()).hash.slice(1);
    await me.run(`dunlin history private-answer.${id} --clear`);
    await ann.reload();
    await logInAt(ann, "ann");
    await shows(ann, "#answer", words(5));
    assert.equal((await post(await logIn("bob"), "/api/answer", { id })).status(), 403);
  });

  await t.test("a post reaches each follower once, and nobody else", async () => {
    await read("followers");
    const [ann, bob, cy] = [await logIn("ann"), await logIn("bob"), await logIn("cy")];
    const headers = { "content-type": "application/json" };
    const follows = async (name) => {
      const login = await fetch(`${site}/login`, { method: "POST", headers, body: JSON.stringify({ name }) });
      const cookie = login.headers.getSetCookie().map((line) => line.split(";")[0]).join("; ");
      assert.ok((await fetch(`${site}/api/follow`, { method: "POST", headers: { ...headers, cookie }, body: '{"name":"ann"}' })).ok);
    };
    for (let number = 0; number < 1010; number++) await follows(`fan${number}`);
    await succeeds(bob, "/api/follow", { name: "ann" });
    const sent = await (await post(ann, "/api/post", { text: "hello" })).json();
    await shows(bob, "#notifications li", "ann: hello");
    for (const number of [0, 999, 1000, 1009]) assert.deepEqual(await historyOf(`private-user.fan${number}`), [sent]);
    await submit(ann, "wave", "cy");
    await shows(cy, "#notifications li", "ann waves at you");
  });

  await t.test("the relay publishes each committed row once and in order, also if it dies", async () => {
    await read("outbox");
    const database = new pg.Client(DATABASE_URL);
    await database.connect();
    t.after(() => database.end());
    const [table, transaction] = blocks("outbox", "sql");
    me.write({ "outbox.sql": table });
    const [, create, start] = blocks("outbox", "sh")[0].split("\n");
    me.env.DATABASE_URL = DATABASE_URL;
    await me.run(create);
    const toDunlin = await network(t);
    const relay = (name) => me.start(name, start, site, { DUNLIN_URL: toDunlin.url });
    const waiting = async () => (await database.query("select channel, error from outbox")).rows;
    const ann = await logIn("ann");
    await database.query(transaction.replace("paid", "rolled back").replace("7", "6").replace("commit", "rollback"));
    await database.query(transaction);
    await assert.rejects(database.query("insert into outbox (channel, data) values ('orders', to_json(repeat('x', 70000)))"), /check/);
    await database.query("insert into outbox (channel, data) values ('', '1'), ('żółw', '1')");
    await database.query("insert into outbox (channel, data) select 'orders', to_json(n) from generate_series(1, 100) n");

    toDunlin.losesAnswers = true;
    await relay("first");
    await shows(ann, "#notifications li", "Your order is paid");
    await eventually("a repeated request", () => toDunlin.lostAnswers > 1);
    await me.stop("first", "SIGKILL");
    assert.equal((await waiting()).length, 103);
    toDunlin.losesAnswers = false;
    await Promise.all([relay("first"), relay("second")]);
    await eventually("only the bad rows to be left", async () => (await waiting()).every(({ error }) => error), WAIT);
    assert.deepEqual((await waiting()).map(({ channel }) => channel).sort(), ["", "żółw"]);
    assert.deepEqual(await historyOf("orders --last 200"), Array.from({ length: 100 }, (_, at) => at + 1));
    assert.equal((await historyOf("private-user.ann")).filter(({ id }) => id === 6 || id === 7).length, 1);
    await Promise.all([me.stop("first"), me.stop("second")]);
  });
});
