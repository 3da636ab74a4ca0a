// The frame: screens, search, the token, and what is shown when the process does not answer.

import { dialog } from "./actions.js";
import { href, place } from "./address.js";
import { dim, fill, foreign, h, part, title } from "./dom.js";
import { count, named, time } from "./format.js";
import { tokenForm } from "./replies.js";
import { apps } from "./screens/apps.js";
import { channels } from "./screens/channels.js";
import { clients, connections, users } from "./screens/clients.js";
import { errors } from "./screens/errors.js";
import { events } from "./screens/events.js";
import { explain } from "./screens/explain.js";
import { find } from "./screens/find.js";
import { help } from "./screens/help.js";
import { jobs } from "./screens/jobs.js";
import { overview } from "./screens/overview.js";
import { dashboardOf, gateways, nodes } from "./screens/processes.js";
import { shards } from "./screens/shards.js";
import { support } from "./screens/support.js";
import { trace } from "./screens/trace.js";
import { Refused, SignedOut, hasToken, isOpen, keepToken, session } from "./server.js";
import { follow } from "./stream.js";

const SCREENS = new Map(
  Object.entries({
    overview,
    channels,
    events,
    shards,
    gateways,
    nodes,
    jobs,
    find,
    users,
    help,
    clients,
    connections,
    errors,
    explain,
    trace,
    apps,
    support,
  }),
);
const MENU = ["Overview", "Clients", "Channels", "Errors", "Apps", "Events", "Shards", "Gateways", "Nodes", "Jobs"];
const field = /** @type {HTMLInputElement} */ (part("#find"));

/** @type {State | undefined} */
let state;
/** When the state arrived, by the clock of this machine. */
let arrivedAt = 0;
/** The version that has served this page. */
let version = "";
let shownPath = "";

/** Shows the present screen with the present state. */
function show() {
  const [asked, ...path] = place().path;
  const name = SCREENS.has(asked) ? asked : "overview";
  const entry = ["users", "connections", "explain"].includes(name) ? "clients" : name;
  fill(
    part("nav"),
    MENU.map((text) =>
      h("a", { href: href([text.toLowerCase()]), "aria-current": text.toLowerCase() === entry && "page" }, text),
    ),
  );
  if (state) fill(part("main"), SCREENS.get(name)?.(state, path));
}

/** @param {State} next */
function update(next) {
  const says = (/** @type {State | undefined} */ it) => it?.findings.answers.map((answer) => answer.say).join();
  if (says(state) !== says(next)) fill(part("#news"), next.findings.headline);
  if (part("#token")) part("main").replaceChildren();
  // Behind a load balancer, the state can come from a process of 0.2.0.
  const added = { hot_notes: [], largest: [], top_shards: [], delivered_per_s: { trend: [] } };
  [state, arrivedAt] = [Object.assign(added, next), Date.now()];
  version ||= session.version;
  notice(version !== session.version && `Dunlin ${session.version} runs here now. Load this page again.`);
  document.documentElement.classList.remove("stale");
  document.title = `${session.cluster}: ${next.findings.headline}`;
  fill(part("#cluster"), session.cluster);
  fill(part("#clock"), time(next.at), dim(`, live from ${next.seen_by}`));
  const viewer = [
    ", signed in as ",
    foreign(session.name),
    ` (${session.scopes.join(", ")}). `,
    h("button", { onclick: signOut }, "Sign out"),
  ];
  fill(
    part("#process"),
    `Dunlin ${session.version}`,
    session.tokens || hasToken() ? viewer : !isOpen() && ", read-only",
  );
  show();
}

/** @param {unknown} content */
function notice(content) {
  part("#lost").hidden = !content;
  fill(part("#lost"), content);
}

/** Says why the page is not up to date. @param {unknown} error */
function lost(error) {
  fill(part("#clock"), dim("Not connected"));
  if (error instanceof Refused && error.needsToken) return signIn(error);
  document.documentElement.classList.add("stale");
  const name = state?.seen_by ?? location.host;
  const others = named(state?.nodes ?? {}).filter((node) => node.name !== name && node.responds);
  const links = others.flatMap((node) => {
    const href = state && dashboardOf(node, state);
    return href ? [h("a", { href }, node.name)] : [];
  });
  const isRefused = error instanceof Refused || error instanceof SignedOut;
  document.title = `${name} does not answer.`;
  notice([
    h("b", {}, isRefused ? `${name}: ${error.message}.` : document.title),
    state && ` This is what it reported ${count(Math.round((Date.now() - arrivedAt) / 1_000))} s ago.`,
    links.length > 0
      ? [" Ask ", links.map((link, i) => [i > 0 && ", ", link]), "."]
      : !isRefused && " The page keeps trying.",
  ]);
}

/** @param {Refused} refused */
function signIn(refused) {
  if (part("#token")) return;
  state = undefined;
  notice(null);
  document.documentElement.classList.remove("stale");
  part("main").replaceChildren();
  fill(
    part("main"),
    title("Sign in"),
    hasToken() &&
      h(
        "p.bad",
        {},
        refused.lacksScope
          ? "This token does not have the scope cluster:read."
          : "This process does not know the token.",
      ),
    tokenForm("token", "cluster:read"),
    h(
      "p",
      {},
      dim("To create one: "),
      h("code", {}, "dunlin token admin --scope cluster:read --name NAME --file TOKEN_FILE"),
    ),
  );
  part("#token").focus();
}

function signOut() {
  keepToken("");
  location.reload();
}

field.form?.addEventListener("submit", (event) => {
  event.preventDefault();
  if (field.value.trim()) location.hash = href(["find", field.value.trim().toWellFormed()]);
  field.value = "";
});
addEventListener("resize", show);
addEventListener("details", show);
addEventListener("hashchange", () => {
  // Fields show what the address says, also after a step back.
  for (const form of part("main").querySelectorAll("form")) form.reset();
  // Another order or filter is still the same screen.
  if (!state || shownPath === href(place().path)) return show();
  shownPath = href(place().path);
  dialog.close();
  part("main").replaceChildren();
  show();
  scrollTo(0, 0);
  (part(".results a") ?? part("h1")).focus();
});
addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof HTMLInputElement || event.target instanceof HTMLTextAreaElement;
  if (dialog.open || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "?") location.hash = "help";
  if (event.key !== "/") return;
  event.preventDefault();
  field.focus();
});

shownPath = href(place().path);
show();
void follow({ state: update, lost });
