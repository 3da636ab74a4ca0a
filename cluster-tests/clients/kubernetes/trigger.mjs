// Prints what KEDA takes from rendered manifests to ask for the number of clients: URL LOCATION SECRET/KEY.
//
//   helm template ... | node trigger.mjs

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { parse } from "../chart.mjs";

const objects = parse(readFileSync(0, "utf8"));
const { triggers } = objects.find(({ kind }) => kind === "ScaledObject").spec;
const { metadata, authenticationRef } = triggers.find(({ type }) => type === "metrics-api");
assert.equal(metadata.format ?? "json", "json");
assert.equal(metadata.authMode, "bearer");
const authentication = objects.find((object) => object.kind === "TriggerAuthentication" && object.metadata.name === authenticationRef.name);
const token = authentication.spec.secretTargetRef.find(({ parameter }) => parameter === "token");
console.log(metadata.url, metadata.valueLocation, `${token.name}/${token.key}`);
