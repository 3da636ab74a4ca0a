// What stands around the reply to a question: waiting, errors, missing parts and further pages.

import { link, place } from "./address.js";
import { foreign, h, part } from "./dom.js";
import { amount } from "./format.js";
import { hasToken, keepToken, session } from "./server.js";

export const mayReadContent = () => session.scopes.includes("content:read");

/** @param {string} token */
function signIn(token) {
  keepToken(token);
  location.reload();
}

/** @param {string} id of the field @param {string} scope @param {(token: string) => unknown} submit */
export function tokenForm(id, scope, submit = signIn) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit(/** @type {HTMLInputElement} */ (part(`#${id}`)).value.trim());
  };
  return h(
    "form.token",
    { onsubmit },
    h("label", { for: id }, `Token with the scope ${scope}`),
    h("input", { type: "password", id, autocomplete: "off", required: true, pattern: "[ -~]+" }),
    h("button.main", {}, "Sign in"),
  );
}

const askForContentToken = () => [
  h("p", {}, "The file content-token in the data directory has such a token. It is new at each start."),
  hasToken() && h("p.bad", {}, "This process does not know the token."),
  tokenForm("content-token", "content:read"),
];

const howToCreateToken = () => [
  h(
    "p",
    {},
    session.tokens
      ? "Sign in with such a token. This creates one:"
      : "Create such a token, and start this process with --admin-token-file:",
  ),
  h("code", {}, "dunlin token admin --scope cluster:read,content:read --name NAME --file TOKEN_FILE"),
  session.tokens && tokenForm("content-token", "content:read"),
];

/** @param {string} subject in the singular */
export const needsContent = (subject) =>
  h(
    "div.stack.narrow",
    {},
    h(
      "p",
      {},
      h("b", {}, `${subject} needs a token with the scope content:read. `),
      "That scope protects the ids and addresses of users, and the data of publications.",
    ),
    !session.tokens && ["server", "node"].includes(session.mode) ? askForContentToken() : howToCreateToken(),
  );

/** @param {Unanswered[]} [processes] */
export const unanswered = (processes = []) =>
  processes.map(({ name, why }) => h("p.wait", {}, h("b", {}, `${name} is missing from this answer: `), foreign(why)));

/**
 * One element, whatever has arrived.
 * @template {object} T
 * @param {{ value?: T & { unanswered?: Unanswered[] }, error?: string }} asked @param {(value: T) => unknown} show
 */
export function reply({ value, error }, show) {
  if (error) return h("div.stack", {}, h("p.bad", { role: "alert" }, foreign(error)));
  return h(
    "div.stack",
    {},
    value ? [unanswered(value.unanswered), show(value)] : h("p.dim", {}, "Asking the cluster…"),
  );
}

/** @param {number} number @param {string} noun @param {string} [plural] */
export const leftOut = (number, noun, plural) =>
  number > 0 && h("p.dim", {}, `Not shown: ${amount(number, noun, plural)}.`);

/** Links to the first and the next page. @param {string} key of the cursor in the address @param {string | null} next */
export function pages(key, next, [first, further] = ["First page", "Next page"]) {
  const { path, query } = place();
  const { [key]: cursor, ...rest } = Object.fromEntries(query);
  return (
    Boolean(cursor || next) &&
    h("p.filters", {}, cursor && link(path, first, rest), next && link(path, further, { ...rest, [key]: next }))
  );
}
