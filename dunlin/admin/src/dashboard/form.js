// Forms. What is typed survives an update as long as the form keeps its place among its siblings.

import { href } from "./address.js";
import { h } from "./dom.js";
import { renewDetails, session } from "./server.js";

/** @param {string} label @param {string} name @param {Record<string, unknown>} [attributes] */
export const field = (label, name, attributes, tag = "input") =>
  h(
    "label",
    {},
    h("span.dim", {}, label),
    h(tag, { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }),
  );

/** The app that is meant if none is given. @param {State} state */
export const usualApp = (state) => (session.mode === "mastodon" ? "_mastodon" : state.apps[0]);

/** The state lists only some apps, so any id can be typed. @param {State} state @param {string} [value] */
export const appField = (state, value = usualApp(state)) => [
  field("App", "app", { value, required: true, list: "apps" }),
  h(
    "datalist",
    { id: "apps" },
    state.apps.map((app) => h("option", { value: app })),
  ),
];

/** @param {unknown[]} fields @param {string} verb @param {(values: Query) => void} submit gets the fields that are not empty */
export function form(fields, verb, submit) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const values = [...new FormData(/** @type {HTMLFormElement} */ (event.target))];
    submit(/** @type {Query} */ (Object.fromEntries(values.filter(([, value]) => value))));
  };
  return h("form.fields", { onsubmit }, fields, h("button.main", {}, verb));
}

/** Opens a screen, or asks again if it is open. @param {string[]} path @param {Query} query */
export function go(path, query) {
  if (location.hash === href(path, query)) renewDetails();
  else location.hash = href(path, query);
}
