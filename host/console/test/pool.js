// Forward proxies that record their requests, and real gateways and checkers.
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, get } from "node:http";
import { card, page } from "./page.js";
import { dona, start } from "./rig.js";

const { DONA_HOST, TEST_PROXY } = process.env;
const servers = [];
/** The requests that the proxies have received, and the sites of those sent to the gateway. */
export const visits = [];
export const sent = [];

export function stopProxies() {
  for (const server of servers) server.close().closeAllConnections();
}

/** Starts a proxy that also plays the sites behind it, and returns its address. */
export async function startProxy({ refusedBy = [], failEvery = 0 } = {}) {
  let seen = 0;
  const server = createServer(({ headers: { host } }, response) => {
    visits.push({ proxy: address, site: host });
    if (host === "news.test" && failEvery && ++seen % failEvery === 0) return response.socket.destroy();
    response.writeHead(refusedBy.includes(host) ? 403 : 200, { Connection: "close" });
    response.end("x".repeat(host === "video.test" ? 200_000 : 2000));
  });
  server.on("connect", (_, socket) => {
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    server.emit("connection", socket);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  servers.push(server);
  const address = `127.0.0.1:${server.address().port}`;
  return address;
}

export async function startMember(role, id, listen) {
  const { token } = JSON.parse(await dona(`svid token create --path prod/${role}/${id} --json`));
  await dona(`svid issue --token ${token} --out ${id}`);
  const tls = { cert: `${id}/cert.pem`, key: `${id}/key.pem`, ca: `${id}/bundle.pem` };
  writeFileSync("client-password", "secret", { mode: 0o600 });
  const clients = ["crawler", "archiver"].map((name) => ({ name, passwordFile: "client-password" }));
  const gateway = { listen, clients, banScope: "site", upstreams: { allow: ["loopback"] } };
  const config = listen ? { controlPlane: { gatewayTLS: tls }, gateway } : { controlPlane: { checkerTLS: tls } };
  writeFileSync(`${id}.yaml`, JSON.stringify(config));
  const program = listen ? "proxy-gateway" : "proxy-checker";
  return start(id, `${program} -config ${id}.yaml -control-plane ${DONA_HOST} -auto-identity`);
}

export async function request(client, site) {
  const [host, port] = TEST_PROXY.split(":");
  const headers = { Host: site, "Proxy-Authorization": `Basic ${btoa(`${client}:secret`)}` };
  const [response] = await once(get({ host, port, path: `http://${site}/`, headers, agent: false }), "response");
  await once(response.resume(), "end");
  sent.push(site);
  return response.statusCode;
}

export const upstream = (name, proxies, more) => ({
  name,
  protocol: "http",
  source: { type: "static", proxies },
  allowAddresses: ["loopback"],
  check: { probeConfig: { allow: ["loopback"] } },
  ...more,
});

let probes = 0;

/** Sends requests for a new site through the gateway, and returns the proxies that received them. */
export async function proxiesInUse() {
  const site = `probe-${++probes}.test`;
  for (let i = 0; i < 24; i++) await request("crawler", site);
  return [...new Set(visits.filter((visit) => visit.site === site).map((visit) => visit.proxy))].sort();
}

export const row = (title, text) => card(title).getByRole("row").filter({ hasText: text });
export const stat = (name) => page.locator(".stat").filter({ has: page.getByText(name, { exact: true }) });

/** The addresses in the table of proxies that have one of these badges. */
export async function proxiesShownAs(badge) {
  const rows = card("Proxies")
    .getByRole("row")
    .filter({ has: page.locator(".badge", { hasText: badge }) });
  return (await rows.locator("strong").allInnerTexts()).sort();
}
