// The shards of each node as squares: the length of a row is their number, darkness is their
// load, and exceptions come last.

import { href, link } from "./address.js";
import { dim, h, part } from "./dom.js";
import { count, delay, named, percent } from "./format.js";
import { isCluster } from "./server.js";
import { numbers, table } from "./table.js";

/** @typedef {{ number: number, owner?: string, standby?: string, moves?: string, pin?: string, alone: boolean, look: string }} Shard */

const LOADS = ["l4", "l3", "l2", "l1", "l0"];
/** @type {Record<string, string>} */
const EXCEPTIONS = { moving: "is moving", alone: "has one copy", away: "is not served" };
const LOOKS = [...LOADS, ...Object.keys(EXCEPTIONS)];
/** The outline of a square, from its corner. Each exception has a shape as well as a hue. @type {Record<string, string>} */
const SHAPES = { moving: "v.83h.83z", alone: "m.07 .07h.69v.69h-.69z" };
const SQUARE = "h.83v.83h-.83z";

/** All shards, in the order of the map. @param {State} state @returns {Shard[]} */
export function shardsOf({ shards, nodes }) {
  const all = shards.owners.map((place, number) => {
    const [owner, standby] = [place, shards.standbys[number]].map((it) => shards.nodes[it ?? -1]);
    const [moves, pin] = [shards.moves[number], shards.pins[number]];
    const alone = !standby && shards.nodes.length > 1;
    let look = `l${shards.loads[number]}`;
    if (moves) look = "moving";
    if (alone) look = "alone";
    if (!nodes[owner]?.responds || nodes[owner].note === "waits for a lease") look = "away";
    return { number, owner, standby, moves, pin, alone, look };
  });
  return all.sort((a, b) => LOOKS.indexOf(a.look) - LOOKS.indexOf(b.look));
}

/** What is wrong with a process, and how old its figures are. @param {ProcessRow} row */
export const condition = (row) => [
  row.note && h("span.one", {}, `${row.note} `),
  row.age_s !== undefined && dim(`(figures ${count(row.age_s)} s old)`),
];

/** @param {ProcessRow} row */
export const aged = (row) => (row.age_s === undefined ? "" : "old");

/** A row for each node. @param {State} state @param {Shard[]} shards */
export function nodeMap(state, shards) {
  const nodes = named(state.nodes).map((node) => ({
    ...node,
    owned: shards.filter((shard) => shard.owner === node.name),
  }));
  const rem = innerWidth / parseFloat(getComputedStyle(document.documentElement).fontSize);
  const fit = Math.floor(innerWidth < 768 ? (rem - 8) / 0.5 : (rem - 36) / 0.86);
  const most = Math.max(1, ...nodes.map((node) => node.owned.length));
  const rows = Math.ceil(most / Math.max(12, fit));
  const key = (/** @type {string[]} */ looks, /** @type {string} */ text) =>
    h(
      "span.key",
      {},
      looks.map((look) =>
        h(
          "svg",
          { viewBox: "0 0 1 1", "aria-hidden": "true" },
          h(`path.${look}`, { d: `M.08 .08${SHAPES[look] ?? SQUARE}` }),
        ),
      ),
      dim(text),
    );
  const exceptions = Object.entries(EXCEPTIONS).filter(([look]) => shards.some((shard) => shard.look === look));
  const oneCopy = (/** @type {Shard[]} */ owned) => owned.filter((shard) => shard.alone).length;
  return h(
    "div.nodes",
    {},
    table(
      "Shards of each node",
      nodes,
      [
        ["Node", (node) => [link(["nodes", node.name]), " ", dim(node.zone)]],
        [
          "Its shards",
          (node) => [node.owned.length > 0 && squares(node.owned, Math.max(12, fit), rows, node.name), condition(node)],
        ],
        numbers("Shards", (node) => node.owned.length, count),
        isCluster() && [
          "#~One copy",
          (node) => h(oneCopy(node.owned) ? "span.one" : "span.dim", {}, count(oneCopy(node.owned))),
        ],
        numbers("~Published/s", (node) => node.published_per_s, count),
        isCluster() && numbers("~Standby, p99", (node) => node.standby_us, delay),
        numbers("~CPU", (node) => node.process?.cpu_percent, percent),
      ],
      { look: aged },
    ),
    h(
      "div.below",
      {},
      h(
        "p",
        {},
        key(LOADS.toReversed(), "a shard, quiet to busy"),
        exceptions.map(([look, text]) => key([look], text)),
      ),
      h("p.readout", { role: "status" }),
    ),
  );
}

/** @param {Shard} shard */
const describe = ({ number, standby, moves, pin }) =>
  [
    `Shard ${number}`,
    standby ? `standby ${standby}` : "no standby",
    moves && `moving to ${moves}`,
    pin && `pinned to ${pin}`,
  ]
    .filter(Boolean)
    .join(", ");

/**
 * Draws shards in columns from the left. Squares of one look are one path.
 * @param {Shard[]} shards @param {number} columns @param {number} rows @param {string} name of the node
 */
function squares(shards, columns, rows, name) {
  const corner = (/** @type {number} */ i) => `M${Math.floor(i / rows)} ${i % rows}`;
  const paths = new Map(LOOKS.map((look) => [look, ""]));
  shards.forEach(({ look }, i) => paths.set(look, paths.get(look) + corner(i) + (SHAPES[look] ?? SQUARE)));
  let at = -1;
  /** @param {Event} event @param {number} i */
  const point = (event, i) => {
    at = i;
    /** @type {Element} */ (event.currentTarget).lastElementChild?.setAttribute(
      "d",
      shards[i] ? corner(i) + SQUARE : "",
    );
    const readout = part(".readout");
    if (readout) readout.textContent = shards[i] ? describe(shards[i]) : "";
  };
  /** @param {MouseEvent} event */
  const aim = (event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const [x, y] = [event.clientX - box.left, event.clientY - box.top].map((it) =>
      Math.floor((it * columns) / box.width),
    );
    point(event, x * rows + Math.min(rows - 1, y));
  };
  const open = () => {
    if (shards[at]) location.hash = href(["shards", shards[at].number]);
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key === "Enter") open();
    const step = { ArrowRight: rows, ArrowLeft: -rows, ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    point(event, Math.max(0, Math.min(shards.length - 1, at + step)));
  };
  const leave = (/** @type {Event} */ event) => point(event, -1);
  const attributes = {
    viewBox: `0 0 ${columns} ${rows}`,
    tabindex: 0,
    role: "group",
    "aria-label": `${shards.length} shards of ${name}. The arrow keys read them out, Enter opens one.`,
    onpointermove: aim,
    onclick: (/** @type {MouseEvent} */ event) => {
      aim(event);
      open();
    },
    onfocus: (/** @type {Event} */ event) => point(event, Math.max(0, at)),
    onpointerleave: leave,
    onblur: leave,
    onkeydown,
  };
  return h(
    "svg.squares",
    attributes,
    [...paths].map(([look, d]) => h(`path.${look}`, { d })),
    h("path.cursor"),
  );
}
