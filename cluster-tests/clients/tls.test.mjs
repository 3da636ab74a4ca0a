// Client libraries and curl over TLS 1.2 and 1.3. NODE_EXTRA_CA_CERTS names the server's certificate.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { Inbox, RawClient, app, bound, channelName, publisher, pusherClient, server, subscribe, unless, within } from "./support.mjs";

const test = unless(server.protocol !== "https:" && "the server has no TLS");
/** Several records. */
const LARGE = "ä".repeat(30_000);

test("pusher-js receives over wss://", async (t) => {
  const name = channelName();
  const channel = await subscribe(pusherClient(t).client, name);
  const [data] = await Promise.all([bound(channel, "e"), publisher().trigger(name, "e", { text: LARGE })]);
  assert.deepEqual(data, { text: LARGE });
});

for (const version of ["1.2", "1.3"]) {
  const only = { minVersion: `TLSv${version}`, maxVersion: `TLSv${version}` };

  test(`ws receives and closes over TLS ${version}`, async (t) => {
    const [name, client] = [channelName(), new RawClient(t, undefined, server, only)];
    await client.established();
    await client.subscribe(name);
    await publisher().trigger(name, "e", LARGE);
    assert.equal((await client.frame("e")).data, LARGE);
    client.socket.close(1000);
    assert.equal((await client.closed()).code, 1000);
  });

  test(`curl reads an event stream over TLS ${version}`, async (t) => {
    const name = channelName();
    const tls = [`--tlsv${version}`, "--tls-max", version, "--cacert", process.env.NODE_EXTRA_CA_CERTS];
    const url = new URL(`/app/${app.key}/sse?channel=${name}`, server);
    const curl = spawn("curl", ["--silent", "--no-buffer", "--http1.1", "--noproxy", "*", ...tls, url.href]);
    t.after(() => curl.kill());
    const output = new Inbox();
    curl.stdout.setEncoding("utf8").on("data", (text) => output.push(text));
    await output.when("the first id", (texts) => texts.join("").includes("id: "));
    await publisher().trigger(name, "e", LARGE);
    await output.when("the event", (texts) => texts.join("").includes(`data: ${LARGE}\n`));
  });
}

test("a renegotiation is refused at once", async (t) => {
  const client = new RawClient(t, undefined, server, { maxVersion: "TLSv1.2" });
  const [{ socket }] = await within("the upgrade", once(client.socket, "upgrade"));
  await client.established();
  const failed = once(socket, "error");
  socket.renegotiate({}, () => {});
  const [error] = await within("the alert", failed);
  assert.match(error.message, /no renegotiation/);
});
