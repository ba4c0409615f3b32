// Browser tests of the page Egress, with requests through real gateways.
// Run them with: go test ./internal/testing/e2e/cli -run TestConsoleEgress
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, get } from "node:http";
import { after, before } from "node:test";
import { card, field, inspect, link, markup, open, openBrowser, origin, page, sees, signIn, step } from "./page.js";
import { dona, sh, start, startHost, stopAll, until } from "./rig.js";

const { DONA_HOST, TEST_PROXY } = process.env;
const servers = [];
const members = {};
const refusedBy = (index) => (index < 2 ? "shop.test" : "");
let acme;
let sent = 0;

/** Starts a proxy that also plays the sites behind it, and returns its address. */
async function startProxy({ refusedBy = "", failEvery = 0 }) {
  let seen = 0;
  const server = createServer(({ headers: { host } }, response) => {
    if (host === "news.test" && failEvery && ++seen % failEvery === 0) return response.socket.destroy();
    response.writeHead(host === refusedBy ? 403 : 200, { Connection: "close" });
    response.end("x".repeat(host === "video.test" ? 200_000 : 2000));
  });
  server.on("connect", (_, socket) => {
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    server.emit("connection", socket);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  servers.push(server);
  return `127.0.0.1:${server.address().port}`;
}

async function publishPool() {
  acme = await Promise.all([0, 1, 2, 3].map((i) => startProxy({ refusedBy: refusedBy(i) })));
  const cheap = await Promise.all([0, 1].map(() => startProxy({ failEvery: 2 })));
  const upstreams = Object.entries({ acme, cheap }).map(([name, proxies]) => ({
    name,
    protocol: "http",
    shared: true,
    source: { type: "static", proxies },
    allowAddresses: ["loopback"],
    check: { probeConfig: { allow: ["loopback"] } },
  }));
  const ban = { statuses: [403], duration: "30m" };
  const routings = [{ name: "all", upstreams: upstreams.map(({ name }) => ({ name })), ban }];
  writeFileSync("pool.yaml", JSON.stringify({ cluster: { id: "default" }, upstreams, routings }));
  await until(() => dona("pool config publish pool.yaml"));
}

async function startMember(role, id, listen) {
  const { token } = JSON.parse(await dona(`svid token create --path prod/${role}/${id} --json`));
  await dona(`svid issue --token ${token} --out ${id}`);
  const tls = { cert: `${id}/cert.pem`, key: `${id}/key.pem`, ca: `${id}/bundle.pem` };
  writeFileSync("password", "secret", { mode: 0o600 });
  const clients = ["crawler", "archiver"].map((name) => ({ name, passwordFile: "password" }));
  const gateway = { listen, clients, banScope: "site", upstreams: { allow: ["loopback"] } };
  const config = listen ? { controlPlane: { gatewayTLS: tls }, gateway } : { controlPlane: { checkerTLS: tls } };
  writeFileSync(`${id}.yaml`, JSON.stringify(config));
  const program = listen ? "proxy-gateway" : "proxy-checker";
  members[id] = start(id, `${program} -config ${id}.yaml -control-plane ${DONA_HOST} -auto-identity`);
}

async function request(client, site) {
  const [host, port] = TEST_PROXY.split(":");
  const headers = { Host: site, "Proxy-Authorization": `Basic ${btoa(`${client}:secret`)}` };
  const [response] = await once(get({ host, port, path: `http://${site}/`, headers, agent: false }), "response");
  await once(response.resume(), "end");
  sent++;
  return response.statusCode;
}

const row = (title, text) => card(title).getByRole("row").filter({ hasText: text });
const stat = (name) => page.locator(".stat").filter({ has: page.getByText(name, { exact: true }) });
const refusals = "Which site refuses which proxies";

/** Edits the host's responses to one method, until the page's routes are removed. */
const editReplies = (method, edit) =>
  page.route(`**/${method}`, async (route) => {
    const json = await (await route.fetch()).json();
    edit(json);
    await route.fulfill({ json });
  });

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  await sh("dona-host init cluster");
  await startHost("--config cluster/dona.yaml");
  await openBrowser();
});
after(async () => {
  await stopAll();
  for (const server of servers) server.close().closeAllConnections();
});

step("mentions a pool in the overview only once there is one", async () => {
  await page.goto(origin);
  await Promise.all([page.waitForResponse("**/GetAvailability"), signIn("viewer")]);
  await sees("No services yet");
  assert.equal(await card("Proxy pool").count(), 0);
  await publishPool();
  await startMember("worker", "gw-1", TEST_PROXY);
  await startMember("worker", "gw-2", "127.0.0.1:0");
  await startMember("checker", "paris");
  await sees("6 of 6", card("Proxy pool"));
  await link("Show the pool").click();
  for (const id of Object.keys(members)) await sees(/^v\d/, row("Gateways and checkers", id));
  await members["gw-2"].stop();
  await link("Traffic").click();
  await sees("No traffic in this period");
  await inspect();
});

step("shows which site refuses which proxies, which vendor fails, and who uses the traffic", async () => {
  await until(async () => (await request("crawler", "blog.test")) === 200);
  const visits = { "shop.test": "crawler", "video.test": "archiver", "news.test": "crawler" };
  for (const [site, client] of Object.entries(visits)) {
    for (let i = 0; i < 25; i++) await request(client, site);
  }
  await until(async () => (await stat("Requests").locator("strong").innerText()) === String(sent));
  for (const period of ["Last day", "Last hour"]) {
    await field("Period").selectOption(period);
    await sees(period === "Last day" ? "Per hour" : "Per minute", card("Requests"));
    const banned = await row(refusals, "Banned until").allInnerTexts();
    assert.deepEqual(banned.map((text) => text.split(/\s+/, 2).join(" ")).sort(), [
      ...acme
        .slice(0, 2)
        .map((address) => `shop.test ${address}`)
        .sort(),
    ]);
    await sees("4.77 MiB", row("Who uses the traffic", "archiver"));
    assert.notEqual(await row("Which vendor fails", "cheap").locator(".share").innerText(), "0%");
    assert.equal(await stat("Dropped").locator("strong").innerText(), "0");
    assert.match(await card("Requests").getByRole("img").getAttribute("aria-label"), /acme [1-9].*cheap [1-9]/);
    assert.equal(await page.locator(".plot canvas").count(), 4);
    await inspect(`traffic-${period.slice(5)}`);
  }
  await field("Exact site name").fill("video.test");
  await sees("This site has refused no proxy");
  await field("Exact site name").fill("");
});

step("shows why a proxy is avoided, where and until when, and not in green", async () => {
  await row(refusals, "shop.test").getByRole("link", { name: acme[0] }).click();
  await sees(/^Banned by shop\.test until .*\d\d:\d\d:\d\d: status 403$/, row("Proxies", acme[0]));
  assert.equal(await card("Proxies").locator(".badge.good").count(), 0);
  await sees("2 of 4 available proxies banned by shop.test (2)");
  await sees("Banned 2", row("Upstreams", "acme"));
});

step("shows a missing gateway until it is forgotten", async () => {
  await open("egress");
  await sees("Missing", row("Gateways and checkers", "gw-2"));
  await inspect("egress");
  await open("");
  await sees("gateway gw-2 has disappeared", card("Alarms"));
  await sees("1 missing", card("Proxy pool"));
  await inspect("overview-pool");
  await dona("pool forget gw-2");
  await card("Alarms").waitFor({ state: "detached" });
});

step("reports dropped outcomes, and keeps names as text", async () => {
  const name = `${markup}\u202e${"x".repeat(190)}`;
  await editReplies("GetTraffic", (traffic) => {
    traffic.dropped_outcomes = "1234";
    traffic.incomplete_requests = "7";
    traffic.clients[0].name = traffic.sites[0].name = traffic.refusals[0].site = traffic.refusals[0].reason = name;
  });
  await editReplies("ListProxies", ({ proxies }) => {
    proxies[0].avoided = [{ kind: "KIND_BAN", site: name, client: name, reason: name }];
  });
  await open("egress/traffic");
  await sees("The totals lack 1,234 outcomes");
  await sees("Gateways served 7 requests");
  await sees(`${markup}\\u202e`, card("Who uses the traffic"));
  await inspect();
  await open("egress");
  await sees(`Banned by ${markup}\\u202e`);
  await inspect();
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
