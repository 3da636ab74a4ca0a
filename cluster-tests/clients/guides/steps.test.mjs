// Follows the guides from an empty folder. Each step has only the code of the guides up to there.
// BACKEND is node or flask.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { server, unless } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { blocks, follow } from "./code.mjs";
import { begin, shows, submit, withoutOwnServer } from "./reader.mjs";

const program = process.env.BACKEND ?? "node";

unless(withoutOwnServer)(`the guides with ${program}`, async (t) => {
  const me = await begin(t);
  const files = { "dunlin.toml": readFileSync(join(me.folder, "dunlin.toml"), "utf8") };
  let site;
  const read = async (guide) => {
    await me.closeWindows();
    me.write(follow(files, guide));
    site = await me.backend(program);
  };
  const logIn = (name, state) => me.logIn(site, name, state);
  const tryIt = (guide) => me.run(blocks(guide, "sh").at(-1));
  const post = (page, path, data = {}) => page.request.post(site + path, { data });
  const tokenOf = async (page) => (await post(page, "/api/token")).json();
  const statusOfRead = async (token, channel) =>
    (await fetch(`${server.origin}/apps/1/channels/${channel}/history`, { headers: { authorization: `Bearer ${token}` } })).status;
  const said = ["ann: <b>żółw</b> & 'two'", "bob: hello"];

  await t.test("a user who has logged in gets a token for their own channel", async () => {
    await read("login");
    const ann = await logIn("ann");
    assert.match(await tryIt("login"), /centrifuge/i);
    assert.equal(await statusOfRead(await tokenOf(ann), "private-user.ann"), 200);
    assert.equal(await statusOfRead(await tokenOf(ann), "private-user.bob"), 403);
    assert.equal((await fetch(`${site}/api/token`, { method: "POST" })).status, 401);
    for (const body of [{ name: "*" }, { name: "bob\n" }, { name: ["bob"] }, []]) assert.equal((await post(ann, "/login", body)).status(), 400);
  });

  await t.test("a notification waits for its user, and reaches all pages of only that user", async () => {
    await read("notifications");
    const ann = await logIn("ann");
    await submit(ann, "wave", "bob");
    const pages = [await logIn("bob"), await logIn("bob")];
    for (const bob of pages) await shows(bob, "#notifications li", "ann waves at you");
    await submit(ann, "wave", "bob");
    await tryIt("notifications");
    for (const bob of pages) await shows(bob, "#notifications li", "Your export is ready", "ann waves at you", "ann waves at you");
    await submit(pages[0], "wave", "ann");
    await shows(ann, "#notifications li", "bob waves at you");
  });

  await t.test("a room has members, typing and a history, also after a restart", async () => {
    await read("room");
    await me.restart();
    const [ann, bob] = [await logIn("ann"), await logIn("bob")];
    for (const page of [ann, bob]) await shows(page, "#members", "ann, bob");
    await eventually("a sign of typing", async () => {
      await bob.press("#say input", "h");
      return (await ann.textContent("#typing")) === "bob is typing…";
    });
    await submit(ann, "say", said[0].slice(5));
    await me.restart();
    await submit(bob, "say", "hello");
    const [second, cy] = [await logIn("bob"), await logIn("cy")];
    for (const page of [ann, bob, second, cy]) {
      await shows(page, "#messages li", ...said);
      await shows(page, "#members", "ann, bob, cy");
    }
    await bob.close();
    await cy.close();
    await shows(ann, "#members", "ann, bob");
    await second.close();
    await shows(ann, "#members", "ann");
    await shows(ann, "#typing", "");
    assert.match(await tryIt("room"), /"hello".*room\.\*/s);
    assert.equal((await post(ann, "/api/say", { text: "x".repeat(2001) })).status(), 400);
  });

  await t.test("a banned user is disconnected, and stays out after a crash until the ban ends", async () => {
    await read("bans");
    const [admin, bob] = [await logIn("admin"), await logIn("bob")];
    await shows(bob, "#messages li", ...said);
    const token = await tokenOf(bob);
    assert.equal((await post(bob, "/api/ban", { name: "admin" })).status(), 403);
    await submit(admin, "ban", "bob");
    await submit(admin, "say", "later");
    await shows(bob, "#state", "You are banned.");
    await shows(bob, "#messages li", ...said);
    await shows(admin, "#members", "admin");
    assert.equal((await post(bob, "/api/say", { text: "still here" })).status(), 403);
    await logIn("bob", "You are banned.");
    await me.stop("dunlin", "SIGKILL");
    await me.restart();
    assert.equal(await statusOfRead(token, "presence-room.lobby"), 403);
    assert.match(await tryIt("bans"), /blocked/i);
    site = await me.backend(program);
    await shows(await logIn("bob"), "#messages li", ...said, "admin: later");
    const cy = await logIn("cy");
    await me.run("dunlin disconnect cy");
    await shows(cy, "#state", "Disconnected: force disconnect");
  });

  await t.test("the settings for production serve the app, and the console explains a missed message", async () => {
    await me.closeWindows();
    const here = (text) => text.replace("sudo ", "").replace("/var/lib/dunlin", "production").replace("https://chat.example.com", site);
    const [, key, secret] = me.env.DUNLIN_APP.split(":");
    const settings = here(blocks("production", "toml")[0]).replace("KEY", key).replace("SECRET", secret) + blocks("room", "toml")[1];
    // No authority can reach this server, so `acme` is only read.
    me.write({ "checked.toml": settings, "dunlin.toml": settings.replace(/^acme .*/m, "") });
    assert.match(await me.run("dunlin config server --config checked.toml"), /ws\.example\.com/);
    await me.restart();
    const [ann, bob] = [await logIn("ann"), await logIn("bob")];
    const [verify, explain] = blocks("production", "sh").slice(-2).map(here);
    await shows(ann, "#members", "ann, bob");
    await submit(ann, "say", "seen");
    await shows(bob, "#messages li", "ann: seen");
    assert.match(await me.run(explain), /^Written/);
    await bob.close();
    await me.run(verify);
    await submit(ann, "say", "missed");
    assert.match(await me.run(explain), /^Not connected/);
  });
});
