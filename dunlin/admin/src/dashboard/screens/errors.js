// Recent refusals, cut-off clients and gaps, by app and reason.

import { link, parameters } from "../address.js";
import { dim, foreign, h, section, title } from "../dom.js";
import { amount, count, time, words } from "../format.js";
import { recordTable } from "../record.js";
import { leftOut, mayReadContent, reply } from "../replies.js";
import { SELDOM_MS, details } from "../server.js";
import { table } from "../table.js";

/** @param {ErrorGroup} group */
const keyOf = (group) => [group.app, group.kind, group.operation, group.reason].join(".");

/** @param {ErrorGroup} group */
const what = ({ kind, operation }) =>
  ({
    refusal: `${words(operation ?? "request")} refused`,
    close: "connection closed",
    unsubscribe: "subscription ended",
  })[kind] ?? kind;

/** @param {State} state @param {Query} query @returns {Asked<ErrorList>} */
export const recentErrors = (state, query) =>
  details(state, `/admin/inspect/errors?${new URLSearchParams(query)}`, SELDOM_MS);

/** @param {ErrorList} list */
export function errorTable({ groups, left_out }) {
  if (!groups.length) return h("p.dim", {}, "No error is on record.");
  return [
    table(
      "Errors",
      groups,
      [
        [
          "Reason",
          (row) =>
            link(
              ["errors", keyOf(row)],
              h("b", {}, foreign(words(row.reason))),
              row.app ? { app: row.app } : undefined,
            ),
        ],
        ["What", what],
        ["App", (row) => (row.app ? link(["apps", row.app], foreign(row.app)) : dim("not known"))],
        [
          "Example",
          ({ examples: [first] }) =>
            first && [
              first.channel && foreign(first.channel),
              first.users.slice(0, 1).map((user) => dim(" user ", foreign(user))),
            ],
        ],
        ["#How often", (row) => count(row.count)],
        ["#~Since", (row) => time(row.first_at)],
        ["#Last", (row) => time(row.last_at)],
      ],
      { stacks: true },
    ),
    leftOut(left_out, "reason"),
  ];
}

/** @type {View} */
export function errors(state, [key]) {
  const asked = recentErrors(state, parameters("app"));
  if (!key)
    return [
      title("Errors"),
      h("p.dim", {}, "What the gateways have refused or closed, latest first. Each reason opens its examples."),
      reply(asked, errorTable),
    ];
  const group = asked.value?.groups.find((found) => keyOf(found) === key);
  return [
    group
      ? title(foreign(words(group.reason)), " ", dim(what(group), group.app && [" in app ", link(["apps", group.app])]))
      : title("Errors"),
    reply(asked, () => (group ? examples(group) : h("p", {}, "This error is no longer on record."))),
  ];
}

/** @param {ErrorGroup} group */
const examples = (group) => [
  h("p", {}, `${amount(group.count, "time")} since ${time(group.first_at)}, last at ${time(group.last_at)}.`),
  section("Examples", recordTable("Examples", group.examples)),
  !mayReadContent() && h("p.dim", {}, "Users, addresses and details need a token with the scope content:read."),
];
