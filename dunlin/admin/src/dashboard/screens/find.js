// The search field. No process has a list of all channels, users or connections, so those are opened
// by their exact name.

import { link } from "../address.js";
import { dim, facts, foreign, h, section, title } from "../dom.js";
import { mayReadContent } from "../replies.js";
import { ONCE, details, isCluster } from "../server.js";
import { moment } from "./explain.js";

const CHANNEL = /^[^\s"<>]+$/;
const CONNECTION = /^\d+\.\d+$/;
/** With more possible users and channels, they are not looked up. Each user asks all gateways. */
const CHECKED_MAX = 8;

/** The apps that a text can be about, each with the rest of the text. @param {State} state @param {string} text */
function inApps(state, text) {
  const [, app, name] = /^([\w-]+)\/(.+)$/.exec(text) ?? [];
  return [...(app ? [[app, name]] : []), ...state.apps.map((known) => [known, text])];
}

/** Everything that a text can mean, the most likely first. @param {State} state @param {string} text */
function matches(state, text) {
  const isPart = (/** @type {string[]} */ path) => path.at(-1)?.toLowerCase().includes(text.toLowerCase());
  const known = [
    ...Object.keys(state.nodes).map((name) => ["nodes", name]),
    ...Object.keys(state.gateways).map((name) => ["gateways", name]),
    ...state.apps.map((app) => ["apps", app]),
    ...Object.values(state.hot)
      .filter((row) => !row.is_hidden)
      .map((row) => ["channels", row.app, row.channel]),
  ].filter(isPart);
  const shards = /^\d+$/.test(text) && Number(text) < state.shards.owners.length ? [["shards", text]] : [];
  if (isCluster()) known.unshift(...shards);
  if (CONNECTION.test(text)) known.unshift(["connections", text]);
  const guesses = inApps(state, text);
  const channels = guesses.filter(([, name]) => CHANNEL.test(name)).map((guess) => ["channels", ...guess]);
  const users = guesses.map((guess) => ["users", ...guess]);
  const all = [...known, ...(/^\d+$/.test(text) ? [...users, ...channels] : [...channels, ...users]), ...shards];
  return [...new Map(all.map((path) => [path.join("/"), path])).values()];
}

const bold = (text = "") => h("b", {}, foreign(text));

/** @param {Element} target @param {string | false} app @param {unknown} [use] */
const result = (target, app, use) => h("li", {}, target, app && dim(` in app ${app}`), use);

/** Reads `USER CHANNEL`, which a time or a position may follow. @param {string[]} guess */
function question([app, text]) {
  const [, user, channel, when] = /^(\S+)\s+(\S+)(?:\s+(.+))?$/.exec(text) ?? [];
  if (!user || !CHANNEL.test(channel)) return null;
  const query = moment(when);
  const message =
    query.at || query.position ? [query.at ? "the message of " : "message ", bold(when)] : "the last message";
  return result(
    link(["explain"], ["Did ", bold(user), " get ", message, " in ", bold(channel), "?"], {
      app,
      user,
      channel,
      ...query,
    }),
    app,
  );
}

/** @param {string[]} guess */
const byPrefix = ([app, prefix]) =>
  CHANNEL.test(prefix) && result(link(["channels"], ["channels that begin with ", bold(prefix)], { app, prefix }), app);

/**
 * Whether a user is connected, or a channel is in use. Undefined: it is not known.
 * @param {State} state @param {string[]} path
 */
function isInUse(state, [screen, app, name]) {
  const ask = (/** @type {string} */ what, /** @type {Query} */ query) =>
    details(state, `/admin/inspect/${what}?${new URLSearchParams({ app, ...query })}`, ONCE).value;
  if (screen === "channels") {
    const found = ask("channel", { name });
    return found && found.state !== null;
  }
  const found = screen === "users" && mayReadContent() && ask("user", { id: name });
  return found && (found.connections.length || !found.unanswered.length) ? found.connections.length > 0 : undefined;
}

/** The order is fixed, so that a late answer moves no link. @param {State} state @param {string[][]} paths */
function byName(state, paths) {
  const isChecked = paths.filter((path) => path.length > 2).length <= CHECKED_MAX;
  return paths.map((path) => {
    const isUsed = isChecked ? isInUse(state, path) : undefined;
    const use = path[0] === "users" ? "connected" : "in use";
    return result(
      link(path, [`${path[0].slice(0, -1)} `, bold(path.at(-1))]),
      path.length > 2 && path[1],
      isUsed !== undefined && (isUsed ? [dim(", "), h("b", {}, use)] : dim(`, not ${use}`)),
    );
  });
}

/** @type {View} */
export const find = (state, [text = ""]) => [
  title("Find ", foreign(text)),
  h(
    "ol.results",
    {},
    inApps(state, text).map(question),
    byName(state, matches(state, text)),
    inApps(state, text).map(byPrefix),
  ),
  section(
    "You can also type",
    facts([
      ["42 orders", "Did user 42 get the last message of the channel orders?"],
      ["42 orders 14:05", "Or the message of that time? An offset works too."],
      ["shop/42", "A user or channel of the app shop"],
    ]),
  ),
];
