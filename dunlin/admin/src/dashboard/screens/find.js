// The search field, and users. No process has a list of all channels or users, so those are
// opened by their exact name.

import { userActions } from "../actions.js";
import { link } from "../address.js";
import { dim, foreign, h, title } from "../dom.js";
import { details } from "../server.js";

/** Everything that a text can mean, the most likely first. @param {State} state @param {string} text */
function matches(state, text) {
  const isPart = (/** @type {string[]} */ path) => path.at(-1)?.toLowerCase().includes(text.toLowerCase());
  const known = [
    ...Object.keys(state.nodes).map((name) => ["nodes", name]),
    ...Object.keys(state.gateways).map((name) => ["gateways", name]),
    ...Object.values(state.hot)
      .filter((row) => !row.is_hidden)
      .map((row) => ["channels", row.app, row.channel]),
  ].filter(isPart);
  if (/^\d+$/.test(text) && Number(text) < state.shards.owners.length) known.unshift(["shards", text]);
  const guesses = state.apps.map((app) => [app, text]);
  const [, app, name] = /^([\w-]+)\/(.+)$/.exec(text) ?? [];
  if (app) guesses.unshift([app, name]);
  const channels = guesses.filter(([, name]) => /^[\w=@,.;-]+$/.test(name)).map((guess) => ["channels", ...guess]);
  const all = [...known, ...channels, ...guesses.map((guess) => ["users", ...guess])];
  return [...new Map(all.map((path) => [path.join("/"), path])).values()];
}

/** @type {View} */
export function find(state, [text = ""]) {
  const item = (/** @type {string[]} */ path) =>
    h(
      "li",
      {},
      link(path, [`${path[0].slice(0, -1)} `, h("b", {}, foreign(path.at(-1) ?? ""))]),
      path.length > 2 && dim(` of app ${path[1]}`),
    );
  return [
    title("Find ", foreign(text)),
    h("ol.results", {}, matches(state, text).map(item)),
    h("p.dim", {}, "For a channel or user of another app, type APP/NAME."),
  ];
}

/** @type {View} */
export function users(state, [app = "", user = ""]) {
  /** @type {{ value?: ChannelState, error?: string }} */
  const { value, error } = details(
    state,
    `/admin/inspect/channel?${new URLSearchParams({ app, name: `#server-to-user-${user}` })}`,
  );
  const places = (value?.state?.followers ?? []).map(({ gateway }, i) => [
    i > 0 && ", ",
    link(["gateways", gateway.id]),
  ]);
  return [
    h(
      "div.top.narrow",
      {},
      title(foreign(user), " ", dim("user of app ", foreign(app))),
      places.length > 0 && userActions(app, user),
    ),
    error
      ? h("p.bad", {}, foreign(error))
      : value && h("p", {}, places.length ? ["Signed in at ", places, "."] : "Not signed in at any gateway."),
    h("p.dim", {}, "A gateway stays in this list for five seconds after the user's last connection has ended."),
  ];
}
