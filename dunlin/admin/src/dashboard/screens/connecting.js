// How clients and backends reach an app, and what it accepts.

import { quoted } from "../actions.js";
import { dim, facts, foreign, h, section } from "../dom.js";
import { listed } from "../record.js";
import { isCluster } from "../server.js";

/** @type {Record<string, string | undefined>} */
const PROTOCOLS = { pusher: "Pusher", sse: "event streams", centrifuge: "Centrifuge" };

/** @param {string[]} names @param {string} none @param {string} [unnamed] what stands for an empty name */
const names = (names, none, unnamed = "") =>
  names.length ? listed(names.map((name) => (name ? foreign(name) : dim(unnamed)))) : dim(none);

/** Rows for the settings of an app. @param {AppAccess} [access] */
export const accessFacts = (access) =>
  access
    ? [
        ["Protocols", access.protocols.map((name) => PROTOCOLS[name] ?? name).join(", ")],
        ["Origins", access.origins.includes("*") ? "any" : names(access.origins, "none")],
        ["Token issuers", names(access.issuers, "only the app itself", "one without iss")],
        ["Namespaces", names(access.namespaces, "none; all channels have the default rules")],
        [
          "Of Centrifuge",
          access.centrifuge_namespaces.length > 0 && names(access.centrifuge_namespaces, "none", "names without one"),
        ],
      ]
    : [];

/** @param {AppUsage} app */
export function howToConnect({ id, key, access }) {
  if (!access) return null;
  const { port, tls, protocols } = access;
  const host = isCluster() ? "GATEWAY" : location.hostname;
  const at = (/** @type {string} */ scheme) => `${scheme}${tls ? "s" : ""}://${host}:${port}`;
  const url = (/** @type {string} */ scheme, /** @type {string} */ path) =>
    JSON.stringify(`${at(scheme)}/app/${encodeURIComponent(key)}/${path}`);
  const options = `wsHost: "${host}", ${tls ? "wssPort" : "wsPort"}: ${port}, forceTLS: ${tls}, enabledTransports: ["ws"], cluster: ""`;
  const examples = [
    ["pusher-js", `new Pusher(${JSON.stringify(key)}, { ${options} }).subscribe("news")`],
    ["EventSource", `new EventSource(${url("http", "sse?channel=news")})`],
    protocols.includes("centrifuge") && ["centrifuge-js", `new Centrifuge(${url("ws", "connection/websocket")})`],
    ["Publish", `echo hello | dunlin pub news --url ${at("http")} --app ${quoted(`${id}:${key}:SECRET`)}`],
  ].filter((example) => example !== false);
  return section(
    "How to connect",
    h(
      "p.dim",
      {},
      isCluster() ? "Replace GATEWAY with any gateway. " : "",
      "Behind a proxy or load balancer, use its address. SECRET is the secret of the app.",
      access.centrifuge_namespaces.length > 0 &&
        " Replace news with a channel that a Centrifuge namespace allows, and add a token if it needs one.",
    ),
    h("div.examples", {}, facts(examples.map(([name, text]) => [name, h("code.selectable", {}, foreign(text))]))),
  );
}
