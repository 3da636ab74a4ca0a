// `dunlin token`, and the settings of issuers as people write them.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { jwtVerify } from "jose";
import { app } from "../support.mjs";
import { CHANNEL, ISSUER, appToken, check, config, keyServer, newKey, now, run, signer, test } from "./support.mjs";

const key = newKey("RS256");
const withKey = (more) => config({ ...ISSUER, public_key: key.pem, ...more });
const bare = key.pem.replace(/-----.*|\n/g, "");

async function accepts(text, token) {
  const { code, stdout, stderr } = await check(text, await token);
  assert.equal(code, 0, `${text}\n${stderr}`);
  return JSON.parse(stdout);
}

async function refuses(text, token, exit, reason) {
  const { code, stdout, stderr } = await check(text, await token);
  assert.match(stderr, reason);
  assert.doesNotMatch(stderr, /eyJ|MII/);
  assert.deepEqual([code, stdout], [exit, ""]);
}

test("jose and `token check` read what `token app` writes", async () => {
  const { stdout } = await run(["token", "app", "--user", "42", "--info", '{"a":1}', "--subscribe", "a*", "--client-events", "ab", "--valid", "10m"]);
  const { payload } = await jwtVerify(stdout.trim(), Buffer.from(app.secret));
  assert.equal(payload.exp - payload.iat, 600);
  const { user, info, exp, subscribe, publish, client_events } = await accepts(config(), stdout);
  assert.deepEqual([user, info, exp, subscribe, publish, client_events], ["42", { a: 1 }, payload.exp, ["a*"], [], ["ab"]]);
});

test("`token check` says which protocols accept a token", async () => {
  const text = `${config()}\n[apps.centrifuge]\ntokens = { secret = "token-secret" }`;
  const sign = signer(Buffer.from("token-secret"), { alg: "HS256" });
  const connection = await accepts(text, sign({ sub: "42", channels: ["news"] }));
  assert.deepEqual([connection.user, connection.channels, connection.accepted_by], ["42", ["news"], ["Centrifuge connections"]]);
  assert.deepEqual((await accepts(text, sign({ channel: "news" }))).accepted_by, ["Centrifuge subscriptions"]);
  assert.deepEqual((await accepts(text, appToken({}))).accepted_by, ["Pusher clients, event streams and the HTTP API"]);
  await refuses(text, sign({ sub: 42 }), 65, /for Centrifuge connections, the token has a user id that is not a string/);
});

test("`token check` names the reason", async (t) => {
  const provider = await keyServer(t, key);
  const text = config({ ...ISSUER, jwks_url: provider.url });
  assert.deepEqual((await accepts(text, key.sign())).subscribe, [CHANNEL]);
  for (const [token, reason] of [
    [key.sign({ exp: now() - 1 }), /has expired/],
    [key.sign({ nbf: now() + 500 }), /not valid yet/],
    [key.sign({ aud: "other" }), /claim aud/],
    [key.sign({ iss: "https://id.example/" }), /no issuer of this app; it has "https:\/\/id.example"/],
    [key.sign({}, { kid: "other" }), /not in the key set/],
    [key.sign({}, { alg: "PS256" }), /not signed with RS256/],
    [newKey("RS256").sign({}, key.header), /signature is wrong/],
    ["opaque", /three parts/],
  ]) {
    await refuses(text, token, 65, reason);
  }
  await refuses(text.replace("[[apps]]", "[[apps]]\nenabled = false"), key.sign(), 65, /disabled/);
  for (const [status, body, reason] of [
    [302, "", /redirects are not followed/],
    [404, "", /status 404/],
    [200, "<html>", /not a JSON object/],
    [200, '{"jwks_uri":"x"}', /discovery document/],
    [200, " ".repeat(300_000), /more than 262144 bytes/],
    [200, JSON.stringify({ keys: Array(65).fill(key.jwk) }), /65 keys/],
    [200, JSON.stringify({ keys: [{ ...key.jwk, use: "enc" }, { ...key.jwk, alg: "ES256" }, { kty: "oct", k: "AAAA" }] }), /has no key/],
  ]) {
    provider.fault = (response) => response.writeHead(status, { location: provider.url }).end(body);
    await refuses(text, key.sign(), 65, reason);
  }
});

test("tokens and keys are read as people paste them", async () => {
  const token = await key.sign();
  for (const pasted of [`\ufeff${token}\r\n`, `"${token}"`, `Authorization: Bearer ${token}`, token.replace(/.{76}/g, "$&\n"), Buffer.from(`\ufeff${token}\r\n`, "utf16le")]) {
    await accepts(withKey(), pasted);
  }
  const input = key.privateKey.export({ type: "pkcs8", format: "pem" });
  const certificate = execFileSync("sh", ["-c", "cat | openssl req -x509 -subj /CN=id -key /dev/stdin -text"], { input, encoding: "utf8" });
  const lines = ["\r\n", "\\n", " ", "", "\n    "].map((end) => key.pem.replaceAll("\n", end));
  for (const public_key of [...lines, bare, `"${bare}"`, JSON.stringify(key.pem).replaceAll("/", "\\/"), `Key\n-------\n${key.pem}`, certificate, key.publicKey.export({ type: "pkcs1", format: "pem" })]) {
    await accepts(withKey({ public_key }), token);
  }
});

test("unsafe or ambiguous settings are refused with their key", async (t) => {
  const shared = { ...ISSUER, secret: "shared" };
  for (const [text, reason] of [
    [withKey({ public_key: key.privateKey.export({ type: "pkcs8", format: "pem" }) }), /public_key: this is a private key/],
    [withKey({ public_key: newKey("RS256", { modulusLength: 1024 }).pem }), /this one has 1024/],
    [withKey({ public_key: key.pem + newKey().pem }), /there are several/],
    [withKey({ public_key: JSON.stringify(key.jwk) }), /JSON Web Key/],
    [withKey({ public_key: bare.slice(0, 200) }), /expected a public key/],
    [withKey({ secret: "also" }), /exactly one of/],
    [withKey({ subscribe: ["org-{id}-*"] }), /subscribe: .*must be followed by/],
    [withKey({ publish: ["*.{id}"] }), /publish: .*no \* may come before/],
    [config({ ...ISSUER, secret: key.pem }), /use public_key/],
    [config({ ...ISSUER, secret: bare }), /use public_key/],
    [config({ issuer: "a", jwks_url: (await keyServer(t)).url }), /audience: required/],
    [config(shared, { ...shared, issuer: "b" }), /user: required/],
  ]) {
    await refuses(text, "a.b.c", 78, reason);
  }
});

test("`token check` warns of an exp in milliseconds, and of a user that is too long", async () => {
  for (const [claims, warning] of [[{ exp: Date.now() }, /not in milliseconds/], [{ sub: "u".repeat(129) }, /without its user/], [{ sub: "u".repeat(128) }, /^$/]]) {
    const { code, stderr } = await check(config(), await appToken(claims));
    assert.equal(code, 0);
    assert.match(stderr, warning);
  }
});
