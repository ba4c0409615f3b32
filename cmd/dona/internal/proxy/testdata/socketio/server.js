// Usage: node server.js PORT
// A Socket.IO server with default settings. It responds to "port" with its port.
import { createServer } from "node:http";
import { Server } from "socket.io";

const port = process.argv[2];
const http = createServer((request, response) => response.end(port));
new Server(http).on("connection", (socket) => socket.on("port", (reply) => reply(port)));
http.listen(port, "127.0.0.1");
