// Browser tests of the page Audit, with calls through a real proxy.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleAudit
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { after, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { unzipSync } from "fflate";
import { button, confirm, field, inspect, link, open, openBrowser, origin, page, sees, signIn, step } from "./page.js";
import { dona, enroll, sh, start, startHost, startVariant, stopAll, until } from "./rig.js";

const { DONA_HOST, TEST_PROXY } = process.env;
const timeline = () => page.locator(".timeline");
const titles = () => timeline().locator("strong").allInnerTexts();
const search = (text) => page.getByLabel("Search events").fill(text);
let host;
let token;
let downloads = 0;

async function post(method, data) {
  const headers = { Authorization: `Bearer ${token}` };
  const response = await page.request.post(`${origin}/dona.v1.${method}`, { headers, data });
  assert.ok(response.ok(), await response.text());
}

const setRegion = (name, boundary) => post("Regions/SetRegion", { name, boundary, force: true, release_callers: true });

async function download() {
  await button("Download attestation").click();
  const [saved] = await Promise.all([page.waitForEvent("download"), confirm("Download")]);
  const dir = `report-${++downloads}`;
  mkdirSync(dir);
  for (const [name, data] of Object.entries(unzipSync(readFileSync(await saved.path()))))
    writeFileSync(`${dir}/${name}`, data);
  return { dir, report: JSON.parse(readFileSync(`${dir}/report.json`, "utf8")) };
}

const verify = (dir) => dona(`attest verify ${dir} --key cluster/data/attestation.pem --no-memory 2>&1 || [ $? = 11 ]`);

/** Forwards connections to the host, except while it is cut. */
async function startRelay() {
  const [name, port] = DONA_HOST.split(":");
  const clients = new Set();
  let isCut = false;
  const server = createServer((client) => {
    if (isCut) return client.destroy();
    const upstream = connect(port, name);
    const close = () => [client, upstream].map((socket) => socket.destroy());
    clients.add(client);
    client.on("error", close).on("close", close).pipe(upstream).on("error", close).pipe(client);
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  function cut(value) {
    isCut = value;
    for (const client of clients) client.destroy();
  }
  return { address: `127.0.0.1:${server.address().port}`, cut };
}

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  await sh("dona-host init cluster");
  host = await startHost("--config cluster/dona.yaml");
  await openBrowser();
  await page.goto(origin);
  token = (await signIn("admin")).token;
});
after(stopAll);

step("says what changed, and finds each of the words that it shows", async () => {
  await setRegion("eu-west", "eu");
  await setRegion("zurich", "eu");
  await setRegion("zurich", "ch");
  await enroll("web");
  await open("audit");
  await sees("zurich: boundary from eu to ch");
  await inspect("audit-host");
  const shown = await timeline().locator("strong, p:not(.pairs), .pairs > span").allInnerTexts();
  for (const text of new Set(shown)) {
    await open(`audit?q=${encodeURIComponent(text)}`);
    await page.waitForFunction((typed) => document.querySelector(".filters input").value === typed, text);
    await sees(text, timeline());
  }
  await search("region CHANGED");
  await until(async () => (await titles()).join() === "Region changed");
});

step("points to From and To when a search for an entry's time finds nothing", async () => {
  await search(await page.evaluate(() => new Date().toLocaleString()));
  await sees("Use From and To to select a period");
});

step("shows call totals as a table, and downloads the calls that left a boundary", async () => {
  await startVariant("web", "v1", (_, response) => response.end());
  await post("ControlPlane/SetServicePolicy", { service: "web", cross_boundary: true });
  const proxy = start("proxy", `dona --identity id-web proxy --listen ${TEST_PROXY} --service web --region zurich`);
  for (let i = 0; i < 5; i++) await until(async () => (await fetch(`http://${TEST_PROXY}/`)).ok);
  await proxy.stop("SIGTERM");
  await open("audit?service=web");
  await sees("Calls across boundaries are now allowed");
  const output = await verify((await download()).dir);
  assert.match(output, /exception: 5/);
  await search("left ch under an exception");
  await until(async () => [...new Set(await titles())].join() === "Calls between regions");
  const calls = await timeline().locator("td[data-label=Calls]").allInnerTexts();
  assert.equal(
    calls.reduce((total, cell) => total + Number(cell), 0),
    5,
  );
  await search("");
  await sees("Policy changed");
  await inspect("audit-calls");
});

step("lists and downloads the range that the fields show", async () => {
  await field("From").fill("2020-01-01T00:00");
  await field("To").fill("2020-01-02T00:00");
  await sees("No matching events");
  const seconds = (local) => page.evaluate((text) => Date.parse(text) / 1000, local);
  const { report } = await download();
  assert.deepEqual(
    [report.asked.from_unix, report.asked.to_unix],
    [await seconds("2020-01-01T00:00"), await seconds("2020-01-02T00:00:59")],
  );

  await link("web").click();
  await sees("Policy changed");
  assert.deepEqual([await field("From").inputValue(), await field("To").inputValue()], ["", ""]);
  assert.ok(!(await download()).report.asked.to_unix);

  await open("audit?service=web&to=2020-02-31T00:00");
  await sees("Policy changed");
  assert.equal(await field("To").inputValue(), "");
});

step("uses no range while a field is invalid", async () => {
  const rejects = async (text) => {
    await sees(text, page.getByRole("alert"));
    assert.equal(await timeline().count(), 0);
    assert.ok(await button("Download attestation").isDisabled());
  };
  await field("From").pressSequentially("01022020");
  await rejects("From needs a date and a time");
  await inspect("audit-range");
  await field("From").pressSequentially("1000A");
  await sees("Policy changed");
  assert.equal(await field("From").inputValue(), "2020-01-02T10:00");
  await field("To").fill("1960-01-01T00:00");
  await rejects("To must be between");
  await field("To").fill("2019-01-01T00:00");
  await rejects("From must not be after the end of the range");
});

step("fails a download that has crossings, and keeps their alarm over a restart", async () => {
  const relay = await startRelay();
  start(
    "cut-off",
    `dona --host ${relay.address} --identity id-web proxy --listen ${TEST_PROXY} --service web --region zurich`,
  );
  await until(async () => (await fetch(`http://${TEST_PROXY}/`)).ok);
  relay.cut(true);
  await post("ControlPlane/SetServicePolicy", { service: "web", cross_boundary: false, force: true });
  await sleep(7000); // earlier calls count as a transition
  for (let i = 0; i < 5; i++) assert.ok((await fetch(`http://${TEST_PROXY}/`)).ok);
  relay.cut(false);
  await open("");
  await sees("without an exception");

  await open("audit?service=web");
  await until(async () => {
    await assert.rejects(verify((await download()).dir), ({ stdout }) => /5 .*without an exception/.test(stdout));
    return true;
  });

  await host.stop("SIGTERM");
  await startHost("--config cluster/dona.yaml");
  await open("");
  await page.reload();
  await sees("without an exception");
});
