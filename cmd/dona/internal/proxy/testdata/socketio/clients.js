// Usage: node clients.js URL
// Connects 40 clients that keep cookies and never reconnect. Half of them only poll.
// For each input line, it prints how many still get a response, and from how many replicas.
import { createInterface } from "node:readline";
import { io } from "socket.io-client";

const clients = Array.from({ length: 40 }, (_, i) =>
  io(process.argv[2], { forceNew: true, withCredentials: true, reconnection: false, upgrade: i % 2 === 0 }),
);
for await (const _ of createInterface({ input: process.stdin })) {
  const replies = await Promise.allSettled(clients.map((client) => client.timeout(10_000).emitWithAck("port")));
  const ports = replies.filter((reply) => reply.status === "fulfilled").map((reply) => reply.value);
  console.log(`${ports.length} clients on ${new Set(ports).size} replicas`);
}
process.exit();
