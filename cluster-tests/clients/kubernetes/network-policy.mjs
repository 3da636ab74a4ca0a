// Decides a connection as the NetworkPolicies of one namespace would. It knows only what the chart uses.

import assert from "node:assert/strict";

function selects({ matchLabels = {}, ...other }, pod) {
  assert.deepEqual(other, {});
  return pod !== undefined && Object.entries(matchLabels).every(([name, value]) => pod.metadata.labels?.[name] === value);
}

function isPeer({ podSelector = {}, namespaceSelector = {}, ...other }, pod) {
  assert.deepEqual({ ...namespaceSelector, ...other }, {});
  return selects(podSelector, pod);
}

/** A name is that of a port of the pod that accepts the connection. */
function isPort({ port: wanted, protocol: ofRule = "TCP" }, { to, protocol, port }) {
  const named = to?.spec.containers.flatMap(({ ports = [] }) => ports).find((it) => it.name === wanted && (it.protocol ?? "TCP") === protocol);
  return ofRule === protocol && (named?.containerPort ?? wanted) === port;
}

/** The directions in which policies refuse a connection. `from` and `to` are pods, or undefined for other addresses. */
export function refusals(policies, connection) {
  const directions = [["Egress", "from", "to"], ["Ingress", "to", "from"]];
  const any = (list, isIt) => !list?.length || list.some(isIt);
  const refuses = ([direction, own, other]) => {
    const applying = policies.filter(({ spec }) => spec.policyTypes.includes(direction) && selects(spec.podSelector, connection[own]));
    const allows = (rule) => any(rule[other], (peer) => isPeer(peer, connection[other])) && any(rule.ports, (port) => isPort(port, connection));
    return applying.length > 0 && !applying.flatMap(({ spec }) => spec[direction.toLowerCase()] ?? []).some(allows);
  };
  return directions.filter(refuses).map(([direction]) => direction);
}
