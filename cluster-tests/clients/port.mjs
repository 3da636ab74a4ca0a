import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";

/** Resolves to a server that listens there, or to nothing if the place is in use. */
function listen(...place) {
  const server = createServer().listen(...place).unref();
  return once(server, "listening").then(() => server, () => undefined);
}

/**
 * A port of loopback that nothing uses. It is below those that the system gives to any process, and below those of the
 * tests in Rust. An abstract socket keeps other scripts from choosing it until this one ends.
 */
export async function freePort() {
  for (let tries = 0; tries < 1000; tries++) {
    const port = randomInt(12_000, 20_000);
    const listener = (await listen(`\0dunlin-test-port-${port}`)) && (await listen(port, "127.0.0.1"));
    if (!listener) continue;
    await new Promise((resolve) => listener.close(resolve));
    return port;
  }
  throw new Error("no port is free");
}
