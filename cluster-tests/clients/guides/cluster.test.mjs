// The guides' app in a cluster. Ann and Bob have different backends and gateways, and processes die while they talk.

import { once } from "node:events";
import { createServer } from "node:net";
import { pipeline } from "node:stream";
import { kill, withoutKiller } from "../killer.mjs";
import { app, dial, gateways, unless, withoutBrowser } from "../support.mjs";
import { GUIDES, follow } from "./code.mjs";
import { reader, shows, submit } from "./reader.mjs";

unless(withoutBrowser || withoutKiller)("no message or member is lost when a gateway and the room's owner die", async (t) => {
  let ofBob = gateways[1];
  const balancer = createServer((near) => pipeline(near, dial(ofBob)[0], near, () => {}));
  await once(balancer.listen(0, "127.0.0.1"), "listening");
  t.after(() => balancer.close());

  const me = await reader(t, { DUNLIN_APP: `${app.id}:${app.key}:${app.secret}` });
  me.write(GUIDES.reduce(follow, { "dunlin.toml": "" }));
  const site = await me.backend("node", { DUNLIN_URL: gateways[0].origin });
  const pages = {
    ann: await me.logIn(site, "ann"),
    bob: await me.logIn(await me.backend("flask", { DUNLIN_URL: `http://127.0.0.1:${balancer.address().port}` }), "bob"),
  };
  const said = [];
  const talk = async (text) => {
    for (const [name, page] of Object.entries(pages)) {
      await submit(page, "say", text);
      said.push(`${name}: ${text}`);
    }
    for (const page of Object.values(pages)) {
      await shows(page, "#messages li", ...said);
      await shows(page, "#members", "ann, bob");
    }
  };
  await talk("hello");

  await kill("gateway/c2");
  await shows(pages.bob, "#state", "Connecting…");
  // More than a page loads from the history, so Bob has all of them only if he recovers.
  for (let number = 0; number < 55; number++) {
    await pages.ann.request.post(`${site}/api/say`, { data: { text: `meanwhile ${number}` } });
    said.push(`ann: meanwhile ${number}`);
  }
  ofBob = gateways[0];
  await talk("after the gateway");

  await kill("owner/presence-room.lobby");
  await talk("after the owner");
  await shows(await me.logIn(site, "cy"), "#messages li", ...said.slice(-50));
});
