// The hook and the component of docs/guides/react.md, in the page of the first guide.

import { rmSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { unless } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { blocks, follow } from "./code.mjs";
import { begin, shows, withoutOwnServer } from "./reader.mjs";

unless(withoutOwnServer)("components share the hook's subscription, learn of a gap, and leave no subscription behind", async (t) => {
  const me = await begin(t);
  const files = ["login", "react"].reduce(follow, {});
  const main = `${files["public/app.js"]}${blocks("react", "jsx")[0]}
    import { StrictMode } from "react";
    import { createRoot } from "react-dom/client";
    const root = createRoot(document.body.appendChild(document.createElement("main")));
    window.render = (keys) => root.render(<StrictMode>{keys.map((key) => <LatestNotification key={key} client={client} user={user} />)}</StrictMode>);
    window.states = () => Object.values(client.subscriptions()).map(({ state }) => state).join();`;
  me.write({ ...files, "main.jsx": main });
  await build({ absWorkingDir: me.folder, entryPoints: ["main.jsx"], outfile: "public/app.js", bundle: true, format: "esm", jsx: "automatic" });
  const page = await me.logIn(await me.backend("node"), "ann");
  const render = async (keys, states) => {
    await page.evaluate((keys) => globalThis.render(keys), keys);
    await eventually("the components", async () => (await page.locator("main p").count()) === keys.length);
    await page.waitForFunction((states) => globalThis.states() === states, states);
  };
  for (const keys of [["a", "b"], ["b"]]) {
    await render(keys, "subscribed");
    await me.run(`dunlin pub private-user.ann '{"text":"for ${keys}"}'`);
    await shows(page, "main p", ...keys.map(() => `for ${keys}`));
  }
  await me.stop("dunlin");
  rmSync(join(me.folder, "dunlin-data"), { recursive: true });
  await me.restart();
  await shows(page, "main p", "You may have missed something");
  await render([], "");
});
