// Reads the OpenAPI descriptions in docs/reference, and checks values against their schemas.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { Validator } from "@seriousme/openapi-schema-validator";
import { Ajv2020 } from "ajv/dist/2020.js";

export const page = (name) => readFileSync(new URL(`../../docs/reference/${name}`, import.meta.url), "utf8");

export const [ofJson, ofText] = [false, true].map((coerceTypes) => {
  return new Ajv2020({ strict: true, strictTypes: false, strictRequired: false, coerceTypes });
});
/**
 * Returns the errors of a value against a schema; none if the value is valid. Parameters and
 * headers are text and are converted first.
 */
export const faults = (schema, value, by = ofJson) => (by.validate(schema, value) ? "" : by.errorsText());

/** A description as it is written, without references, and as a list of operations. */
export function description(file) {
  const written = JSON.parse(page(file));
  const behind = ({ $ref }) => $ref.split("/").slice(1).reduce((outer, part) => outer[part], written);
  /** Replaces references by what they refer to. */
  const api = (function whole(it) {
    if (typeof it !== "object" || it === null) return it;
    if (Array.isArray(it)) return it.map(whole);
    const { $ref, ...rest } = it;
    return { ...($ref && whole(behind(it))), ...Object.fromEntries(Object.entries(rest).map(([name, part]) => [name, whole(part)])) };
  })(written);

  const operations = Object.entries(api.paths).flatMap(([path, { parameters: shared = [], ...methods }]) =>
    Object.entries(methods).map(([method, { operationId: id, parameters = [], security, ...operation }]) => ({
      ...operation,
      id,
      path,
      method: method.toUpperCase(),
      parameters: [...shared, ...parameters],
      // The combinations of security schemes. An empty one means that no credentials are
      // needed.
      security: security.length ? security : [{}],
    })),
  );
  return { written, behind, api, operations };
}

/** Fails unless the file is valid, formatted OpenAPI whose examples match their schemas. */
export async function checkDescription(file) {
  const { written, api } = description(file);
  const { valid, errors } = await new Validator().validate(written);
  assert.ok(valid, JSON.stringify(errors));
  assert.equal(page(file), `${JSON.stringify(written, null, 2)}\n`);
  (function look(it) {
    if (typeof it !== "object" || it === null) return;
    // Lists are inside a schema, everything else next to it.
    const isSchema = Array.isArray(it.examples);
    for (const example of Object.values(it.examples ?? {})) {
      assert.equal(faults(isSchema ? it : it.schema, isSchema ? example : example.value), "", JSON.stringify(example));
    }
    // A property may be named "examples" too.
    for (const [name, part] of Object.entries(it)) look(name === "properties" ? Object.values(part) : part);
  })(api);
}
