// Usage: node request.js PROXY_URL URL CA_FILE
// Prints the response body. Uses only Node's own modules: absolute form for HTTP, CONNECT for HTTPS.
const fs = require("fs");
const http = require("http");
const https = require("https");
const tls = require("tls");

const proxy = new URL(process.argv[2]);
const url = new URL(process.argv[3]);
const login = Buffer.from(decodeURIComponent(`${proxy.username}:${proxy.password}`));
const headers = { Host: url.host, "Proxy-Authorization": `Basic ${login.toString("base64")}` };
const viaProxy = { host: proxy.hostname, port: proxy.port, headers, agent: false };

function requireOK(response) {
  if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`);
  return response;
}
const print = (response) => requireOK(response).pipe(process.stdout);

if (url.protocol === "http:") {
  http.get({ ...viaProxy, path: url.href }, print);
} else {
  http
    .request({ ...viaProxy, method: "CONNECT", path: `${url.hostname}:443` })
    .on("connect", (response, socket) => {
      requireOK(response);
      // If the request starts before the handshake ends, Node takes a fast server's reply for stray data.
      const secure = tls.connect({ socket, servername: url.hostname, ca: fs.readFileSync(process.argv[4]) }, () => {
        https.get(url, { createConnection: () => secure }, print);
      });
    })
    .end();
}
