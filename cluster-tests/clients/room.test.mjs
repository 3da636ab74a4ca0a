// A small live event: `dunlin bench room` fills a list of five places, and real SDKs watch with its viewers.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { Client, api, balancer, range, sign } from "./centrifuge/support.mjs";
import { kill, withoutKiller } from "./killer.mjs";
import { Inbox, gateways, pusherClient, signature, subscribe, unless } from "./support.mjs";
import { eventually } from "./wait.mjs";

const channel = "presence-event";
const app = { path: "", apiKey: "app-secret", secret: "token-secret" };
const VIEWERS = 60;
const ask = (method, body) => api(method, { channel, ...body }, { app, at: gateways[0] });

/** A page with pusher-js and one with centrifuge-js. Each has an inbox for the data of its messages. */
async function pages(t, name, at) {
  const customHandler = ({ socketId }, done) => {
    const channelData = JSON.stringify({ user_id: `pusher-${name}` });
    done(null, { auth: signature(socketId, channel, { channelData }), channel_data: channelData });
  };
  const [ofPusher, ofCentrifuge, counts] = [new Inbox(), new Inbox(), new Inbox()];
  const { client, frames } = pusherClient(t, { at: gateways[0], channelAuthorization: { customHandler } });
  const room = await subscribe(client, channel);
  room.bind("pusher:subscription_count", (data) => counts.push(data.subscription_count));
  room.bind_global((event, data) => event.startsWith("pusher") || ofPusher.push(data));
  const viewer = new Client(t, { app, at, user: `centrifuge-${name}` });
  const watched = await viewer.subscribe(channel, { token: await sign({ sub: viewer.user, channel }, app) });
  watched.sdk.on("publication", ({ data }) => ofCentrifuge.push(data));
  const leave = () => [client, viewer.sdk].forEach((sdk) => sdk.disconnect());
  return { inboxes: [ofPusher, ofCentrifuge], frames, counts, watched, leave };
}

unless(withoutKiller)("listed and counted viewers miss nothing when a gateway and the owner die", async (t) => {
  const front = await balancer(t);
  front.targets = [gateways[1]];
  const listed = await pages(t, "listed", front.at);
  const load = `--viewers ${VIEWERS} --arrival 1 --seconds 14 --visits 4 --message-every 200 --spread ${gateways.map((url) => url.origin)}`;
  const line = `bench room --url ${gateways[0].origin} --protocol centrifugo --centrifuge-secret ${app.secret} --channel ${channel} ${load}`;
  const bench = promisify(execFile)(process.env.DUNLIN, line.split(" "), { env: {}, signal: t.signal });
  await Promise.race([bench, listed.counts.first("all viewers", (count) => count >= VIEWERS + 2)]);
  const counted = await pages(t, "counted", front.at);
  assert.equal(Object.keys((await ask("presence")).presence).length <= 5, true);
  await counted.inboxes[1].first("a message", Number);

  front.targets = [gateways[0]];
  await kill("gateway/c2");
  await kill(`owner/${channel}`);
  await eventually("the new owner", () => ask("publish", { data: "end" }).catch(() => false), { ms: 30_000 });
  for (const { inboxes, frames, watched, leave } of [listed, counted]) {
    for (const inbox of inboxes) {
      await inbox.first("the end", (data) => data === "end", 30_000);
      const numbers = [...new Set(inbox.items.map(Number).filter(Boolean))];
      assert.ok(numbers.length > 0);
      assert.deepEqual(numbers, range(numbers[0], numbers.at(-1)));
    }
    assert.equal((await watched.nth("subscribed", 2)).recovered, true);
    assert.deepEqual(frames.items.filter(({ event }) => /gap|error/.test(event)), []);
    leave();
  }
  assert.equal(counted.frames.items.some(({ event }) => event.includes("member_")), false);

  const report = JSON.parse((await bench).stdout);
  const { gaps, skipped, refused, behind, reconnects } = report;
  assert.deepEqual({ gaps, skipped, refused, behind, counted: report.counted }, { gaps: 0, skipped: 0, refused: 0, behind: 0, counted: VIEWERS });
  assert.ok(reconnects > 0, JSON.stringify(report));
});
