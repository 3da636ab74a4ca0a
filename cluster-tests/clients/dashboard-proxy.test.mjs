// The dashboard behind a real nginx, in Chromium. DUNLIN_CLUSTER has three nodes with tokens, and a
// gateway without tokens that knows the host name ops.localhost. The last test stops a node.

import assert from "node:assert/strict";
import { chmodSync, readFileSync } from "node:fs";
import { open, reads, signIn, visit } from "./dashboard.mjs";
import { nginx, program, startWith } from "./proxies.mjs";
import { unless, withoutBrowser } from "./support.mjs";

const { admins, pids, token } = JSON.parse(process.env.DUNLIN_CLUSTER);
const test = unless(withoutBrowser || (!program("nginx") && "nginx is not installed"));
const NODES = ["n1", "n2", "n3"];

/** Starts nginx with these locations, and returns its address under a host name. Chromium resolves `*.localhost` itself. */
async function proxy(t, locations, name = "ops.localhost") {
  const at = await startWith(t, "nginx", (port, folder) => {
    // The workers of an nginx that root starts run as another user.
    chmodSync(folder, 0o755);
    const [files, options] = nginx(folder, `
      upstream nodes { ${NODES.map((node) => `server ${admins[node]};`).join(" ")} }
      server {
        listen 127.0.0.1:${port};
        large_client_header_buffers 4 32k;
        proxy_set_header Host $host;
        location = /ready { return 200; }
        ${locations.replaceAll("/etc/nginx", folder)}
      }`);
    return [{ ...files, "dunlin.htpasswd": "ann:{PLAIN}secret\n" }, options];
  });
  return `http://${name}:${at.port}`;
}

/** The location of the manual, for this admin address. */
function documented(admin) {
  const page = readFileSync(new URL("../../docs/operating/dashboard.md", import.meta.url), "utf8");
  return /^```nginx\n(.*?)^```$/ms.exec(page)[1].replace("127.0.0.1:9611", admin);
}

/** Types the password into the browser's own dialog. Returns a function that counts how often it was asked for. */
async function answerPrompts(page) {
  const browser = await page.context().newCDPSession(page);
  let prompts = 0;
  const send = (method, parameters) => browser.send(method, parameters).catch(() => {});
  browser.on("Fetch.requestPaused", ({ requestId }) => send("Fetch.continueRequest", { requestId }));
  browser.on("Fetch.authRequired", ({ requestId }) => {
    prompts++;
    void send("Fetch.continueWithAuth", { requestId, authChallengeResponse: { response: "ProvideCredentials", username: "ann", password: "secret" } });
  });
  await browser.send("Fetch.enable", { handleAuthRequests: true });
  return () => prompts;
}

test("it works below any path, with and without the final slash", async (t) => {
  const at = await proxy(t, `
    location /dunlin/ { proxy_pass http://${admins.g1}/; }
    location /admin/dashboard { rewrite ^/admin/dashboard/?(.*) /$1 break; proxy_pass http://${admins.g1}; }
    location /two-slashes { proxy_pass http://${admins.g1}/; }`);
  const page = await open(t, "about:blank");
  await page.context().addCookies([0, 1, 2, 3, 4].map((n) => ({ name: `session${n}`, value: "x".repeat(4_000), url: at })));
  for (const path of ["/dunlin", "/admin/dashboard", "/two-slashes"]) {
    await page.goto(`${at}${path}?from=chat#shards/17`);
    await reads(page, "dt", "Owner");
    assert.equal(page.url(), `${at}${path}/?from=chat#shards/17`);
    assert.equal(await page.evaluate(async () => (await document.fonts.load('1rem "Dunlin UI"')).length), 1);
  }
});

test("another host name is refused with its cure", async (t) => {
  const at = await proxy(t, `location / { proxy_pass http://${admins.g1}; }`, "other.localhost");
  await reads(await open(t, at), "#lost", /host name "other\.localhost".*--admin-hosts/);
});

test("it stays live behind a proxy that holds the stream back", async (t) => {
  const at = await proxy(t, `location / { proxy_pass http://${admins.g1}; proxy_ignore_headers X-Accel-Buffering; gzip on; gzip_types *; }`);
  const page = await open(t, at);
  await reads(page, "#clock", "live from g1");
  const first = await page.locator("#clock").innerText();
  await page.waitForFunction((first) => ![first, "Not connected"].includes(document.querySelector("#clock").textContent), first);
  assert.ok(await page.locator("#lost").isHidden());
});

test("basic authentication works without tokens, also with the password in the address", async (t) => {
  const at = await proxy(t, documented(admins.g1));
  await reads(await open(t, `${at.replace("//", "//ann:secret@")}/dunlin/`), "#clock", "live from g1");
});

test("the end of a proxy's session is not taken for a wrong token", async (t) => {
  const at = await proxy(t, `
    location / { proxy_pass http://${admins.n1}; }
    location /admin/ { if ($cookie_session = "") { return 302 http://login.localhost/; } proxy_pass http://${admins.n1}; }`);
  const page = await open(t, at);
  await reads(page, "#lost", "Load this page again to sign in there");
  await page.context().addCookies([{ name: "session", value: "ann", url: at }]);
  await signIn(page, token);
  await reads(page, "#clock", "live from n1");
});

test("behind a password and a load balancer, one sign-in lasts while a node stops", async (t) => {
  const at = await proxy(t, documented("nodes"));
  const page = await open(t, "about:blank");
  const prompts = await answerPrompts(page);
  await page.goto(`${at}/dunlin/#shards/17`);
  await signIn(page, "wrong");
  await reads(page, "main", "does not know the token");
  await signIn(page, token);
  await page.getByRole("button", { name: "Pin" }).click();
  await reads(page, "dialog", /Shard 17 stays at n\d/);
  await page.keyboard.press("Escape");
  await visit(page, "#nodes/n2");
  await reads(page, "dt", "Address");
  assert.equal(await page.locator("a:not([href^='#'])").count(), 0, "no link leads past the proxy");
  const [serving] = /n\d$/.exec(await page.locator("#clock").innerText());
  process.kill(pids[serving], "SIGTERM");
  await reads(page, "#clock", new RegExp(`live from (?!${serving})`));
  await reads(page, "footer", "signed in as on-call");
  assert.equal(prompts(), 1);
});
