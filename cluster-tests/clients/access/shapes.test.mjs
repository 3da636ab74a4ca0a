// One chat with the stock libraries in a browser. Only the addresses and the credentials differ between shapes.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";
import { Machine, decoded, find, objects, withoutHelm } from "../chart.mjs";
import { browser as executablePath, browserFlags, unless, withoutBrowser } from "../support.mjs";
import { listen } from "../tokens/support.mjs";
import { Place, SHOP, api, argument, connect, patiently, token } from "./servers.mjs";

const test = unless(withoutBrowser);
const ROOM = "presence-room.7";
const FILES = { "/": "chat.html", "/centrifuge.js": "../node_modules/centrifuge/dist/centrifuge.js", "/pusher.js": "../node_modules/pusher-js/dist/web/pusher.js" };
const FLAGS = ["--app", argument(SHOP), "--client-events"];

async function chat(t, app, gateways) {
  const origin = await listen(t, (request, response) => {
    const { pathname, searchParams } = new URL(request.url, "http://127.0.0.1");
    const sub = searchParams.get("user");
    if (pathname === "/login") return response.end(JSON.stringify({ key: app.key, token: token({ sub, subscribe: [ROOM, `private-user.${sub}`], client_events: [ROOM] }, app) }));
    response.setHeader("content-type", pathname === "/" ? "text/html" : "text/javascript");
    response.end(FILES[pathname] && readFileSync(new URL(FILES[pathname], import.meta.url)));
  });
  const browser = await chromium.launch({ executablePath, args: browserFlags });
  t.after(() => browser.close());
  const open = async (user, library, { at }) => {
    const page = await browser.newPage();
    await page.goto(`${origin}/?${new URLSearchParams({ user, library, gateway: at })}`);
    return page;
  };
  const pages = { ann: await open("ann", "centrifuge", gateways[0]), bob: await open("bob", "pusher", gateways.at(-1)) };
  const allShow = (selector, expected) => {
    const shows = async (page, user) => (await page.locator(selector).allTextContents()).join("|") === expected.replace("USER", user);
    return Promise.all(Object.entries(pages).map(([user, page]) => patiently(`${expected} for ${user}`, () => shows(page, user), 30_000)));
  };
  await allShow("#members", "ann bob");
  await allShow("#stream", "open");
  const lines = [];
  for (const [user, page] of Object.entries(pages)) {
    await page.fill("input", `hello from ${user}`);
    await page.click("button");
    lines.push(`${user}: hello from ${user}`);
    await allShow("li", lines.join("|"));
  }
  await api(gateways[0], "publish", { channel: ROOM, data: { text: "welcome" } }, app);
  await allShow("li", [...lines, "backend: welcome"].join("|"));
  for (const user of Object.keys(pages)) await api(gateways.at(-1), "publish", { channel: `private-user.${user}`, data: { text: `for ${user}` } }, app);
  await allShow("li", [...lines, "backend: welcome", "notice: for USER"].join("|"));
  await pages.bob.close();
  delete pages.bob;
  await allShow("#members", "ann");
}

test("in `dunlin dev`, which has nothing to warn of", async (t) => {
  const dev = await new Place(t).single("dev", { flags: ["--client-events"] });
  await chat(t, { id: "app-id", key: "app-key", secret: "app-secret" }, [dev]);
  assert.doesNotMatch(dev.log, /dunlin dev allows/);
});

test("in one server", async (t) => {
  await chat(t, SHOP, [await new Place(t).single("server", { flags: FLAGS })]);
});

test("in a cluster", async (t) => {
  const byVariables = { env: { DUNLIN_APPS: argument(SHOP), DUNLIN_CLIENT_EVENTS: "true" } };
  await chat(t, SHOP, (await new Place(t).cluster({}, { flags: FLAGS }, byVariables)).gateways);
});

unless(withoutBrowser || withoutHelm)("in what the chart renders, with client events as the only value", async (t) => {
  const all = await objects({ values: { apps: [{ id: "app-id", key: "app-key", client_events: true }] } });
  const machine = new Machine(all);
  t.after(() => machine.stop());
  const gateways = [];
  for (const [name, kind] of [["nats", "StatefulSet"], ["node", "StatefulSet"], ["gateway", "Deployment"]]) {
    const { replicas, template } = find(all, kind, name).spec;
    for (const pod of Array.from({ length: replicas }, (_, number) => `test-dunlin-${name}-${number}`)) {
      const { log } = await machine.start(name === "nats" ? process.env.NATS_SERVER : process.env.DUNLIN, template, pod);
      if (name === "gateway") gateways.push({ at: new URL(`http://${await machine.address(pod, 6001)}`), admin: await machine.address(pod, 9601), log });
    }
  }
  for (const { admin, log } of gateways) await patiently(log, async () => (await fetch(`http://${admin}/readyz`).catch(() => {}))?.ok);
  const [id, key, secret] = decoded(find(all, "Secret", "gateway"), "app.app-id").split(":");
  await chat(t, { id, key, secret }, gateways);
  assert.doesNotMatch(decoded(find(await objects(), "Secret", "gateway"), "gateway.toml"), /client_events/);
});

test("client events are off by default", async (t) => {
  const server = await new Place(t).single("server", { flags: ["--app", argument(SHOP)] });
  const client = await connect(t, server, { sub: "ann", subscribe: [ROOM], client_events: [ROOM] });
  assert.ok(!(await client.ask({ subscribe: { channel: ROOM } }, { publish: { channel: ROOM, data: 1 } })));
  assert.match(client.text, /--client-events/);
});
