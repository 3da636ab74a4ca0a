// Small charts. The text beside each one says the same, so screen readers skip them.

import { h } from "./dom.js";

/** @param {string} look @param {...unknown} shapes in a square of 100 */
const chart = (look, ...shapes) =>
  h(`svg.${look}`, { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" }, shapes);

/** Lines over time, from zero to the highest value. The first one is filled. @param {...number[]} series */
export function trend(...series) {
  const top = Math.max(1, ...series.flat());
  const line = (/** @type {number[]} */ values) => {
    const points = values.length > 1 ? values : [values[0] ?? 0, values[0] ?? 0];
    return points
      .map((value, i) => `${((100 * i) / (points.length - 1)).toFixed(1)} ${(100 - (96 * value) / top).toFixed(1)}`)
      .join("L");
  };
  return chart(
    "trend",
    h("path.area", { d: `M0 100L${line(series[0])}V100z` }),
    series.map((values) => h("path.line", { d: `M${line(values)}` })),
  );
}

/** A bar between two fractions of the width. @param {string} look @param {number} to @param {number} [from] */
export const bar = (look, to, from = 0) =>
  chart(
    "bar",
    h(`rect.${look}`, { x: (100 * from).toFixed(1), width: Math.max(1, 100 * (to - from)).toFixed(1), height: 100 }),
  );
