// pusher-resume.js and sse-resume.js with a backend that fails for a while, or refuses for good.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import Pusher from "pusher-js";
import { resume } from "../../../docs/examples/pusher-resume.js";
import { resume as resumeStream } from "../../../docs/examples/sse-resume.js";
import { Place, SHOP, api, argument, patiently, token } from "../access/servers.mjs";
import { test } from "./support.mjs";

const ALL = { sub: "7", subscribe: ["*"] };
const failing = (status) => () => Promise.reject(Object.assign(new Error("no token"), { status }));
const signing = (claims, app) => async () => token({ ...ALL, ...claims }, app);
const TEMPORARY = { "no answer": failing(), "status 502": failing(502), "status 404": failing(404), "status 429": failing(429), "an expired token": signing({ exp: 1 }) };
const FINAL = { "status 403": failing(403), "a wrong signature": signing({}, { ...SHOP, secret: "another" }), "a token for other channels": signing({ subscribe: [] }) };

/** A page whose backend answers with `page.fetchToken`. */
function pusherPage(t, { at }, fetchToken) {
  const page = { fetchToken, asked: 0, got: [] };
  const customHandler = (_, done) => void (page.asked++, page.fetchToken().then((auth) => done(null, { auth, user_data: '{"id":"7"}' }), done));
  const options = { cluster: "", wsHost: at.hostname, wsPort: Number(at.port), forceTLS: false, enabledTransports: ["ws"] };
  page.client = resume(new Pusher(SHOP.key, { ...options, channelAuthorization: { customHandler }, userAuthentication: { customHandler } }));
  t.after(() => page.client.disconnect());
  return page;
}

test("both files try again after a passing failure, and only then", async (t) => {
  const own = await new Place(t).single("server", { flags: ["--app", argument(SHOP)] });
  const passing = Object.entries(TEMPORARY).map(async ([what, failure], at) => {
    const [page, channel] = [pusherPage(t, own, signing()), `private-${at}`];
    page.client.signin();
    const room = page.client.subscribe(channel).bind("message", (data) => page.got.push(data));
    await patiently("the subscription", () => room.subscribed && page.client.user.user_data);
    page.client.disconnect();
    await api(own, "publish", { channel, data: 1 });
    Object.assign(page, { fetchToken: failure, asked: 0 });
    page.client.connect();
    const stream = resumeStream(`${own.at}app/${SHOP.key}/sse?channel=${channel}&rewind=1`, { token: () => page.fetchToken() });
    t.after(() => stream.close());
    stream.addEventListener("message", ({ data }) => page.got.push(Number(data)));
    await patiently(`a second attempt after ${what}`, () => page.asked >= 4);
    page.fetchToken = signing();
    await patiently(`the message and the sign-in after ${what}`, () => page.got.length === 2 && page.client.user.user_data);
    assert.deepEqual(page.got, [1, 1]);
  });
  const lasting = [...Object.entries(FINAL), ["an unsubscribe", failing(502)]].map(async ([what, refusal]) => {
    const page = pusherPage(t, own, refusal);
    await new Promise((resolve) => page.client.subscribe("private-a").bind("pusher:subscription_error", resolve));
    if (what === "an unsubscribe") page.client.unsubscribe("private-a");
    await sleep(2_000);
    assert.equal(page.asked, 1, what);
  });
  const refused = new Promise((resolve) => resumeStream(`${own.at}app/${SHOP.key}/sse?channel=private-a`, { token: failing(403) }).addEventListener("refused", resolve));
  const stalled = pusherPage(t, own, () => new Promise(() => {}));
  const failed = new Promise((resolve) => stalled.client.subscribe("private-a").bind("pusher:subscription_error", resolve));
  await Promise.all([...passing, ...lasting, refused]);
  stalled.fetchToken = signing();
  assert.match((await failed).error, /not answered in time/);
  await patiently("the subscription after a stalled backend", () => stalled.client.channel("private-a").subscribed);
});
