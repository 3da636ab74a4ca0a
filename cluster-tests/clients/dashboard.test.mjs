// The dashboard of node n1 in Chromium, under load. The tests take the cluster apart, so their
// order matters. DUNLIN_CLUSTER has addresses, tokens and process ids. With SOAK, times are held
// to their bars. SCREENSHOTS is a folder for pictures.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { act, confirm, isAccessible, open, picture, reads, signIn, visit } from "./dashboard.mjs";
import { RawClient, gateways, publisher, unless, withoutBrowser } from "./support.mjs";
import { eventually } from "./wait.mjs";

const { admins, pids, tokens } = JSON.parse(process.env.DUNLIN_CLUSTER);
const { SOAK, LIST_MISSED_BARS, DUNLIN } = process.env;
const HOT = "match-ticker";
const MARKUP = `<img src=x onerror=alert(1)>"'\u202e`;
const SPELLED = MARKUP.replace("\u202e", "\\u202e");
/** The time over which the use of CPU is measured. */
const MEASURED_MS = 20_000;
/** The warm-up of that measurement. Processes send stats for some seconds after the last viewer, and no metric counts them. */
const WARM_UP_MS = 12_000;
/** The pace of the load: the time between two publications. */
const PACE_MS = 50;
const test = unless(withoutBrowser);

const dashboard = (t, hash = "", options = {}) => open(t, `http://${admins.n1}/${hash}`, { token: tokens.admin, ...options });
const answers = (page, question, say) => reads(page, `.answers > div:has-text("${question}") .say`, new RegExp(`^${say}$`));

function bar(t, what, value, most) {
  t.diagnostic(`figure: ${what}: ${value.toFixed(2)} (bar ${most})`);
  if (!SOAK || value <= most) return;
  assert.ok(LIST_MISSED_BARS, `${what}: ${value}`);
  t.diagnostic(`figure: MISSED ${what}: ${value.toFixed(2)} (at most ${most})`);
}

/** The CPU that each process uses in the next `MEASURED_MS`, in percent of a core. */
async function cpu() {
  const used = (pid) => readdirSync(`/proc/${pid}/task`).reduce((sum, task) => sum + parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, "utf8")), 0);
  const before = Object.entries(pids).map(([name, pid]) => [name, pid, used(pid)]);
  await sleep(MEASURED_MS);
  return Object.fromEntries(before.map(([name, pid, ns]) => [name, (100 * (used(pid) - ns)) / (MEASURED_MS * 1e6)]));
}

const endings = [];
after(() => endings.forEach((end) => end()));

/** Subscribers at both gateways, one hot channel, and many others. */
async function startLoad() {
  const until = { after: (end) => endings.push(end) };
  const warm = ["order-book", "news", "cursors", "fleet-west", "standings"];
  for (let n = 0; n < 30; n++) {
    const client = new RawClient(until, undefined, gateways[Number(n % 3 === 0)]);
    await client.established();
    for (const channel of [HOT, warm[n % warm.length]]) await client.subscribe(channel);
    client.socket.removeAllListeners("message");
  }
  const others = spawn(DUNLIN, ["verify", "--url", gateways[0].href, "--duration", "5m", "--rate", "40", "--channels", "300", "--sockets", "1", "--streams", "0", "--reconnect-every", "0s"], { stdio: "ignore" });
  const backend = publisher();
  let left = 6_000;
  endings.push(() => others.kill("SIGKILL"), () => (left = 0));
  void (async () => {
    for (; left > 0; left--) {
      const channels = [HOT, ...warm.filter((_, i) => left % (3 + 2 * i) === 0)];
      // Publishes fail while the tests break the cluster.
      await Promise.all([backend.trigger(channels, "score", { home: 2, away: 1, second: 6_000 - left }).catch(() => {}), sleep(PACE_MS)]);
    }
  })();
}

test("the page asks for a token, and sets no cookie", async (t) => {
  const page = await open(t, `http://${admins.n1}/`);
  await signIn(page, "wrong");
  await reads(page, "main", "does not know the token");
  await signIn(page, tokens.metrics);
  await reads(page, "main", "does not have the scope cluster:read");
  await signIn(page, ` ${tokens.admin} `);
  await answers(page, "restart", "Yes, any one");
  await reads(page, "h1", "Nothing needs attention.");
  await reads(page, "footer", "signed in as on-call");
  assert.deepEqual(await page.context().cookies(), []);
  await (await page.context().newCDPSession(page)).send("Emulation.setCPUThrottlingRate", { rate: 4 });
  await page.reload();
  await reads(page, "#clock", "live from n1");
  const paint = await page.waitForFunction(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
  bar(t, "first paint with a quarter of the CPU, s", (await paint.jsonValue()) / 1_000, 1);
});

unless(!SOAK && "only with SOAK")("five viewers cost little", async (t) => {
  await sleep(WARM_UP_MS);
  const without = await cpu();
  const stop = new AbortController();
  t.after(() => stop.abort());
  for (let n = 0; n < 5; n++) {
    const response = await fetch(`http://${admins.n1}/admin/watch`, { signal: stop.signal, headers: { authorization: `Bearer ${tokens.read}` } });
    assert.equal(response.status, 200);
    response.body.pipeTo(new WritableStream()).catch(() => {});
  }
  for (const [name, used] of Object.entries(await cpu())) bar(t, `more CPU of ${name}, %`, used - without[name], name === "n1" ? 1 : 0.5);
});

test("a hot channel that reaches no mark is listed without a reason, and shows where its time goes", async (t) => {
  await startLoad();
  const page = await dashboard(t);
  await reads(page, ".two tbody tr:first-child", /match-ticker app-id[\d.]+30[\d,]+[\d.]+ m?s$/);
  for (const name of ["Connections", "Publications a second", "Deliveries a second"]) {
    await reads(page, ".figures > div", new RegExp(`^${name}[1-9].*0[\\d.]+ (s|min) agonow$`));
  }
  await page.getByRole("link", { name: HOT }).click();
  await reads(page, ".stages", /Through n\d to g\d.*Waits for a worker.*To the last client/);
  await reads(page, ".shares tbody", /^g120.*g210/);
  await reads(page, "article p", /^n\d orders this channel\. 2 gateways deliver it to 30 clients \(\d+% of all\); the fullest has 20\.$/);
  await reads(page, "article td", '"home":2');
});

test("one click leads from the shard with most deliveries in Prometheus to its channel", async (t) => {
  // The counters grow when the gateways report.
  const [, shard] = await eventually("the deliveries of the hot channel", async () => {
    const counters = [];
    for (const node of ["n1", "n2", "n3"]) {
      const metrics = await fetch(`http://${admins[node]}/metrics`, { headers: node === "n1" ? { authorization: `Bearer ${tokens.metrics}` } : {} });
      counters.push(...(await metrics.text()).matchAll(/^dunlin_shard_deliveries_total\{.*shard="(\d+)".* (\d+)$/gm));
    }
    return counters.sort((a, b) => b[2] - a[2]).find((counter) => counter[2] > 1000);
  }, { ms: 40_000, intervalMs: 500 });
  const page = await dashboard(t, "#shards");
  await reads(page, "section tbody tr:first-child", new RegExp(`^${shard}n\\d.*${HOT}`));
  await visit(page, `#shards/${shard}`);
  await reads(page, "dl", /Deliveries\/s[1-9]/);
  await page.getByRole("link", { name: HOT }).click();
  await reads(page, "article .say", "30 subscribers");
  await visit(page, "#channels");
  await reads(page, "section:has-text('Largest fan-outs') tbody tr:first-child", new RegExp(`^${HOT} app-id[\\d:]+30`));
});

test("text of clients stays text, and data needs its own scope", async (t) => {
  await publisher().trigger("hostile", "<b>\"e\"</b>", `${MARKUP}\r\nsecret`);
  const page = await dashboard(t, "#channels/app-id/hostile");
  await reads(page, "article td", `${SPELLED}\\u000d\\u000asecret`);
  await reads(page, "article td", '<b>"e"</b>');
  for (const screen of ["find", "nodes", "gateways", "shards", "channels/app-id", "users/app-id"]) {
    assert.equal(await page.locator("img").count(), 0);
    await visit(page, `#${screen}/${encodeURIComponent(MARKUP)}`);
    await reads(page, "h1", SPELLED);
  }
  for (const [admin, token, why] of [[admins.n1, tokens.read, "cluster:admin"], [admins.n2, undefined, "only reads"], [admins.g1, undefined, "dashboard of a node"]]) {
    const reader = await open(t, `http://${admin}/#channels/app-id/hostile`, { token });
    await reads(reader, "article", "needs a token with the scope content:read");
    assert.doesNotMatch(await reader.content(), /secret/);
    await reader.getByRole("link", { name: /^shard \d+$/ }).click();
    await reader.getByRole("button", { name: "Move" }).click();
    await reads(reader, "dialog", new RegExp(`${why}.*dunlin shards move \\d+ n\\d`));
    assert.deepEqual(await reader.locator("dialog button").allTextContents(), token ? ["Sign in", "Close"] : ["Close"]);
    await reader.close();
  }
});

test("a shard is found and pinned by keyboard alone", async (t) => {
  const page = await dashboard(t);
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await answers(page, "restart", "Yes, any one");
  for (let n = 0; n < 40 && !(await page.locator(".squares:focus").count()); n++) await press("Tab");
  await press("ArrowRight");
  await reads(page, ".readout", /Shard \d+, standby n\d/);
  await press("/", "1", "7", "Enter");
  await reads(page, "a:focus", "shard 17");
  await press("Enter");
  await reads(page, "main button", "Pin shard 17");
  await press("Tab", "Tab", "Enter");
  await reads(page, "dialog", /Shard 17 stays at n\d/);
  await reads(page, "button:focus", "Cancel");
  await confirm(page, () => press("Tab", "Enter"));
  await reads(page, "dt", "Pinned to");
});

test("a plan is refused when the cluster has changed, and then a shard is moved", async (t) => {
  const page = await dashboard(t, "#shards/18");
  let to;
  await act(page, "Move", /Shard 18 moves from n\d to n\d/, async () => {
    const other = await dashboard(t, "#shards/17");
    await act(other, "Unpin", "may move shard 17 again");
    await reads(other, "main button", "Move");
    await page.locator("dialog button.main").click();
    await reads(page, "dialog", "The cluster has changed since the plan was made.");
    to = await page.locator("select").inputValue();
  });
  await reads(page, "dd", to);
  const elsewhere = await open(t, `http://${admins.n2}/#events?only=action`);
  await reads(elsewhere, ".list", new RegExp(`on-call moved shard 18 to ${to}.*on-call unpinned shard 17.*on-call pinned shard 17`));
});

test("a user is found and disconnected", async (t) => {
  const user = `<i>O'Zoë</i> "7"`;
  const client = new RawClient(t, undefined, gateways[1]);
  client.send("pusher:signin", publisher().authenticateUser((await client.established()).socket_id, { id: user }));
  await client.frame("pusher:signin_success");
  const page = await dashboard(t);
  await page.locator("#find").fill(user);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: `user ${user}` }).click();
  await reads(page, "main", "Connected at g2.");
  await act(page, "Disconnect", "closed, at g2.", () => reads(page, "dialog code", "dunlin disconnect '<i>O'\\''Zoë</i>"));
  assert.equal((await client.closed()).code, 4009);
});

test("a dead node is shown at once, and its failover step by step", async (t) => {
  const page = await dashboard(t);
  await answers(page, "restart", "Yes, any one");
  const killed = Date.now();
  process.kill(pids.n3, "SIGKILL");
  await page.waitForFunction(() => document.querySelector(".events")?.textContent.includes("n3 failed."));
  bar(t, "until a dead node is shown, s", (Date.now() - killed) / 1_000, 2);
  await reads(page, ".nodes tr", /n3.*does not respond/);
  await answers(page, "served", "Yes");
  await answers(page, "restart", "No");
  await picture(page, "failover");
  await page.getByRole("link", { name: "n3 failed." }).first().click();
  await reads(page, ".steps", /last beat of n3.*took over \d+ shards.*two copies again/);
});

test("every screen is accessible and fits, in light and dark", async (t) => {
  const screens = [
    ["overview", "Publications a second"], ["channels", HOT], [`channels/app-id/${HOT}`, "Where the time goes"], ["events", "Step by step"],
    ["shards", HOT], ["shards/17", "Owner"], ["gateways?sort=clients", /g2runs.*g1|g2is.*g1/], ["nodes", "n3"], ["find/n", "node n1"], ["help", "Keys"], ["nodes/n2", "Address"],
  ];
  for (const colorScheme of ["light", "dark"]) {
    const page = await dashboard(t, "", { colorScheme });
    for (const [screen, text] of screens) {
      await visit(page, `#${screen}`);
      await reads(page, "main", text);
      await isAccessible(page, `${screen.replace(/\W+/g, "-")}-${colorScheme}`);
    }
    await page.getByRole("button", { name: "Drain" }).click();
    await reads(page, "dialog", "Do not stop n2 yet");
    await isAccessible(page, `plan-${colorScheme}`);
    await page.close();
  }
});

test("a gateway and a node are drained, and the dead node is removed", async (t) => {
  const client = new RawClient(t, undefined, gateways[1]);
  await client.established();
  const page = await dashboard(t, "#gateways/g2");
  await act(page, "Drain", /g2 asks its \d+ clients to reconnect/);
  assert.equal((await client.closed()).code, 4200);
  await visit(page, "#shards");
  await reads(page, ".filters", "One copy (0)Moving (0)");
  await visit(page, "#nodes/n3");
  await act(page, "Remove", "n3 leaves the cluster", async () => {
    assert.ok(await page.locator("dialog button.main").isDisabled());
    await page.locator("dialog input").fill("n3");
  });
  await reads(page, "main", "no node of this name");
  await visit(page, "#nodes/n2");
  await act(page, "Drain", /n2 gives \d+ shards to n1/);
  await visit(page, "#events");
  await reads(page, ".list", /on-call drained n2\. \d+ shards? moved to n1.*on-call removed n3.*on-call drained gateway g2/);
});

test("the page works without NATS and without a majority, and fades without its node", async (t) => {
  const page = await dashboard(t);
  await answers(page, "served", "Yes");
  process.kill(pids.nats, "SIGKILL");
  await reads(page, "h1", "NATS is down.");
  await answers(page, "served", "No");
  await answers(page, "slow", "Not known");
  await reads(page, ".nodes tr", /n1.*figures \d+ s old/);
  await picture(page, "no-bus");
  process.kill(pids.n2, "SIGKILL");
  await reads(page, "h1", "The nodes have no leader.");
  await answers(page, "served", "No");
  process.kill(pids.n1, "SIGKILL");
  await reads(page, ".stale #lost", /n1 does not answer\. This is what it reported \d+ s ago/);
});
