// Actions. Each shows its plan first, and the command that does the same.

import { fill, foreign, h, part } from "./dom.js";
import { named } from "./format.js";
import { tokenForm } from "./replies.js";
import { Refused, SignedOut, base, changeToken, isCluster, isOpen, json, session } from "./server.js";

/**
 * @typedef {object} Action
 * @property {string} verb
 * @property {string} object
 * @property {(node: string) => string} path
 * @property {(node: string) => string} [command] without it, the request is shown as a command
 * @property {object} [body]
 * @property {string[]} [nodes] to choose from
 * @property {boolean} [isFinal] the name of the object has to be typed
 * @property {(answer: any) => unknown} [result] what to show when it is done
 */

export const dialog = /** @type {HTMLDialogElement} */ (part("dialog"));
// A result can contain a secret.
dialog.addEventListener("close", () => dialog.open || dialog.replaceChildren());

/** One word for a shell. @param {string} text */
export const quoted = (text) => (/^[\w.:@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** @param {string} name @param {NodeRow} node */
export const nodeActions = (name, node) =>
  isCluster() && [
    node.can_own &&
      button({
        verb: "Drain",
        object: name,
        path: () => `/admin/nodes/${name}/drain`,
        command: () => `dunlin nodes drain ${name}`,
      }),
    !node.can_own &&
      button({
        verb: "Remove",
        object: name,
        path: () => `/admin/nodes/${name}/remove`,
        command: () => `dunlin nodes remove ${name}`,
        isFinal: true,
      }),
  ];

/** @param {string} name */
export const gatewayActions = (name) =>
  isCluster() && button({ verb: "Drain", object: name, path: () => `/admin/gateways/${name}/drain` });

/** @param {string} app @param {string} user */
export const userActions = (app, user) =>
  button(
    {
      verb: "Disconnect",
      object: user,
      path: () => "/admin/users/disconnect",
      command: () => `dunlin disconnect ${quoted(user)} --app ${quoted(app)}`,
      body: { app, user },
    },
    "Disconnect",
  );

/** For a user of a revocable app. @param {string} app @param {string} user @param {Restrictions} restrictions */
export function revokeActions(app, user, { blocked_until }) {
  /** @param {string} verb @param {string} text @param {string} flag @param {object} times */
  const action = (verb, text, flag, times) =>
    button(
      {
        verb,
        object: user,
        path: () => "/admin/users/revoke",
        command: () => `dunlin revoke ${quoted(user)} --app ${quoted(app)} ${flag}`,
        body: { app, user, ...times },
      },
      text,
    );
  return [
    action("Revoke", "Revoke tokens", "", {}),
    blocked_until
      ? action("Unblock", "Unblock", "--unblock", { issued_before: 0, block_s: 0 })
      : action("Block", "Block for a day", "--block 24h", { block_s: 86_400 }),
  ];
}

/** @param {State} state @param {number} number @param {string} owner */
export function shardActions(state, number, owner) {
  const others = named(state.nodes)
    .filter((node) => node.can_own && node.name !== owner)
    .map((node) => node.name);
  /** @param {string} verb @param {string[]} [nodes] */
  const action = (verb, nodes) => {
    const word = verb.toLowerCase();
    const path = (/** @type {string} */ node) => `/admin/shards/${number}/${word}${node && `/${node}`}`;
    return button({
      verb,
      object: `shard ${number}`,
      nodes,
      path,
      command: (node) => `dunlin shards ${word} ${number} ${node}`,
    });
  };
  if (state.shards.pins[number]) return action("Unpin");
  return others.length > 0 && [action("Move", others), action("Pin", [owner, ...others])];
}

/** @param {Record<string, string>} filter */
export const jobActions = (filter) =>
  ["Retry", "Delete"].map((verb) =>
    button({
      verb,
      object: filter.id ? "this job" : Object.keys(filter).length ? "these jobs" : "all jobs",
      path: () => `/admin/jobs/${verb.toLowerCase()}`,
      body: { filter },
    }),
  );

/** @param {Action} action */
export const button = (action, text = `${action.verb} ${action.object}`) =>
  h("button", { onclick: () => openAction(action) }, `${text}…`);

/** Why this viewer can only be shown the command. */
export function restriction() {
  if (session.mode === "gateway")
    return "A gateway cannot change the cluster. Use the dashboard of a node, or this command with the admin address of a node:";
  if (isOpen()) return false;
  if (!session.tokens) return "Without admin tokens, the dashboard only reads. Use this command:";
  return lacksToken() && "This needs a token with the scope cluster:admin. Enter one, or use this command:";
}

/** Whether another token would let this viewer act. */
export const lacksToken = () =>
  session.tokens && session.mode !== "gateway" && !session.scopes.includes("cluster:admin");

/** @param {Action} action @param {string} node */
export function command(action, node) {
  // Commands take no path, so they cannot use a proxy that adds one.
  const admin = session.mode === "gateway" || base !== location.origin ? "http://NODE:9611" : base;
  if (action.command) return `${action.command(node).trim()} --admin ${admin}`;
  const token = session.tokens ? ' -H "Authorization: Bearer $DUNLIN_ADMIN_TOKEN"' : "";
  // With this escape of JSON, a quote in a user's id cannot end the quotes of the shell.
  const body = action.body ? ` -d '${JSON.stringify(action.body).replaceAll("'", "\\u0027")}'` : "";
  return `curl -X POST${token}${body} ${admin}${action.path(node)}`;
}

/** Time until a blocked plan is requested again. */
const RETRY_MS = 3_000;
/** The number of the latest request. Answers to earlier ones are ignored. */
let latest = 0;

/** @param {Action} action */
export function openAction(action) {
  const restricted = restriction();
  let [node, typed, problem, isDone] = [action.nodes?.[0] ?? "", "", "", false];
  /** @type {Plan | undefined} */
  let plan;
  /** @type {unknown} */
  let outcome;
  /** @param {{ plan: true } | { expect?: string }} wish */
  const send = async (wish) => {
    const mine = ++latest;
    // After a passing problem, such as a change of the leader, it can be confirmed again.
    const confirmed = "plan" in wish ? undefined : plan;
    [plan, problem] = [undefined, ""];
    draw();
    if (restricted) return;
    const answer = await json(action.path(node), { ...action.body, ...wish }).catch((error) => error);
    if (mine !== latest) return;
    if (answer instanceof Refused) [plan, problem] = [answer.plan ?? confirmed, answer.message];
    else if (answer instanceof SignedOut) problem = `Nothing was done: ${answer.message}.`;
    else if (answer instanceof Error) problem = "There was no answer. The events show whether anything was done.";
    else if ("plan" in wish) plan = answer;
    else [isDone, outcome] = [true, answer];
    // A new secret must not be lost because the dialog was closed too early.
    if (isDone && action.result && !dialog.open) dialog.showModal();
    draw();
    // What blocks a plan often passes by itself.
    if (plan?.blocked) setTimeout(() => mine === latest && dialog.open && send({ plan: true }), RETRY_MS);
  };
  const valueOf = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target).value;
  const onchange = (/** @type {Event} */ event) => {
    node = valueOf(event);
    void send({ plan: true });
  };
  const oninput = (/** @type {Event} */ event) => {
    typed = valueOf(event).trim();
    draw();
  };
  const confirm = () => {
    part("dialog [autofocus]").focus();
    void send({ expect: plan?.expect });
  };
  /** @param {string} token */
  const signIn = (token) =>
    changeToken(token).then(
      () => (lacksToken() ? refuse("This token does not have the scope cluster:admin.") : openAction(action)),
      (error) => refuse(error instanceof Refused ? "This process does not know the token." : "There was no answer."),
    );
  /** @param {string} why */
  const refuse = (why) => {
    problem = why;
    draw();
  };
  const draw = () => {
    const waiting = isDone ? "Done. It is recorded in the events." : !problem && "Asking the cluster…";
    const disabled = !plan || Boolean(plan.blocked) || (action.isFinal && typed !== action.object);
    fill(
      dialog,
      h("h2", { id: "action" }, `${action.verb} `, foreign(action.object)),
      action.nodes &&
        h(
          "label",
          {},
          "To node ",
          h(
            "select",
            { onchange, disabled: isDone },
            action.nodes.map((name) => h("option", {}, name)),
          ),
        ),
      h(
        "div",
        { role: "status" },
        h("p.bad", {}, foreign(plan?.blocked ?? problem)),
        (plan?.says ?? [restricted || waiting]).map((text) => h("p", {}, text && foreign(text))),
      ),
      isDone && action.result ? h("div", {}, action.result(outcome)) : h("code", {}, foreign(command(action, node))),
      lacksToken() && tokenForm("admin-token", "cluster:admin", signIn),
      action.isFinal &&
        !restricted &&
        h("label", {}, `Type ${action.object} to confirm`, h("input", { oninput, autocomplete: "off" })),
      h(
        "p.buttons",
        {},
        h("button", { autofocus: true, onclick: () => dialog.close() }, restricted || isDone ? "Close" : "Cancel"),
        !restricted && !isDone && h("button.main", { disabled, onclick: confirm }, action.verb),
      ),
    );
  };
  dialog.replaceChildren();
  void send({ plan: true });
  dialog.showModal();
}

/** Shows a text selected. A page without TLS has no access to the clipboard. @param {string} text */
export function offerCopy(text) {
  latest++;
  const area = /** @type {HTMLTextAreaElement} */ (
    h("textarea", { readonly: true, rows: 9, "aria-labelledby": "action" }, text)
  );
  dialog.replaceChildren(
    h("h2", { id: "action" }, "Copy as text"),
    area,
    h("p.buttons", {}, h("button", { onclick: () => dialog.close() }, "Close")),
  );
  dialog.showModal();
  area.select();
}

/** Shows something as wide as the window. @param {string} heading @param {Element} content */
export function enlarge(heading, content) {
  latest++;
  dialog.replaceChildren(
    h("h2", { id: "action" }, heading),
    h("div.large", {}, content),
    h("p.buttons", {}, h("button", { onclick: () => dialog.close() }, "Close")),
  );
  dialog.showModal();
}
