// Elements. Names and data come from clients, so they only ever become text nodes.

const SVG = "http://www.w3.org/2000/svg";
const shapes = new Set(["svg", "path", "rect"]);
/** The handlers of each element. @type {WeakMap<Node, object>} */
const handlers = new WeakMap();

/**
 * Makes an element: `h("p.dim", { title: "x" }, "text")`. Functions, such as `onclick`, become handlers.
 * @param {string} selector tag and classes
 * @param {Record<string, unknown>} [attributes]
 * @param {...unknown} children texts, elements, and lists of them; null and false are left out
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".").filter(Boolean);
  const element = shapes.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") handlers.set(element, { ...handlers.get(element), [name]: value });
    else if (isPresent(value)) element.setAttribute(name, value === true ? "" : String(value));
  }
  const all = children.flat(5).filter(isPresent);
  element.append(...all.map((child) => (child instanceof Node ? child : String(child))));
  return Object.assign(element, handlers.get(element));
}

/** @param {unknown} value */
const isPresent = (value) => value !== null && value !== undefined && value !== false;

/**
 * Gives an element new children, and changes only what differs. So the focus, selected text and a
 * click that has begun survive an update.
 * @param {Element} element
 * @param {...unknown} children
 */
export function fill(element, ...children) {
  const focused = document.activeElement?.closest("main a")?.getAttribute("href");
  adopt(element, h("div", {}, ...children));
  // A row that has moved takes the focus with it.
  if (focused && focused !== document.activeElement?.getAttribute("href"))
    [...element.querySelectorAll("a")].find((a) => a.getAttribute("href") === focused)?.focus({ preventScroll: true });
}

/** @param {Element} element @param {Element} model */
function adopt(element, model) {
  const [present, wanted] = [[...element.childNodes], [...model.childNodes]];
  for (const surplus of present.slice(wanted.length)) surplus.remove();
  wanted.forEach((next, i) => {
    const old = present[i];
    if (!old) element.append(next);
    else if (old.nodeName !== next.nodeName || handlers.has(old) !== handlers.has(next)) old.replaceWith(next);
    else if (old instanceof Element && next instanceof Element) update(old, next);
    else if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
  });
}

/** @param {Element} element @param {Element} model */
function update(element, model) {
  // The squares stand still while they are being read.
  if (element.matches(".squares:hover, .squares:focus") && model.matches(".squares")) return;
  if (element.matches(".readout") && model.matches(".readout")) return;
  for (const name of element.getAttributeNames()) if (!model.hasAttribute(name)) element.removeAttribute(name);
  for (const { name, value } of model.attributes)
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  Object.assign(element, handlers.get(model));
  adopt(element, model);
}

/** An element of index.html. @param {string} selector */
export const part = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

/** Text of a client, with its control characters spelled out, so that it cannot disturb its neighbours. @param {string} text */
export const foreign = (text) =>
  h(
    "bdi",
    {},
    text.replace(
      /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu,
      (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`,
    ),
  );

/** @param {...unknown} children */
export const title = (...children) => h("h1", { tabindex: -1 }, ...children);

/** @param {...unknown} children */
export const dim = (...children) => h("span.dim", {}, ...children);

/** Names with their values; those without a value are left out. @param {unknown[][]} rows */
export const facts = (rows) =>
  h(
    "dl",
    {},
    rows.filter(([, value]) => value).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );

/** @param {unknown} heading @param {...unknown} children */
export const section = (heading, ...children) => h("section", {}, h("h2", {}, heading), ...children);

/** Most characters of a client's data in a cell. */
export const EXCERPT_MAX = 300;

/** Shorter JSON is easier to read on one line. */
const ONE_LINE_MAX = 60;

/** Longer JSON with indented lines. Its values stay as they are written, also large numbers. @param {string} text */
export function formatted(text) {
  if (text.length <= ONE_LINE_MAX || !isJson(text)) return text;
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return (depth++, token + newLine());
    if (token === "}" || token === "]") return (depth--, newLine() + token);
    return { ",": `,${newLine()}`, ":": ": " }[token] ?? token.trim();
  });
}

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === "object";
  } catch {
    return false;
  }
}

/** @param {string} text */
export function excerpt(text) {
  const whole = formatted(text);
  const [start, rest] = [whole.slice(0, EXCERPT_MAX), whole.length > EXCERPT_MAX && "…"];
  if (whole === text) return [foreign(start), rest];
  return h(
    "span.json",
    {},
    start.split("\n").map((line, i) => [i > 0 && "\n", foreign(line)]),
    rest,
  );
}
