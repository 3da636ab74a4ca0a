// A TCP relay in front of the server. It passes all bytes unchanged, and knows which reader has asked for what.

import { once } from "node:events";
import { connect, createServer } from "node:net";

/**
 * `requests` has an entry for each request of a stream, in order: the `reader` in its URL, whether it `hasCursor`, the
 * `answer` so far, and whether it `isOver`.
 */
export async function startRelay(t, target) {
  const sockets = new Set();
  let held = null;
  const relay = {
    target,
    requests: [],
    /** While this pattern is set, a connection ends with the first bytes of an answer that match it. */
    cutAfter: null,
    /** Ends all connections. */
    cut: () => sockets.forEach((socket) => socket.destroy()),
    /** Makes new requests of streams wait until `release`. */
    hold: () => void (held = []),
    release() {
      const waiting = held;
      held = null;
      for (const pass of waiting) pass();
    },
  };
  const listener = createServer({ noDelay: true }, (near) => {
    let far, request;
    sockets.add(near);
    near.on("error", () => {});
    near.on("close", () => {
      sockets.delete(near);
      far?.destroy();
      if (request) request.isOver = true;
    });
    const answer = (bytes) => {
      if (near.writableEnded) return;
      if (request) request.answer += bytes;
      const match = relay.cutAfter?.exec(bytes.toString("latin1"));
      if (match) near.end(bytes.subarray(0, match.index + match[0].length));
      else near.write(bytes);
    };
    const pass = (bytes) => {
      if (near.destroyed) return;
      if (!far) {
        far = connect({ host: relay.target.hostname, port: relay.target.port, noDelay: true });
        far.on("data", answer).on("end", () => near.end());
        far.on("error", () => near.destroy());
      }
      far.write(bytes);
    };
    near.on("data", (bytes) => {
      const head = bytes.toString();
      const reader = /^GET \S*[?&]reader=(\d+)/.exec(head)?.[1];
      request = reader && { reader: Number(reader), hasCursor: /last[-_]?event[-_]?id(=|: )\w/i.test(head), answer: "", isOver: false };
      if (request) relay.requests.push(request);
      if (request && held) held.push(() => pass(bytes));
      else pass(bytes);
    });
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    relay.cut();
    listener.close();
  });
  return Object.assign(relay, { at: new URL(`http://127.0.0.1:${listener.address().port}`) });
}
