// The console of node n1 in Chromium, with three gateways under load. DUNLIN_CLUSTER has addresses,
// tokens and process ids.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { after } from "node:test";
import { isAccessibleInBothSchemes, open, reads, visit } from "./dashboard.mjs";
import { RawClient, app, gateways, publisher, unless, withoutBrowser } from "./support.mjs";

export const { admins, gatewayPids, tokens } = JSON.parse(process.env.DUNLIN_CLUSTER);
export const MARKUP = "<img/src=x>'\u202e";
export const SPELLED = "<img/src=x>'\\u202e";
export const PATIENT = { ms: 60_000 };
export const test = unless(withoutBrowser);
export const backend = publisher();

/** Stands for a test, and ends its clients and pages after the last one. */
const suite = { endings: [], after: (end) => suite.endings.push(end) };
after(() => Promise.all(suite.endings.map((end) => end())));

export let page;
let load;
/** The latest client of each user. */
export const clients = {};

export async function connect(user, gateway, ...channels) {
  const client = new RawClient(suite, `/app/${app.key}?protocol=7&client=js&version=8.6.0`, gateways[gateway - 1]);
  client.id = (await client.established()).socket_id;
  client.send("pusher:signin", backend.authenticateUser(client.id, { id: user }));
  await client.frame("pusher:signin_success");
  for (const channel of channels) await client.subscribe(channel);
  clients[user] = client;
  return client;
}

export const click = (name, role = "link") => page.locator("main").getByRole(role, { name, exact: true }).first().click();
export const type = (label, text) => page.locator("main").getByLabel(label, { exact: true }).fill(text);

export const inBothSchemes = (name, tested = page) => isAccessibleInBothSchemes(tested, name);

/** Types into the search field, and clicks one result. */
export async function find(text, result) {
  await page.locator("#find").fill(text);
  await page.keyboard.press("Enter");
  await page.locator(".results").getByRole("link", { name: result }).first().click();
}

/** Starts the load, and opens the page in a time zone other than UTC. */
export async function start() {
  const urls = gateways.flatMap(({ href }) => ["--url", href]);
  load = spawn(process.env.DUNLIN, ["verify", ...urls, "--duration", "5m", "--rate", "10", "--channels", "3", "--sockets", "3", "--streams", "1", "--reconnect-every", "0s"], { stdio: "ignore" });
  suite.after(() => load.kill("SIGKILL"));
  page = await open(suite, `http://${admins.n1}/`, { token: tokens.support, timezoneId: "Asia/Tokyo" });
  await reads(page, ".figures > div", /^Publications a second[1-9]/);
}

/** Each screen is a name, an address, and a text that shows that it is complete. */
export async function areAccessible(screens) {
  for (const [name, screen, text] of screens) {
    await visit(page, `#${screen}`);
    await reads(page, "main", text);
    await inBothSchemes(name);
  }
  assert.equal(load.exitCode, null, "the load has run all the time");
}
