// Tables. In a heading, `#` marks numbers, and `~` a column that narrow screens leave out.

import { href, place } from "./address.js";
import { h } from "./dom.js";

/**
 * A heading, the cell of a row, and the value to sort by.
 * @template T
 * @typedef {[string, (row: T) => unknown, ((row: T) => number | string | undefined)?]} Column
 */

/**
 * A column of numbers.
 * @template T
 * @param {string} heading @param {(row: T) => number | undefined} value @param {(value?: number) => string} format
 * @returns {Column<T>}
 */
export const numbers = (heading, value, format) => [`#${heading}`, (row) => format(value(row)), value];

/**
 * @template T
 * @param {string} caption for screen readers
 * @param {T[]} rows in the order that applies until a heading is clicked
 * @param {(Column<T> | false)[]} wanted the columns
 * @param {{ sortable?: boolean, stacks?: boolean, look?: (row: T) => string }} [options] `look` is the class of
 *   a row. With `stacks`, narrow screens show the cells of a row below each other.
 */
export function table(caption, rows, wanted, { sortable, stacks, look } = {}) {
  const columns = wanted.filter((column) => column !== false);
  const { path, query } = place();
  const sorted = [...rows];
  const classes = columns.map(
    ([heading]) => `${heading.includes("#") ? ".n" : ""}${heading.includes("~") ? ".wide" : ""}`,
  );
  const head = columns.map(([heading, , value], i) => {
    const text = heading.replace(/[#~]/g, "");
    if (!sortable || !value) return h(`th${classes[i]}`, { scope: "col" }, text);
    const key = text.toLowerCase().replace(/\W+/g, "-");
    const sign = Number(query.get("sort") === key) - Number(query.get("sort") === `-${key}`);
    sorted.sort((a, b) => sign * compare(value(a), value(b)));
    const descends = sign ? sign > 0 : heading.includes("#");
    const next = h("a", { href: href(path, { ...Object.fromEntries(query), sort: descends ? `-${key}` : key }) }, text);
    return h(
      `th${classes[i]}`,
      { scope: "col", "aria-sort": sign !== 0 && (sign > 0 ? "ascending" : "descending") },
      next,
    );
  });
  const body = sorted.map((row) =>
    h(
      `tr.${look?.(row) ?? ""}`,
      {},
      columns.map(([, cell], i) => h(`td${classes[i]}`, { "data-label": stacks && head[i].textContent }, cell(row))),
    ),
  );
  return h(
    stacks ? "table.stacks" : "table",
    {},
    h("caption.hidden", {}, caption),
    h("thead", {}, h("tr", {}, head)),
    h("tbody", {}, body),
  );
}

/** @param {number | string} a @param {number | string} b */
const compare = (a = -1, b = -1) =>
  typeof a === "number" && typeof b === "number" ? a - b : String(a).localeCompare(String(b), "en", { numeric: true });
