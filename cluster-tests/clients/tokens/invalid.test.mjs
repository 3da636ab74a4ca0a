// Each invalid token is refused on every route, and appears in no answer, log or metric.

import assert from "node:assert/strict";
import { createHmac, sign } from "node:crypto";
import { once } from "node:events";
import WebSocket from "ws";
import { app, within } from "../support.mjs";
import { CLAIMS, ISSUER, WAIT_TIMEOUT_MS, appToken, config, connect, dunlin, expectAll, keyServer, newKey, now, routes, signer, test } from "./support.mjs";

const [rsa, curve, stranger, weak] = [newKey("RS256"), newKey(), newKey(), newKey("RS256", { modulusLength: 1024 })];
const valid = { ...CLAIMS, exp: now() + 600 };
const encode = (part) => (Buffer.isBuffer(part) ? part : Buffer.from(JSON.stringify(part))).toString("base64url");
const by = ({ privateKey: key }, dsaEncoding = "ieee-p1363") => (bytes) => sign("sha256", bytes, { key, dsaEncoding });
const mac = (secret) => (bytes) => createHmac("sha256", secret).update(bytes).digest();
/** The claims with more members, as bytes. */
const extended = (claims, members) => Buffer.from(`{${members},${JSON.stringify(claims).slice(1)}`, "latin1");

/** A token that a library would refuse to make. Without changes it is valid. */
function assemble({ header, claims = valid, signature = by(curve) } = {}) {
  const signed = `${encode({ ...curve.header, ...header })}.${encode(claims)}`;
  return `${signed}.${encode(signature(Buffer.from(signed)))}`;
}

const changed = (claims) => assemble({ claims: { ...valid, ...claims } });

function invalidTokens(unusedUrl) {
  const token = assemble();
  const unsigned = token.slice(0, token.lastIndexOf("."));
  const each = (name, values, make) => Object.fromEntries(values.map((value) => [`${name} ${JSON.stringify(value)}`, make(value)]));
  const none = (header) => assemble({ header, signature: () => Buffer.alloc(0) });
  return {
    ...each("alg", ["none", "None", "NONE", "nOnE"], (alg) => none({ alg })),
    "alg none for the app": none({ alg: "none", kid: app.key }),
    "an empty signature": `${unsigned}.`,
    "a cut signature": token.slice(0, -6),
    "two parts": unsigned,
    "four parts": `${token}.AAAA`,
    "five parts": `${token}.AAAA.AAAA`,
    "with its scheme": `Bearer ${token}`,
    crit: assemble({ header: { crit: ["x"], x: 1 } }),
    ...each("HS256 with the public key of", [CLAIMS.iss, "b"], (iss) => assemble({ header: { ...rsa.header, alg: "HS256" }, claims: { ...valid, iss }, signature: mac((iss === "b" ? stranger : rsa).pem) })),
    "ES256 against an RSA key": assemble({ header: { kid: rsa.header.kid } }),
    "RS384 by the right key": rsa.sign({}, { alg: "RS384" }),
    "a signature in DER": assemble({ signature: by(curve, "der") }),
    "a signature of zeros": assemble({ signature: () => Buffer.alloc(64) }),
    "RSA with 1024 bits": assemble({ header: weak.header, signature: by(weak) }),
    "a key in the header": stranger.sign({}, { ...curve.header, jwk: stranger.jwk }),
    "an address in the header": stranger.sign({ iat: undefined }, { jku: unusedUrl, x5u: unusedUrl }),
    "no kid among several keys": assemble({ header: { kid: undefined } }),
    ...each("iss", ["b", `${CLAIMS.iss}.other.example`, `${CLAIMS.iss}/`, undefined, [CLAIMS.iss]], (iss) => changed({ iss })),
    ...each("of another app, with kid", ["other-key", app.key], (kid) => signer(Buffer.from("other-secret"), { alg: "HS256", kid })({ sub: "42", subscribe: ["*"] })),
    ...each("aud", [undefined, "other", "workshop", "a shop", ["shops"], { shop: true }], (aud) => changed({ aud })),
    ...each("exp", [undefined, now() - 1, -1, String(valid.exp), null], (exp) => changed({ exp })),
    "an expired token of the app": appToken({ exp: now() - 1, sub: "42", subscribe: ["*"] }),
    "nbf ahead": changed({ nbf: now() + 500 }),
    ...each("twice", ['"sub":"43"', '"\\u0073ub":"43"', '"exp":1'], (member) => assemble({ claims: extended(valid, member) })),
  };
}

/** Resolves to the first reply to a Centrifuge client with this token, or to its close code. */
async function centrifuge({ at }, token) {
  const socket = new WebSocket(`ws://${at.host}/app/${app.key}/connection/websocket`);
  await once(socket, "open");
  socket.send(JSON.stringify({ id: 1, connect: { token } }));
  const [answer] = await within("the reply", Promise.race([once(socket, "message"), once(socket, "close")]), WAIT_TIMEOUT_MS);
  socket.terminate();
  return String(answer);
}

test("invalid tokens are refused everywhere, and no token is repeated", async (t) => {
  const [keys, unused] = [await keyServer(t, rsa, curve, weak), await keyServer(t, stranger)];
  const issuers = [{ ...ISSUER, user: "{sub}", jwks_url: keys.url }, { ...ISSUER, user: "b-{sub}", issuer: "b", public_key: stranger.pem }];
  const more = '[apps.centrifuge]\nconnect_timeout_s = 60\n[[apps]]\nid = "other"\nkey = "other-key"\nsecret = "other-secret"';
  const server = await dunlin(t, config(...issuers, more), { RUST_LOG: "trace" });
  const [tokens, said] = [[assemble(), changed({ x: "x".repeat(9_000) })], []];
  for (const token of tokens) {
    said.push(await expectAll(200, routes(t, server, token)));
    assert.match(await centrifuge(server, token), /"client"/);
  }
  const refuse = async ([name, pending]) => {
    const token = await pending;
    const answers = await Promise.all([centrifuge(server, token), expectAll(401, routes(t, server, token), name)]);
    assert.match(answers[0], /^3500$|"code":109/, name);
    tokens.push(token);
    said.push(answers);
  };
  await Promise.all(Object.entries(invalidTokens(unused.url)).map(refuse));
  assert.deepEqual(unused.fetches.items, []);

  const [client, metrics] = [await connect(t, server.at), await server.metrics()];
  for (const misplaced of [tokens[0], JSON.stringify(tokens[0]), { auth: tokens[0] }]) said.push((await client.ask("dunlin:token", misplaced)).message);
  for (const reason of ["bad_signature", "expired", "unknown_issuer", "unknown_key", "wrong_claim"]) assert.match(metrics, new RegExp(`auth_failures_total\\{reason="${reason}"\\S* [1-9]`));
  await server.stop();
  assert.match(server.log, /DEBUG|TRACE/);
  const parts = new Set(tokens.flatMap((token) => token.split(".")).filter(({ length }) => length > 20));
  for (const line of [...said.flat(2), metrics, server.log].join("\n").split("\n")) {
    for (const part of parts) assert.ok(!line.includes(part.slice(0, 20)), line);
  }
});

test("no claim reaches the channels of another value", async (t) => {
  const rules = ["private-org.{org}.*", "private-{org}"];
  const server = await dunlin(t, config({ ...ISSUER, public_key: curve.pem, subscribe: rules, publish: rules }));
  await expectAll(200, routes(t, server, changed({ org: "a" }), "private-org.a.b.c"));
  for (const org of ["*", "a.b", "", { a: "a" }, [["a"]], null, "encrypted-a"]) {
    const token = changed({ org, subscribe: ["*"], publish: ["*"] });
    for (const channel of ["private-org.a.b.c", "private-org..c", "private-encrypted-a"]) await expectAll(403, routes(t, server, token, channel), JSON.stringify(org));
  }
});

test("odd claims and headers do not make a token of the app invalid", async (t) => {
  const server = await dunlin(t, config());
  for (const members of ['"jti":1,"jti":2', '"name":"Zo\xeb"', '"sub":[],"iat":"now","iss":1,"client_events":1', '"sub":"","info":1e999', '"nbf":null']) {
    const claims = extended({ exp: valid.exp + 0.5, subscribe: ["*"], publish: ["*"] }, members);
    const { publish, stream } = routes(t, server, assemble({ header: { alg: "HS256", kid: app.key, crit: ["x"] }, claims, signature: mac(app.secret) }));
    await expectAll(200, { publish, stream }, members);
  }
});
