// Browser tests of the page Egress, with requests through real gateways.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleEgress
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before } from "node:test";
import {
  button,
  card,
  field,
  inspect,
  link,
  markup,
  open,
  openBrowser,
  origin,
  page,
  sees,
  signIn,
  step,
} from "./page.js";
import {
  proxiesInUse,
  proxiesShownAs,
  request,
  row,
  sent,
  startMember,
  startProxy,
  stat,
  stopProxies,
  upstream,
  visits,
} from "./pool.js";
import { dona, sh, startHost, stopAll, until } from "./rig.js";

const { TEST_PROXY } = process.env;
const refusing = [["shop.test"], ["shop.test"], [], []];
let acme;
let cheap;

async function startProxies() {
  acme = await Promise.all(refusing.map((refusedBy) => startProxy({ refusedBy })));
  cheap = await Promise.all([0, 1].map(() => startProxy({ failEvery: 2 })));
}

async function publishPool() {
  const upstreams = Object.entries({ acme, cheap }).map(([name, proxies]) => upstream(name, proxies, { shared: true }));
  const ban = { statuses: [403], duration: "30m" };
  const routings = [{ name: "all", upstreams: upstreams.map(({ name }) => ({ name })), ban }];
  writeFileSync("pool.yaml", JSON.stringify({ cluster: { id: "default" }, upstreams, routings }));
  await until(() => dona("pool config publish pool.yaml"));
}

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
  stopProxies();
});

step("mentions a pool in the overview only once there is one", async () => {
  await page.goto(origin);
  await Promise.all([page.waitForResponse("**/GetAvailability"), signIn("viewer")]);
  await sees("No services yet");
  assert.equal(await card("Proxy pool").count(), 0);
  await startProxies();
  await publishPool();
  await startMember("worker", "gw-1", TEST_PROXY);
  const second = await startMember("worker", "gw-2", "127.0.0.1:0");
  await startMember("checker", "paris");
  await sees("6 of 6", card("Proxy pool"));
  await link("Show the pool").click();
  for (const id of ["gw-1", "gw-2", "paris"]) await sees(/^v\d/, row("Gateways and checkers", id));
  await second.stop();
  await link("Traffic").click();
  await sees("No traffic in this period");
  await inspect();
});

step("shows which site refuses which proxies, which vendor fails, and who uses the traffic", async () => {
  await until(async () => (await request("crawler", "blog.test")) === 200);
  const clients = { "shop.test": "crawler", "video.test": "archiver", "news.test": "crawler" };
  for (const [site, client] of Object.entries(clients)) {
    for (let i = 0; i < 25; i++) await request(client, site);
  }
  await until(async () => (await stat("Requests").locator("strong").innerText()) === String(sent.length));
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
});

const cells = (title, column) => card(title).locator(`td[data-label="${column}"]`).allInnerTexts();

step("counts a site's refusals against the vendor, as its proxies saw them", async () => {
  const atAcme = visits.filter(({ proxy }) => acme.includes(proxy));
  const refused = atAcme.filter(({ proxy, site }) => refusing[acme.indexOf(proxy)].includes(site)).length;
  const cell = (title, text, column) => row(title, text).locator(`td[data-label="${column}"]`).allInnerTexts();
  const listed = await cell(refusals, "shop.test", "Refused or failed");
  assert.equal(Number(listed[0]) + Number(listed[1]), refused);
  assert.deepEqual(await cell("Which vendor fails", "acme", "Attempts"), [String(atAcme.length)]);
  const [share] = await cell("Which vendor fails", "acme", "Refused or failed");
  assert.equal(parseFloat(share), Number(((100 * refused) / atAcme.length).toPrecision(3)));
});

step("finds a site by a part of its name, or by a URL", async () => {
  for (const text of ["shop", "http://shop.test/", "SHOP.test:80"]) {
    await field("Filter sites").fill("video");
    await sees("No matching site has refused a proxy");
    await field("Filter sites").fill(text);
    await until(async () => (await row(refusals, "Banned until").count()) === 2);
    assert.deepEqual(await card("Sites").locator("strong").allInnerTexts(), ["shop.test"]);
  }
  await field("Filter sites").fill("");
});

step("sorts the traffic by a marked column, also on a phone, and explains (none)", async () => {
  await request("stranger", "shop.test");
  await sees("Requests that used no proxy", row("Which vendor fails", "(none)"));
  await sees("without a valid login", row("Who uses the traffic", "(none)"));
  const marked = () =>
    card("Sites")
      .locator("th[aria-sort]")
      .evaluate((th) => `${th.textContent} ${th.ariaSort}`);
  assert.equal(await marked(), "Requests descending");
  const requests = (await cells("Sites", "Requests")).map(Number);
  assert.deepEqual(
    requests,
    requests.toSorted((a, b) => b - a),
  );
  await button("Bytes", card("Sites")).click();
  assert.equal((await cells("Sites", "Site")).at(0), "video.test");
  await button("Bytes", card("Sites")).click();
  assert.equal(await marked(), "Bytes ascending");
  assert.equal((await cells("Sites", "Site")).at(-1), "video.test");
  await page.setViewportSize({ width: 380, height: 800 });
  await card("Sites").getByLabel("Sort by").selectOption("Bans");
  assert.match((await cells("Sites", "Site")).at(0), /^shop\.test/);
  await inspect("traffic-sorted");
});

step("shows why a proxy is avoided, where and until when, and not in green", async () => {
  await row(refusals, "shop.test").getByRole("link", { name: acme[0] }).click();
  await sees(/^Banned by shop\.test until .*\d\d:\d\d:\d\d: status 403$/, row("Proxies", acme[0]));
  assert.equal(await card("Proxies").locator(".badge.good").count(), 0);
  await sees("2 of 4 healthy proxies banned by shop.test (2)");
  await sees("Banned 2", row("Upstreams", "acme"));
  await open("egress");
  await field("State").selectOption("Banned");
  await until(async () => (await card("Proxies").locator("tbody tr").count()) === 2);
  assert.deepEqual(await proxiesShownAs("Banned"), acme.slice(0, 2).sort());
  await field("State").selectOption("All states");
});

step("filters proxies by a site that bans them, an upstream, or an address as the CLI prints it", async () => {
  const [printed] = new RegExp(`\\w+://${acme[3]}`).exec(await dona("pool proxies"));
  for (const [query, expected] of [
    ["shop.test", acme.slice(0, 2)],
    ["acme", acme],
    [printed, [acme[3]]],
  ]) {
    await field("Filter proxies").fill(query);
    await until(async () => {
      assert.deepEqual(await proxiesShownAs(/Available|Banned/), expected.toSorted());
      return true;
    });
  }
  await field("Filter proxies").fill("");
});

/** Waits until the page, dona status and the proxies that get requests agree. */
const expectAvailable = (addresses) =>
  until(async () => {
    const expected = addresses.toSorted();
    assert.equal(await stat("Available proxies").locator("strong").innerText(), `${expected.length} of 6`);
    assert.deepEqual(await proxiesShownAs(/Available|Banned/), expected);
    assert.match(await dona("status 2>&1"), new RegExp(`proxy pool: ${expected.length} of 6 proxies available`));
    assert.deepEqual(await proxiesInUse(), expected);
    return true;
  });

step("counts as available only the proxies that requests get", async () => {
  await dona("pool upstream disable cheap");
  await expectAvailable(acme);
  await dona("pool upstream disable acme");
  await expectAvailable([]);
  assert.equal(await request("crawler", "blog.test"), 503);
  assert.equal((await proxiesShownAs("Upstream disabled")).length, 6);
  assert.equal(await card("Proxies").locator(".badge.good").count(), 0);
  assert.match(
    await dona("pool availability"),
    /^acme +disabled, shared +0 +0 .*acme: healthy but not available: 4 in a disabled upstream/ms,
  );
  assert.match(await dona("pool proxies"), /not used: in a disabled upstream/);
  await inspect("egress-disabled");
  await dona("pool upstream enable acme");
  await expectAvailable(acme);
  await dona("pool routing set all --enabled=false");
  await expectAvailable([]);
  await sees("No enabled routing 4", row("Upstreams", "acme"));
  await dona("pool routing set all --enabled");
  await expectAvailable(acme);
});

step("shows a viewer a missing gateway until it is forgotten", async () => {
  await open("egress");
  await sees("Missing", row("Gateways and checkers", "gw-2"));
  await sees("dona pool forget gw-2");
  assert.equal(await button("Forget").count(), 0);
  await inspect("egress");
  await open("");
  await sees("gateway gw-2 has disappeared", card("Alarms"));
  assert.equal(await button("Forget").count(), 0);
  await sees("1 missing", card("Proxy pool"));
  await inspect("overview-pool");
  await dona("pool forget gw-2");
  await card("Alarms").waitFor({ state: "detached" });
});

step("shows the site that a proxy is not used for, and keeps it for the others", async () => {
  const refusedBy = [];
  const [picky, other] = [await startProxy({ refusedBy }), await startProxy()];
  const upstreams = [upstream("checked", [picky, other], { shared: true })];
  const routings = [
    { name: "all", upstreams: [{ name: "checked" }], check: { url: "http://tickets.test/", interval: "1s" } },
  ];
  writeFileSync("checked.yaml", JSON.stringify({ cluster: { id: "default" }, upstreams, routings }));
  await dona("pool config publish checked.yaml");
  await open("egress?upstream=checked");
  await until(async () => (await proxiesShownAs("Available")).length === 2);
  refusedBy.push("tickets.test");
  await sees("Not used for tickets.test", row("Proxies", picky));
  assert.deepEqual(await proxiesShownAs("Limited by a check"), [picky]);
  await until(async () => (await stat("Available proxies").locator("strong").innerText()).startsWith("2 of"));
  assert.deepEqual(await proxiesInUse(), [picky, other].sort());
  await inspect("egress-denied");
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
