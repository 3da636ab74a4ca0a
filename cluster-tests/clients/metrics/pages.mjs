// The pages of metrics of all processes, and comparisons with what a test has counted itself.

import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import { eventually } from "../wait.mjs";

/** By name: `pid`, `admin` and `workers`, and the `url` of a gateway. A test deletes those that do not answer. */
export const processes = JSON.parse(process.env.PROCESSES ?? "{}");
export const nodes = () => Object.keys(processes).filter((name) => !processes[name].url);

/** By which a time may differ from the measured one. A debug build shares the machine with other tests. */
export const FACTOR = process.env.IS_DEBUG_BUILD === "true" ? 2.5 : 1.5;
const WAIT_TIMEOUT = { ms: 30_000, intervalMs: 100 };

/** The families that were compared with something. */
export const compared = new Set();
export const familyOf = (name) => name.replace(/_(bucket|sum|count)$/, "");

/** The series of a page, each with the further label `process`. */
export async function scrape(process, url = `http://${processes[process].admin}`) {
  const lines = (await (await fetch(`${url}/metrics`)).text()).split("\n").filter((line) => /^\w/.test(line));
  return lines.map((line) => {
    const [, name, pairs = "", value] = line.match(/^(\w+)(?:\{(.*)\})? (\S+)$/);
    const labels = Object.fromEntries([...pairs.matchAll(/(\w+)="(.*?)"/g)].map(([, key, text]) => [key, text]));
    return { name, labels: { ...labels, process }, value: Number(value) };
  });
}

/** All series at one moment, less those of an earlier page. */
export class Page {
  static async read(before) {
    return new Page((await Promise.all(Object.keys(processes).map((name) => scrape(name)))).flat(), before);
  }

  constructor(series, before) {
    [this.series, this.before] = [group(series), before];
  }

  /** The sums by the values of some labels, without those that are 0. `only`: the values or patterns of labels. */
  by(name, keys, only = {}) {
    compared.add(familyOf(name));
    const fits = ({ labels }) => Object.entries(only).every(([key, wanted]) => wanted.test?.(labels[key]) ?? labels[key] === wanted);
    const sums = {};
    for (const [page, sign] of [[this, 1], [this.before, -1]]) {
      for (const { labels, value } of page?.series.get(name)?.filter((one) => fits(one) && one.labels.process in processes) ?? []) {
        const key = keys.map((label) => labels[label]).join(" ");
        sums[key] = (sums[key] ?? 0) + sign * value;
      }
    }
    return withoutZeros(sums);
  }

  sum(name, only) {
    assert.ok(this.series.has(name), `no process has ${name}`);
    return this.by(name, [], only)[""] ?? 0;
  }

  mean(name, only) {
    return this.sum(`${name}_sum`, only) / this.sum(`${name}_count`, only);
  }

  /** As `histogram_quantile(0.99, …)` computes it. */
  p99(name, only) {
    const buckets = Object.entries(this.by(`${name}_bucket`, ["le"], only)).map(([le, count]) => [Number(le.replace("Inf", "Infinity")), count]);
    const bounds = this.series.get(`${name}_bucket`).map(({ labels }) => Number(labels.le));
    const rank = 0.99 * this.sum(`${name}_count`, only);
    const [upper, count] = buckets.sort(([a], [b]) => a - b).find((bucket) => bucket[1] >= rank);
    const [lower, below] = [Math.max(0, ...bounds.filter((le) => le < upper)), buckets.findLast(([le]) => le < upper)?.[1] ?? 0];
    return lower + ((upper - lower) * (rank - below)) / (count - below);
  }
}

function group(series) {
  const byName = new Map();
  for (const one of series) (byName.get(one.name) ?? byName.set(one.name, []).get(one.name)).push(one);
  return byName;
}

export const withoutZeros = (sums) => Object.fromEntries(Object.entries(sums).filter(([, value]) => value !== 0));

/**
 * Waits until the metrics agree with the test. `rows(page)` returns pairs of a metric's value and the counted one, by any
 * name. Resolves to that page.
 */
export async function agree(rows, before) {
  let [measured, counted] = [];
  const look = async () => {
    const page = await Page.read(before);
    const differing = Object.entries(await rows(page)).filter(([, [one, other]]) => !isDeepStrictEqual(one, other));
    [measured, counted] = [0, 1].map((side) => Object.fromEntries(differing.map(([name, pair]) => [name, pair[side]])));
    return differing.length === 0 && page;
  };
  return eventually(() => `the metrics ${JSON.stringify(measured)} to be ${JSON.stringify(counted)}`, look, WAIT_TIMEOUT);
}

/** Fails unless a metric is within `FACTOR` of what the test has measured: from `least` to `most`. */
export function near(what, metric, least, most = least) {
  const text = `${what}: ${metric.toPrecision(3)}, measured ${[...new Set([least, most])].map((it) => it.toPrecision(3)).join(" to ")}`;
  console.log(`figure: ${text}`);
  assert.ok(metric >= least / FACTOR && metric <= most * FACTOR, text);
}

export const seconds = () => performance.now() / 1000;
