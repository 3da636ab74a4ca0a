// Tests docs/examples/chat in two browsers, one for Ann and one for Bob. If DUNLIN_URLS
// names several gateways, they use different ones.
//
// DUNLIN_KILLER is an address that kills processes on request. With it, Bob's gateway and
// then the owners of both rooms die during the conversation. SCREENSHOTS is a folder for
// pictures of every stage; relative paths begin in this folder.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { basename, join } from "node:path";
import { after, before } from "node:test";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";
import { chromium } from "playwright-core";
import { clear } from "./history/support.mjs";
import { kill, withoutKiller as skip } from "./killer.mjs";
import { RawClient, app, browser as executablePath, browserFlags, dial, gateways, signature, unless, within, withoutBrowser } from "./support.mjs";

const OPEN = "#open";
const SEALED = "#sealed";
const SEALED_CHANNEL = "private-encrypted-chat";
const CHANNELS = ["presence-chat", SEALED_CHANNEL];
const BOTH = ["Ann", "Bob"];
/** Longest time until everything works again after a process was killed. */
const HEALS_MS = 15_000;

const test = unless(withoutBrowser);
const folder = fileURLToPath(new URL(".", import.meta.url));

let ann, bob, chat;
/** Functions that stop what the tests have started. */
const ends = [];

/** A copy of the example, placed where it finds the client libraries of these tests. */
if (!withoutBrowser) before(async () => {
  const copies = await mkdtemp(join(folder, "node_modules/.chat-"));
  ends.push(() => rm(copies, { recursive: true, force: true }));
  const filter = (path) => basename(path) !== "node_modules";
  await cp(join(folder, "../../docs/examples"), copies, { recursive: true, filter });
  // The pages would show the messages of an earlier run.
  await Promise.all(CHANNELS.map(clear));
  // The backends belong to one chat, so they have the same key.
  chat = { file: join(copies, "chat/server.mjs"), key: randomBytes(32).toString("base64") };
  [ann, bob] = await Promise.all([open("Ann", gateways, chat), open("Bob", gateways.toReversed(), chat)]);
});
after(async () => {
  for (const end of ends.reverse()) await end();
});

/**
 * The load balancer of one browser. It connects to the first gateway that accepts the connection.
 * While it is on hold, new connections wait instead of being refused, because pusher-js waits up
 * to 15 s after a refusal.
 */
async function balancer(places) {
  const open = new Set();
  const way = { taken: undefined, held: Promise.resolve(), release: () => {} };
  way.hold = () => {
    way.held = new Promise((resolve) => (way.release = resolve));
  };
  const listener = createServer(async (near) => {
    open.add(near);
    let far;
    near.on("error", () => near.destroy());
    near.on("close", () => {
      open.delete(near);
      far?.destroy();
    });
    await way.held;
    for (const place of near.destroyed ? [] : places) {
      const [tried, there] = dial(place);
      if (await once(tried, there).then(() => true, () => false)) {
        far = tried;
        way.taken = place.port;
        break;
      }
    }
    if (!far || near.destroyed) {
      near.destroy();
      far?.destroy();
      return;
    }
    far.on("error", () => far.destroy());
    far.on("close", () => near.destroy());
    near.pipe(far).pipe(near);
  });
  listener.listen(0, "127.0.0.1");
  await once(listener, "listening");
  way.port = listener.address().port;
  ends.push(() => {
    way.release();
    open.forEach((near) => near.destroy());
    listener.close();
  });
  return way;
}

/** Starts the backend of the chat, which uses this port to reach the gateways, and returns its address. */
async function backend(port, { file, key }) {
  const env = {
    ...process.env,
    PUSHER_HOST: "127.0.0.1",
    PUSHER_PORT: String(port),
    PUSHER_APP_ID: app.id,
    PUSHER_APP_KEY: app.key,
    PUSHER_APP_SECRET: app.secret,
    PUSHER_ENCRYPTION_KEY: key,
    PORT: "0",
  };
  // It runs in this process, so that it cannot outlive it.
  const worker = new Worker(file, { env, stdout: true });
  ends.push(() => worker.terminate());
  const [line] = await within("the chat's backend", once(createInterface(worker.stdout), "line"));
  return line.match(/http:\S+/)[0];
}

/** Opens a browser with the page, and enters the chat. */
async function open(name, places, chat) {
  const way = await balancer(places);
  const url = await backend(way.port, chat);
  const browser = await chromium.launch({ executablePath, args: browserFlags });
  ends.push(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1100, height: 640 } });
  page.setDefaultTimeout(10_000);
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  await page.exposeFunction("complain", (text) => complaints.push(text));
  await page.addInitScript(() => {
    document.addEventListener("securitypolicyviolation", (violation) => window.complain(`CSP: ${violation.violatedDirective} ${violation.blockedURI}`));
  });
  await page.goto(url);
  await page.fill("#name", name);
  await page.click("#enter-button");
  const user = { name, page, way, url, complaints };
  await live(user);
  await page.waitForSelector("[data-role=typing][data-state=live]");
  return user;
}

const live = ({ page }) => Promise.all([OPEN, SEALED].map((room) => page.waitForSelector(`${room}[data-state=live]`, { timeout: HEALS_MS })));

/** Waits until a page lists exactly these users, each once. */
async function lists({ name, page }, users, timeout = HEALS_MS) {
  const look = (users) => {
    const listed = [...document.querySelectorAll("#members li")].map((row) => row.dataset.user);
    return listed.join() === users.join() && document.querySelector("#count").textContent === String(users.length);
  };
  await page.waitForFunction(look, users, { timeout }).catch(async (error) => {
    throw new Error(`${name} sees ${await page.textContent("aside")}, not ${users}`, { cause: error });
  });
}

/** The rows of a room, such as `Ann: hello`. Notes and gaps begin with their kind. */
const shown = ({ page }, room) => page.locator(`${room} [data-role=log] li`).evaluateAll((rows) => rows.map((row) => {
  const part = (role) => row.querySelector(`[data-role=${role}]`).textContent;
  return row.dataset.kind === "message" ? `${part("user")}: ${part("said")}` : `${row.dataset.kind} ${row.textContent}`;
}));
const messages = async (user, room) => (await shown(user, room)).filter((row) => /^(Ann|Bob): /.test(row));

/** Waits until a room shows a message. */
async function sees({ name, page }, room, message, timeout = HEALS_MS) {
  const look = ([room, message]) => [...document.querySelectorAll(`${room} li[data-kind=message]`)].some((row) => {
    const part = (role) => row.querySelector(`[data-role=${role}]`).textContent;
    return `${part("user")}: ${part("said")}` === message;
  });
  await page.waitForFunction(look, [room, message], { timeout }).catch(async (error) => {
    throw new Error(`${name} does not see "${message}" but ${await page.textContent(room)}`, { cause: error });
  });
}

/** Sends a message without waiting for it. */
async function say({ page }, room, text) {
  await page.fill(`${room} [data-role=text]`, text);
  await page.press(`${room} [data-role=text]`, "Enter");
}

/** Ann and Bob speak in turn, and both see every message. Returns the messages. */
async function talk(room, words) {
  const expected = [];
  for (const [number, word] of words.entries()) {
    const from = number % 2 ? bob : ann;
    await say(from, room, word);
    expected.push(`${from.name}: ${word}`);
    await sees(ann, room, expected.at(-1));
    await sees(bob, room, expected.at(-1));
  }
  return expected;
}

/**
 * Both send messages at once. Both must see all of them once, in the same order, with the messages
 * of each sender in their order.
 */
async function talkAtOnce(room, word) {
  const count = 5;
  const texts = Array.from({ length: count }, (_, number) => `${word} ${number}`);
  await Promise.all([ann, bob].map(async (from) => {
    for (const text of texts) await say(from, room, text);
  }));
  const last = (from) => `${from.name}: ${texts.at(-1)}`;
  for (const reader of [ann, bob]) {
    for (const from of [ann, bob]) await sees(reader, room, last(from));
  }
  const [one, other] = await Promise.all([ann, bob].map(async (user) => (await messages(user, room)).slice(-2 * count)));
  assert.deepEqual(one, other);
  for (const { name } of [ann, bob]) {
    assert.deepEqual(one.filter((row) => row.startsWith(name)), texts.map((text) => `${name}: ${text}`));
  }
}

async function pictures(stage, users = [ann, bob]) {
  if (!process.env.SCREENSHOTS) return;
  for (const { name, page } of users) {
    await page.screenshot({ path: join(process.env.SCREENSHOTS, `${stage}-${name.toLowerCase()}.png`) });
  }
}

test("[P23 P24] both users see each other, at different gateways", async () => {
  await Promise.all([ann, bob].map((user) => lists(user, BOTH)));
  assert.deepEqual([ann.way.taken, bob.way.taken], [gateways[0].port, gateways.at(-1).port]);
  for (const { page } of [ann, bob]) assert.equal(await page.textContent("#state"), "connected");
  await pictures("1-together");
});

test("[P30] the typing indicator appears, and disappears after a while or with a message", async () => {
  const typing = (text) => ann.page.waitForFunction((text) => document.querySelector("[data-role=typing]").textContent === text, text);
  const field = bob.page.locator(`${OPEN} [data-role=text]`);
  await field.pressSequentially("h");
  await typing("Bob is typing…");
  await pictures("2-typing");
  await typing("");
  await field.pressSequentially("ello");
  await typing("Bob is typing…");
  await field.press("Enter");
  await sees(ann, OPEN, "Bob: hello");
  assert.equal(await ann.page.textContent("[data-role=typing]"), "");
  assert.equal(await bob.page.textContent("[data-role=typing]"), "");
});

test("[P13] both users see all messages as text, in one order", async () => {
  const before = await messages(ann, OPEN);
  const sent = await talk(OPEN, ["<b>bold</b> & 'quoted' \u{1F426}", "two", "three", "four"]);
  for (const user of [ann, bob]) assert.deepEqual(await messages(user, OPEN), [...before, ...sent]);
  await talkAtOnce(OPEN, "at once");
  await pictures("3-said");
});

test("[P13 P20] both users can read the encrypted room, and the server cannot", async (t) => {
  const raw = new RawClient(t);
  const { socket_id: id } = await raw.established();
  raw.send("pusher:subscribe", { channel: SEALED_CHANNEL, auth: signature(id, SEALED_CHANNEL) });
  await raw.frame("pusher_internal:subscription_succeeded", SEALED_CHANNEL);
  const sent = await talk(SEALED, ["the secret is żółw", "keep it"]);
  for (const user of [ann, bob]) assert.deepEqual(await messages(user, SEALED), sent);
  const frames = await raw.frames.when("both", (all) => {
    const found = all.filter(({ event, channel }) => event === "message" && channel === SEALED_CHANNEL);
    return found.length === 2 && found;
  });
  for (const { data } of frames) assert.deepEqual(Object.keys(JSON.parse(data)).sort(), ["ciphertext", "nonce"]);
  for (const word of ["secret", "żółw", "keep", "Ann"]) assert.ok(!JSON.stringify(raw.frames.items).includes(word), word);
  await talkAtOnce(SEALED, "sealed at once");
  await pictures("4-sealed");
});

test("the backend refuses invalid requests and keeps running", async () => {
  const post = async (path, fields, headers = {}) => {
    const answer = await fetch(new URL(path, ann.url), { method: "POST", body: new URLSearchParams(fields), headers });
    return [answer.status, (await answer.json()).error ?? ""];
  };
  const good = { name: "Eve", room: CHANNELS[0], text: "x" };
  const subscribe = { name: "Eve", socket_id: "1.1", channel_name: CHANNELS[0] };
  for (const [path, fields, status, word, headers] of [
    ["/message", {}, 400, /name/],
    ["/message", { ...good, name: "a\u0000b" }, 400, /name/],
    ["/message", { ...good, name: "x".repeat(33) }, 400, /name/],
    ["/message", { ...good, room: "presence-other" }, 400, /room/],
    ["/message", { ...good, text: " " }, 400, /text/],
    ["/message", { ...good, text: "x".repeat(2_001) }, 400, /text/],
    ["/message", { ...good, text: "x".repeat(100_000) }, 413, /32768/],
    ["/message", good, 403, /page/, { origin: "http://elsewhere.example" }],
    ["/auth", { ...subscribe, socket_id: "1" }, 400, /socket_id/],
    ["/auth", { ...subscribe, channel_name: "private-other" }, 403, /room/],
    ["/constructor", good, 404, /POST/],
  ]) {
    const [actual, error] = await post(path, fields, headers);
    assert.equal(actual, status, `${path} ${JSON.stringify(fields).slice(0, 100)}: ${error}`);
    assert.match(error, word);
  }
  assert.equal((await fetch(new URL("/..%2fserver.mjs", ann.url))).status, 404);
  const [ok] = await post("/auth", subscribe);
  assert.equal(ok, 200);
});

test("the browsers reported no errors", () => {
  for (const { complaints } of [ann, bob]) assert.deepEqual(complaints, []);
});

test("Bob's gateway is killed: he reconnects to the other one and misses nothing that the history has", { skip }, async () => {
  const before = { open: await messages(ann, OPEN), sealed: await messages(ann, SEALED) };
  bob.way.hold();
  await kill("gateway/c2");
  await bob.page.waitForSelector("#state:not([data-state=connected])");
  const sent = { open: ["anybody?"], sealed: ["one", "two", "three"] };
  for (const text of sent.sealed) await say(ann, SEALED, text);
  for (const text of sent.open) await say(ann, OPEN, text);
  await sees(ann, SEALED, "Ann: three");
  await sees(ann, OPEN, "Ann: anybody?");
  await pictures("5-bob-is-away");
  bob.way.release();
  await live(bob);
  await Promise.all([ann, bob].map((user) => lists(user, BOTH)));
  assert.equal(bob.way.taken, gateways[0].port);

  const mine = (texts) => texts.map((text) => `Ann: ${text}`);
  await sees(bob, SEALED, "Ann: three");
  const after = await talk(SEALED, ["welcome back", "thanks"]);
  for (const user of [ann, bob]) assert.deepEqual(await messages(user, SEALED), [...before.sealed, ...mine(sent.sealed), ...after]);

  // Messages may be missing in the other room. Then the page says so.
  const open = await talk(OPEN, ["here again?", "yes"]);
  assert.deepEqual(await messages(ann, OPEN), [...before.open, ...mine(sent.open), ...open]);
  const seen = await messages(bob, OPEN);
  const missed = mine(sent.open).filter((message) => !seen.includes(message));
  assert.deepEqual(seen, [...before.open, ...mine(sent.open).filter((message) => !missed.includes(message)), ...open]);
  const gaps = (await shown(bob, OPEN)).filter((row) => row.startsWith("gap "));
  assert.ok(missed.length === 0 || gaps.length === 1, `${missed} without a word`);
  assert.deepEqual((await shown(bob, SEALED)).filter((row) => row.startsWith("gap ")), []);
  await pictures("6-bob-is-back");
});

for (const channel of CHANNELS) {
  test(`the owner of ${channel} is killed: no user leaves, and no message is lost, duplicated or reordered`, { skip }, async () => {
    const rooms = [OPEN, SEALED];
    const users = [ann, bob];
    const before = await Promise.all(users.map((user) => Promise.all(rooms.map((room) => shown(user, room)))));
    await kill(`owner/${channel}`);
    const sent = [];
    for (const room of rooms) sent.push(await talk(room, [`${channel} goes on`, `${channel} does`]));
    await Promise.all(users.map((user) => lists(user, BOTH)));
    for (const [user, logs] of before.entries()) {
      for (const [room, rows] of logs.entries()) {
        assert.deepEqual(await shown(users[user], rooms[room]), [...rows, ...sent[room]], `${users[user].name} in ${rooms[room]}`);
      }
    }
    for (const room of rooms) await talkAtOnce(room, `after ${channel}`);
    await pictures(`7-after-the-owner-of-${channel}`);
  });
}

test("in the end both have seen the same messages, each once", async () => {
  assert.deepEqual(await messages(bob, SEALED), await messages(ann, SEALED));
  for (const user of [ann, bob]) {
    for (const room of [OPEN, SEALED]) {
      const seen = await messages(user, room);
      assert.equal(new Set(seen).size, seen.length, `${user.name} in ${room}: ${seen}`);
    }
  }
});

test("a new member sees the last 50 messages of each room, and then the new ones", async () => {
  for (let number = 0; number < 40; number += 1) {
    const body = new URLSearchParams({ name: "Ann", room: CHANNELS[0], text: `earlier ${number}` });
    assert.equal((await fetch(new URL("/message", ann.url), { method: "POST", body })).status, 200);
  }
  const cy = await open("Cy", gateways, chat);
  for (const room of [OPEN, SEALED]) {
    await talk(room, ["welcome, Cy"]);
    await sees(cy, room, "Ann: welcome, Cy");
    assert.deepEqual(await shown(cy, room), (await messages(ann, room)).slice(-51));
  }
  await pictures("new-member", [cy]);
  assert.deepEqual(cy.complaints, []);
  await cy.page.close();
});

test("[P24 P26] a user who closes the page leaves, and each join and leave was shown once", async () => {
  await bob.page.close();
  await lists(ann, ["Ann"]);
  const changes = (await shown(ann, OPEN)).filter((row) => row.startsWith("note Bob"));
  assert.equal(changes.at(-1), "note Bob has left");
  // Ann may have entered before him or after him.
  const alternate = changes.every((row, number) => number === 0 || row !== changes[number - 1]);
  assert.ok(alternate, changes.join());
  if (process.env.SCREENSHOTS) await ann.page.screenshot({ path: join(process.env.SCREENSHOTS, "8-bob-has-left.png") });
  for (const { complaints } of [ann, bob]) assert.deepEqual(complaints, []);
});
