// Valid tokens of issuers: each kind of key, a real OpenID provider, and fixtures of seven others.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import Provider from "oidc-provider";
import { documented, publisher, pusherClient, subscribe } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { CHANNEL, CLAIMS, ISSUER, WAIT_TIMEOUT_MS, config, connect, dunlin, expectAll, keyServer, listen, newKey, now, routes, signer, test, tokenOptions } from "./support.mjs";

test("each algorithm works on every route, from a key set and from the configuration", async (t) => {
  const keys = ["RS256", "ES256", "ES384", "EdDSA", "Ed25519"].map((alg) => newKey(alg));
  const issuers = [{ jwks_url: (await keyServer(t, ...keys)).url }, { issuer: "", secret: "shared" }, ...keys.map(({ header, pem }) => ({ issuer: header.alg, public_key: pem }))];
  const server = await dunlin(t, config(...issuers.map((issuer) => ({ ...ISSUER, user: "{sub}", ...issuer }))));
  const shared = signer(Buffer.from("shared"), { alg: "HS256" }, CLAIMS)({ iss: undefined });
  for await (const token of [shared, ...keys.flatMap(({ sign, header }) => [sign(), sign({ iss: header.alg, sub: 42 })])]) {
    await expectAll(200, routes(t, server, token), token);
    await expectAll(403, routes(t, server, token, "private-user.43"), token);
  }
});

test("a user logs in at oidc-provider, and pusher-js needs no endpoint", async (t) => {
  const issuer = await listen(t, (request, response) => provider.callback()(request, response));
  const shop = { client_id: "shop", redirect_uri: `${issuer}/done` };
  const provider = new Provider(issuer, {
    clients: [{ client_id: "shop", client_secret: "secret", token_endpoint_auth_method: "client_secret_post", redirect_uris: [shop.redirect_uri] }],
    jwks: { keys: [newKey("RS256").privateKey.export({ format: "jwk" })] },
    claims: { openid: ["sub", "name", "teams"] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, name: "Zoë", teams: ["red", "blue"] }) }),
  });
  const discovery = await (await fetch(`${issuer}/.well-known/openid-configuration`)).json();
  const { at } = await dunlin(t, config({ ...ISSUER, issuer, jwks_url: discovery.jwks_uri, info: ["name"], subscribe: ["private-user.{sub}", "presence-team.{teams}"] }));

  const cookies = new Map();
  let url = `${discovery.authorization_endpoint}?${new URLSearchParams({ ...shop, response_type: "code", scope: "openid" })}`;
  for (const form of [null, { prompt: "login", login: "42", password: "any" }, null, { prompt: "consent" }, null]) {
    const answer = await fetch(url, { redirect: "manual", headers: { cookie: [...cookies.values()].join("; ") }, ...(form && { method: "POST", body: new URLSearchParams(form) }) });
    for (const cookie of answer.headers.getSetCookie()) cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
    url = new URL(answer.headers.get("location"), issuer);
  }
  const body = new URLSearchParams({ ...shop, client_secret: "secret", grant_type: "authorization_code", code: url.searchParams.get("code") });
  const { id_token, access_token } = await (await fetch(discovery.token_endpoint, { method: "POST", body })).json();

  const { client } = pusherClient(t, { at, ...tokenOptions(async () => id_token) });
  client.signin();
  await subscribe(client, CHANNEL);
  assert.deepEqual((await subscribe(client, "presence-team.blue")).members.me, { id: "42", info: { name: "Zoë" } });
  await expectAll(200, routes(t, { at }, id_token));
  await expectAll(401, routes(t, { at }, access_token), "an opaque token");
});

/** For each provider: claims in its shape, and the change that makes them a token for something else. */
const FIXTURES = {
  Keycloak: {
    claims: { iss: "https://HOST/realms/REALM", sub: "42", aud: "account", azp: "CLIENT", typ: "Bearer", realm_access: { roles: ["offline_access", "red"] } },
    foreign: { azp: "admin-cli" },
    secondKey: { use: "enc", alg: "RSA-OAEP" },
  },
  Auth0: {
    claims: { iss: "https://DOMAIN/", sub: "auth0|42", aud: ["API", "https://DOMAIN/userinfo"], "https://shop.example/teams": ["red"] },
    foreign: { aud: "CLIENT" },
    user: "auth0|42",
    channel: "private-user.auth0=7C42",
  },
  Cognito: {
    claims: { iss: "https://cognito-idp.REGION.amazonaws.com/POOL", sub: "42", client_id: "CLIENT", token_use: "access", "cognito:groups": ["red"] },
    foreign: { token_use: "id", aud: "CLIENT", client_id: undefined },
  },
  Entra: {
    claims: { iss: "https://login.microsoftonline.com/TENANT/v2.0", sub: "pairwise", oid: "42", aud: "CLIENT", ver: "2.0", roles: ["red"] },
    foreign: { iss: "https://login.microsoftonline.com/OTHER/v2.0" },
    firstKey: { alg: undefined, x5t: "AAAA", x5c: ["AAAA"] },
  },
  Supabase: {
    claims: { iss: "https://REF.supabase.co/auth/v1", sub: "42", aud: "authenticated", is_anonymous: false, app_metadata: { team: "red" }, user_metadata: { team: "blue" } },
    foreign: { is_anonymous: true },
    alg: "ES256",
    firstKey: { key_ops: ["verify"], ext: true },
  },
  Clerk: {
    claims: { iss: "https://FRONTEND_API", sub: "42", sid: "session", v: 2, o: { id: "red", rol: "admin" } },
    foreign: { iss: "https://OTHER" },
  },
  Firebase: {
    claims: { iss: "https://securetoken.google.com/PROJECT", sub: "42", aud: "PROJECT", team: "red", firebase: { sign_in_provider: "password" } },
    foreign: { iss: "https://securetoken.google.com/OTHER", aud: "OTHER" },
  },
};

for (const [name, { claims, foreign, alg = "RS256", firstKey, secondKey, user = "42", channel = CHANNEL }] of Object.entries(FIXTURES)) {
  test(`the documented settings accept the fixture of ${name}`, async (t) => {
    const key = newKey(alg, { usual: claims });
    const { url } = await keyServer(t, { jwk: { ...newKey(alg).jwk, ...secondKey } }, { jwk: { ...key.jwk, ...firstKey } });
    const example = documented("toml", "tokens").find((text) => text.startsWith(`# ${name}.`));
    const server = await dunlin(t, config(example.replace(/(?<=jwks_url = ")https:\/\/[^/]+/, url)));
    const [client, auth] = [await connect(t, server.at), await key.sign()];
    assert.equal(JSON.parse((await client.ask("pusher:signin", { auth })).user_data).id, user);
    assert.equal(await client.join(channel, auth), 200);
    assert.equal(await client.join("private-team.red", auth), 200);
    assert.equal(await client.join("private-team.blue", auth), 403);
    await expectAll(401, routes(t, server, await key.sign(foreign), channel));
  });
}

test("an issuer serves several clients, with large tokens and a clock that is ahead", async (t) => {
  const key = newKey();
  const server = await dunlin(t, config({ ...ISSUER, audience: ["web", "mobile"], public_key: key.pem, subscribe: [...ISSUER.subscribe, "org:{org}:*"] }));
  const groups = Array.from({ length: 200 }, randomUUID);
  for (const claims of [{ aud: "web" }, { aud: ["other", "mobile"] }, { aud: "web", groups }, { aud: "web", nbf: now() + 30 }]) await expectAll(200, routes(t, server, await key.sign(claims)));
  for (const claims of [{ aud: "other" }, { aud: "web", nbf: now() + 300 }]) await expectAll(401, routes(t, server, await key.sign(claims)));
});

test("a stored app gets the settings of format 3 when the upgrade is finished", async (t) => {
  const server = await dunlin(t, config(), { DUNLIN_TEST_FORMAT: "1" });
  const issuers = [{ ...ISSUER, audience: ["web", "mobile"], secret: "shared" }];
  const create = () => server.command("apps", "add", "stored", `issuers=${JSON.stringify(issuers)}`, 'centrifuge={"api_key":"of-the-api"}');
  assert.match((await create()).stderr, /a list in audience of a stored app needs format 3/);
  await eventually("the upgrade", async () => (await server.command("upgrade", "--finish", "--yes")).code === 0);
  await eventually("the app", async () => (await create()).code === 0);
});

const becomes = (status, all) => eventually(`status ${status}`, async () => (await all.history())[0] === status, { ms: WAIT_TIMEOUT_MS });

test("issuers change with the file, and open connections stay", async (t) => {
  const [key, server] = [newKey(), await dunlin(t, config())];
  const token = await key.sign({ subscribe: ["private-own"] });
  await expectAll(401, routes(t, server, token));
  server.configure(config({ ...ISSUER, jwks_url: (await keyServer(t, key)).url, trust_patterns: true }));
  await becomes(200, routes(t, server, token));
  const client = await connect(t, server.at);
  assert.equal(await client.join("private-own", token), 200);
  assert.match(await server.metrics(), /dunlin_jwks_age_seconds\{/);

  server.configure(config());
  await becomes(401, routes(t, server, token));
  await publisher({ at: server.at }).trigger("private-own", "e", "x");
  await client.frame("e");
  await eventually("the end of the metric", async () => !(await server.metrics()).includes("dunlin_jwks_age_seconds{"));
});

test("a stored app keeps its issuers through changes and a restart, and hides their secret", async (t) => {
  const [key, server, stored, secret] = [newKey(), await dunlin(t, config()), { id: "stored", key: "stored-key" }, "of-the-issuer"];
  const issuers = [{ jwks_url: `${(await keyServer(t, key)).url}/keys?tenant=1` }, { issuer: "shared", secret, require: { verified: true } }];
  const apps = async (...args) => {
    const { code, stdout, stderr } = await server.command("apps", ...args, "--json");
    assert.equal(code, 0, stderr);
    assert.ok(!stdout.includes(secret), stdout);
  };
  await apps("add", stored.id, `key=${stored.key}`, `issuers=${JSON.stringify(issuers.map((issuer) => ({ ...ISSUER, user: "{sub}", ...issuer })))}`);
  await apps("set", stored.id, "client_events=true");
  await apps("list");
  assert.match((await server.command("apps", "set", stored.id, 'issuers=[{"issuer":"a"}]')).stderr, /exactly one of/);
  await server.stop();
  await server.start();
  for await (const token of [key.sign(), signer(Buffer.from(secret), { alg: "HS256" }, CLAIMS)({ iss: "shared", verified: true })]) {
    await becomes(200, routes(t, server, token, CHANNEL, stored));
    await expectAll(200, routes(t, server, token, CHANNEL, stored));
    await expectAll(401, routes(t, server, token), "in another app");
  }
  await apps("set", stored.id, "issuers=");
  await becomes(401, routes(t, server, await key.sign(), CHANNEL, stored));
});
