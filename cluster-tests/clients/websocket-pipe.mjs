// Connects with the WebSocket of Node.js: sends each line of the input, and prints each message as a line.
// Node.js 20 needs --experimental-websocket.

import { createInterface } from "node:readline";

const socket = new globalThis.WebSocket(process.argv[2]);
socket.addEventListener("message", ({ data }) => console.log(data));
for await (const line of createInterface(process.stdin)) socket.send(line);
socket.close();
