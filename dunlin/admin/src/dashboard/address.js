// Every state of a screen is its address: #screen/part/part?name=value.

import { h } from "./dom.js";

/** The present address. */
export function place() {
  const [path, query] = location.hash.slice(1).split("?");
  const decode = (/** @type {string} */ part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  };
  return { path: path.split("/").map(decode), query: new URLSearchParams(query) };
}

/** @param {(string | number)[]} path @param {Record<string, string>} [query] */
export const href = (path, query) =>
  `#${path.map(encodeURIComponent).join("/")}${query ? `?${new URLSearchParams(query)}` : ""}`;

/** Those of the named parameters that have a value in the address. @param {...string} names @returns {Query} */
export const parameters = (...names) =>
  Object.fromEntries([...place().query].filter(([name, value]) => value && names.includes(name)));

/** A link to a screen. @param {(string | number)[]} path @param {unknown} [text] @param {Query} [query] */
export const link = (path, text = path.at(-1), query) => h("a", { href: href(path, query) }, text);

/** Links that set `only` in the address. @param {string} screen @param {Record<string, string>} choices @param {Query} [kept] */
export function filters(screen, choices, kept) {
  const chosen = place().query.get("only") ?? "";
  const choice = (/** @type {string[]} */ [only, text]) =>
    h("a", { href: href([screen], only ? { ...kept, only } : kept), "aria-current": only === chosen && "true" }, text);
  return h("p.filters", {}, Object.entries(choices).map(choice));
}
