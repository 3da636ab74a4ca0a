// Holds the connections that pods have opened against the NetworkPolicies among the manifests on stdin.
// The argument is a file with the lines of `conntrack --event`, and between them lines "pod IP LABELS PORTS"
// and "service IP". Prints each kind of connection, and fails if a policy would refuse one.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { parse } from "../chart.mjs";
import { refusals } from "./network-policy.mjs";

const policies = parse(readFileSync(0, "utf8")).filter(({ kind }) => kind === "NetworkPolicy");
const lines = readFileSync(process.argv[2], "utf8").split("\n");

const [sightings, services] = [new Map(), new Set()];
lines.forEach((line, at) => {
  const [, address, labels, ports] = line.match(/^pod (\S+) (\S*) (\S*)$/) ?? [];
  if (address) {
    const pod = { metadata: { labels: JSON.parse(labels || "{}") }, spec: { containers: [{ ports: JSON.parse(ports || "[]") }] } };
    sightings.set(address, [...(sightings.get(address) ?? []), { at, pod }]);
  }
  if (line.startsWith("service ")) services.add(line.split(" ")[1]);
});
/** Addresses are used again, and a pod can connect before its address is reported. So the nearest report counts. */
const podAt = (address, at) => sightings.get(address)?.toSorted((a, b) => Math.abs(a.at - at) - Math.abs(b.at - at))[0].pod;
const nameOf = (pod) => pod?.metadata.labels?.["app.kubernetes.io/component"] ?? (pod ? "another pod" : "outside");

const kinds = new Map();
lines.forEach((line, at) => {
  // The second source is that of the reply, which has the pod behind a Service.
  const [, protocol, source, target, port] = line.match(/(udp|tcp(?=.*SYN_SENT)) .*? src=(\S+) .* src=(\S+) dst=\S+ sport=(\d+)/) ?? [];
  const [from, to] = [podAt(source, at), podAt(target, at)];
  // The checks themselves ask admin addresses from outside. Another machine sees where a Service has led.
  if (!from || services.has(target)) return;
  const refused = refusals(policies, { from, to, protocol: protocol.toUpperCase(), port: Number(port) });
  const kind = `${nameOf(from)} to ${nameOf(to)} ${port}/${protocol}${refused.length ? `: refused as ${refused.join(" and ")}` : ""}`;
  kinds.set(kind, (kinds.get(kind) ?? 0) + 1);
});
for (const kind of [...kinds.keys()].sort()) console.log(`  ${kinds.get(kind)} × ${kind}`);
for (const kind of ["gateway to nats 4222/tcp", "node to node 7601/udp"]) assert.ok(kinds.has(kind), `no allowed connection from ${kind}`);
assert.deepEqual([...kinds.keys()].filter((kind) => kind.includes("refused")), []);
