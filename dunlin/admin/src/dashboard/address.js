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

/** A link to a screen. @param {(string | number)[]} path @param {unknown} [text] */
export const link = (path, text = path.at(-1)) => h("a", { href: href(path) }, text);

/** Links that set `only` in the address. @param {string} screen @param {Record<string, string>} choices */
export function filters(screen, choices) {
  const chosen = place().query.get("only") ?? "";
  const choice = (/** @type {string[]} */ [only, text]) =>
    h("a", { href: href([screen], only ? { only } : undefined), "aria-current": only === chosen && "true" }, text);
  return h("p.filters", {}, Object.entries(choices).map(choice));
}
