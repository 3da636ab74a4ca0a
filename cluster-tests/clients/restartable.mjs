import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { app, server, within } from "./support.mjs";

/** A server at DUNLIN_URL that can be stopped and started with the same data. `config` is a file with its apps. */
export function restartable(t, mode, config) {
  const data = mkdtempSync(join(tmpdir(), "dunlin-one-server-"));
  const env = { DUNLIN_DATA: data, DUNLIN_LISTEN: server.host, DUNLIN_ADMIN: "127.0.0.1:0" };
  Object.assign(env, config ? { DUNLIN_CONFIG: config } : { DUNLIN_APPS: Object.values(app).join(":") });
  let child, ended;
  const stop = (signal) => (child.kill(signal), ended);
  t.after(() => stop("SIGKILL").then(() => rmSync(data, { recursive: true })));
  const start = (...flags) => {
    child = spawn(process.env.DUNLIN, [mode, ...flags], { env, stdio: ["ignore", "pipe", "inherit"] });
    ended = once(child, "exit");
    return within("the server", once(child.stdout, "data"));
  };
  return { start, stop };
}
