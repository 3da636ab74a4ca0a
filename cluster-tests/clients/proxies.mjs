// Runs real proxies with the configurations of docs/operating/proxies.md. Only ports and
// timeouts are changed.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePort } from "./port.mjs";
import { server } from "./support.mjs";
import { eventually } from "./wait.mjs";

const tools = fileURLToPath(new URL("../../target/tools", import.meta.url));
/** A proxy that takes longer to stop is killed. */
const STOP_DEADLINE_MS = 2_000;

/** Replaces the timeout of 60 s on the page. */
export const QUIET_MS = 3_000;

/** The configurations of the page in a language, with the addresses of the server and of the proxy. */
function configurations(language, port, quietMs = 60_000) {
  const page = readFileSync(new URL("../../docs/operating/proxies.md", import.meta.url), "utf8");
  const blocks = [...page.matchAll(/^```(\w+)\n(.*?)^```$/gms)].filter(([, of]) => of === language);
  assert.notEqual(blocks.length, 0, `the page has a configuration for ${language}`);
  return blocks.map(([, , text]) => {
    for (const part of [/127\.0\.0\.1:6001/, /80|^ws\.example\.com /]) assert.ok(blocks.some(([, , text]) => part.test(text)), part.source);
    return text
      .replaceAll("127.0.0.1:6001", server.host)
      .replace("listen 80;", `listen 127.0.0.1:${port};`)
      .replace("bind :80", `bind 127.0.0.1:${port}`)
      // Its default read timeout is 60 s as well.
      .replace('address: ":80"', `address: "127.0.0.1:${port}"\n    transport: { respondingTimeouts: { readTimeout: ${quietMs / 1_000}s } }`)
      .replace(/^ws\.example\.com /m, `:${port} `)
      .replaceAll(/\b60s;?$/gm, (found) => found.replace("60", `${quietMs / 1_000}`));
  });
}

/** The files and arguments of an nginx with this content of its `http` block. */
export function nginx(folder, http) {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${folder}/${name};`);
  const main = `pid ${folder}/pid;\nerror_log stderr;\nevents {}\nhttp {\naccess_log off;\n${paths.join("\n")}\n${http}}\n`;
  return [{ "nginx.conf": main }, ["-p", folder, "-c", `${folder}/nginx.conf`, "-g", "daemon off;"]];
}

/** For each proxy: its files by name, and the arguments that start it. */
export const PROXIES = {
  nginx: (port, folder, quietMs) => nginx(folder, configurations("nginx", port, quietMs)[0]),
  haproxy: (port, folder, quietMs) => [{ "haproxy.cfg": configurations("haproxy", port, quietMs)[0] }, ["-db", "-f", `${folder}/haproxy.cfg`]],
  caddy: (port, folder, quietMs) => {
    const local = "{\n  admin off\n  auto_https off\n  default_bind 127.0.0.1\n}\n";
    return [{ Caddyfile: local + configurations("caddyfile", port, quietMs)[0] }, ["run", "--adapter", "caddyfile", "--config", `${folder}/Caddyfile`]];
  },
  traefik: (port, folder, quietMs) => {
    const [main, dunlin] = configurations("yaml", port, quietMs);
    const local = "\nglobal:\n  checkNewVersion: false\n  sendAnonymousUsage: false\n";
    return [{ "traefik.yml": main + local, "dunlin.yml": dunlin }, [`--configFile=${folder}/traefik.yml`]];
  },
};

export const program = (name) => ["/usr/sbin", "/usr/bin", "/usr/local/bin", tools].map((folder) => join(folder, name)).find(existsSync);

/** Starts a proxy, waits until it reaches the server, and returns its address. */
export const start = (t, name, quietMs = QUIET_MS) => startWith(t, name, (port, folder) => PROXIES[name](port, folder, quietMs));

/** The same with any configuration. `/ready` has to answer with 200. */
export async function startWith(t, name, configure) {
  const folder = mkdtempSync(join(tmpdir(), `dunlin-${name}-`));
  const port = await freePort();
  const [files, options] = configure(port, folder);
  for (const [file, text] of Object.entries(files)) writeFileSync(join(folder, file), text);
  // The proxy writes only into this folder.
  const env = { PATH: process.env.PATH, HOME: folder, XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder };
  const proxy = spawn(program(name), options, { cwd: folder, env, stdio: ["ignore", "pipe", "pipe"] });
  let log = "";
  for (const output of [proxy.stdout, proxy.stderr]) output.on("data", (data) => (log += data));
  t.after(async () => {
    if (proxy.exitCode === null) {
      proxy.kill("SIGTERM");
      const killing = setTimeout(() => proxy.kill("SIGKILL"), STOP_DEADLINE_MS);
      await once(proxy, "exit");
      clearTimeout(killing);
    }
    rmSync(folder, { recursive: true, force: true });
  });
  const at = new URL(`http://127.0.0.1:${port}`);
  const isReached = async () => {
    assert.equal(proxy.exitCode, null, `${name} has ended: ${log}`);
    const answer = await fetch(new URL("/ready", at)).catch(() => {});
    return answer?.status === 200;
  };
  await eventually(() => `${name}: ${log}`, isReached);
  return at;
}
