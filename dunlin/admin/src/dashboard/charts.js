// Small charts. The text beside each one says the same, so screen readers skip them.

import { enlarge } from "./actions.js";
import { h } from "./dom.js";
import { count } from "./format.js";

/** @typedef {{ least: number, label: (value: number) => string }} Scale an axis, which reaches at least `least` */

/** @type {Scale} */
export const MICROSECONDS = {
  least: 1_000,
  label: (us) => (us < 1e6 ? `${count(us / 1e3)} ms` : `${count(us / 1e6)} s`),
};

/** @type {Scale} */
export const NUMBERS = { least: 2, label: count };

/** @param {string} look @param {...unknown} shapes in a square of 100 */
const chart = (look, ...shapes) =>
  h(`svg.${look}`, { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" }, shapes);

/** The end of an axis: the next round number whose half is round too. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find((digit) => digit * power >= value) ?? 10);
}

/**
 * Lines over time, with axes. The first one is filled.
 * @param {Scale} scale @param {number} step seconds between two values @param {...number[]} series
 */
export function trend({ least, label }, step, ...series) {
  const top = ceiling(Math.max(least, ...series.flat()));
  const line = (/** @type {number[]} */ values) => {
    const points = values.length > 1 ? values : [values[0] ?? 0, values[0] ?? 0];
    return points
      .map((value, i) => `${((100 * i) / (points.length - 1)).toFixed(1)} ${(100 - (100 * value) / top).toFixed(1)}`)
      .join("L");
  };
  const axis = (/** @type {string} */ name, /** @type {string[]} */ labels) =>
    h(
      `span.${name}`,
      {},
      labels.map((text) => h("span", {}, text)),
    );
  const seconds = step * Math.max(1, series[0].length - 1);
  const draw = () =>
    h(
      "span.chart",
      { "aria-hidden": "true" },
      axis("values", [label(top), label(top / 2), "0"]),
      chart(
        "trend",
        h("path.area", { d: `M0 100L${line(series[0])}V100z` }),
        h("path.grid", { d: "M0 0H100M0 50H100M0 0V100H100" }),
        series.map((values) => h("path.line", { d: `M${line(values)}` })),
      ),
      axis("times", [seconds < 120 ? `${seconds} s ago` : `${count(seconds / 60)} min ago`, "now"]),
    );
  const onclick = (/** @type {Event} */ event) => {
    const heading = /** @type {Element} */ (event.currentTarget).parentElement?.querySelector("h2");
    enlarge(heading?.textContent ?? "Chart", draw());
  };
  return h("button.enlarges", { onclick, "aria-label": "Enlarge the chart", title: "Enlarge" }, draw());
}

/** A bar between two fractions of the width. @param {string} look @param {number} to @param {number} [from] */
export const bar = (look, to, from = 0) =>
  chart(
    "bar",
    h(`rect.${look}`, { x: (100 * from).toFixed(1), width: Math.max(1, 100 * (to - from)).toFixed(1), height: 100 }),
  );
