// The SDKs for Python, Go and Java, each in a process. scripts/prerequisites installs and builds them.
//
// A program in sdks/ takes the address of the server, the address of its tokens, a channel and an
// encoding. It prints each event as a name and JSON. It publishes each line of its input, and then
// prints the sizes of the history and the presence.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Watched, inSeconds, sign, socketUrl, unique } from "./support.mjs";

export const source = (name) => fileURLToPath(new URL(`sdks/${name}`, import.meta.url));
const tool = (name) => fileURLToPath(new URL(`../../../target/tools/centrifuge-${name}`, import.meta.url));
export const env = { PATH: process.env.PATH, PYTHONPATH: tool("python") };
/** How long a program may take to start on a busy machine. */
export const START_MS = 60_000;

const COMMANDS = {
  python: ["python3", source("subscriber.py")],
  go: [tool("go")],
  java: ["java", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8", "-cp", `${tool("java")}:${tool("java")}/*`, "Subscriber"],
};

/** The installed SDKs, once for each of their encodings. */
export const SDKS = Object.keys(COMMANDS).flatMap((language) => {
  if (existsSync(tool(language))) return ["protobuf", ...(language === "java" ? [] : ["json"])].map((encoding) => ({ language, encoding }));
  test(language, { skip: `the SDK for ${language} is not installed` }, () => {});
  return [];
});

/** Starts a subscriber. `lifetimeS(number)` is the lifetime of each of its tokens. */
export async function subscriber(t, { language, encoding }, { at, channel, lifetimeS = () => 600 }) {
  const watched = Object.assign(new Watched(), { user: unique(language), tokens: 0 });
  const tokens = createServer(async (_, response) => response.end(await sign({ sub: watched.user, exp: inSeconds(lifetimeS(++watched.tokens)) })));
  await once(tokens.listen(0, "127.0.0.1"), "listening");
  const [program, ...more] = COMMANDS[language];
  const child = spawn(program, [...more, socketUrl(at, "/connection/websocket"), `http://127.0.0.1:${tokens.address().port}`, channel, encoding], { env });
  t.after(() => (child.kill("SIGKILL"), tokens.close()));
  child.stderr.on("data", (text) => watched.push({ event: "stderr", text: String(text) }));
  createInterface(child.stdout).on("line", (line) => {
    const [, event, json] = line.match(/^(\w+) (.*)/);
    const data = JSON.parse(json);
    watched.push({ event, ...({ subscribed: { recovered: data }, join: { info: { user: data } }, leave: { info: { user: data } } }[event] ?? { data }) });
  });
  watched.publish = (data) => child.stdin.write(`${JSON.stringify(data)}\n`);
  await watched.nth("subscribed", 1, START_MS);
  return watched;
}
