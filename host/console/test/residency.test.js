// Browser tests of the page Residency, with calls through a real proxy.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleResidency
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { after, before } from "node:test";
import { unzipSync } from "fflate";
import {
  button,
  card,
  confirm,
  field,
  inspect,
  link,
  open,
  openBrowser,
  origin,
  page,
  sees,
  signIn,
  step,
} from "./page.js";
import { dona, enroll, sh, start, startHost, startVariant, stopAll, until } from "./rig.js";

const { TEST_PROXY } = process.env;
let sets = 0;
let token;

async function post(method, data) {
  const headers = { Authorization: `Bearer ${token}` };
  const response = await page.request.post(`${origin}/dona.v1.${method}`, { headers, data });
  assert.ok(response.ok(), await response.text());
  return response;
}

const setRegion = (name, boundary, ...networks) =>
  post("Regions/SetRegion", { name, boundary, networks, force: true, release_callers: true });

/** Starts a proxy in a region, and sends requests through it. */
async function startCaller(region, requests) {
  const proxy = start(
    `proxy-${region}`,
    `dona --identity id-web proxy --listen ${TEST_PROXY} --service web --region ${region}`,
  );
  for (let i = 0; i < requests; i++) await until(async () => (await fetch(`http://${TEST_PROXY}/`)).ok);
  return proxy;
}

const callFrom = async (region, requests) => (await startCaller(region, requests)).stop("SIGTERM");

/** Reloads the page until a card has a text, which is faster than its polling. */
const shows = (text, name = "Conclusion") =>
  until(async () => {
    await page.reload();
    await card("Auditor's report").waitFor();
    await card(name).getByText(text).first().waitFor({ timeout: 1000 });
    return true;
  });

const shapes = (from) =>
  from
    .locator(".flow-picture, .flow-picture *")
    .evaluateAll((elements) =>
      elements.map((element) => [
        element.tagName,
        Object.fromEntries([...element.attributes].map(({ name, value }) => [name, value])),
        element.children.length ? "" : element.textContent,
      ]),
    );

/** Downloads the report, and checks that dona attest verify accepts it and writes the same page. */
async function download(boundary = "") {
  await field("Boundary").fill(boundary);
  const [saved] = await Promise.all([page.waitForEvent("download"), button("Download").click()]);
  const dir = `set-${++sets}`;
  for (const [name, content] of Object.entries(unzipSync(readFileSync(await saved.path())))) {
    mkdirSync(dirname(`${dir}/${name}`), { recursive: true });
    if (!name.endsWith("/")) writeFileSync(`${dir}/${name}`, content);
  }
  const flags = `--key cluster/data/attestation.pem --no-memory --json ${boundary && `--boundary ${boundary}`}`;
  const report = JSON.parse(await dona(`attest verify ${dir} ${flags} --html ${dir}.html || [ $? = 11 ]`));
  const html = readFileSync(`${dir}/report.html`, "utf8");
  assert.equal(html, readFileSync(`${dir}.html`, "utf8"));
  await sees(report.conclusion, card("Downloaded report"));
  await until(() => readdirSync("cluster/data/report-downloads").length === 0);
  return { ...report, html };
}

/** Returns the height on a phone, in pixels, of the smallest letters of the picture. */
async function smallestLabel(of) {
  await of.setViewportSize({ width: 360, height: 800 });
  const sizes = await of
    .locator(".flow-picture:visible text")
    .evaluateAll((texts) => texts.map((text) => parseFloat(getComputedStyle(text).fontSize) * text.getScreenCTM().a));
  await of.setViewportSize({ width: 1280, height: 800 });
  assert.ok(sizes.length > 0);
  return Math.min(...sizes);
}

async function expectTheAuditorsPicture() {
  const { html } = await download();
  const report = await page.context().newPage();
  await report.setContent(html);
  const expected = await shapes(report);
  assert.ok((await smallestLabel(report)) >= 11);
  await report.close();
  await until(async () => {
    await page.reload();
    await card("Calls between regions").waitFor();
    assert.deepEqual(await shapes(page), expected);
    return true;
  });
  assert.ok((await smallestLabel(page)) >= 11);
}

const recent = async () => (await post("Regions/ListRecentFlows", {})).json();

async function becomeA(role) {
  await button("Sign out").click();
  const created = await signIn(role, "", `${role}-${++sets}`);
  await open("residency");
  return created;
}

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  await sh("dona-host init cluster");
  await startHost("--config cluster/dona.yaml");
  await openBrowser();
});
after(stopAll);

step("explains how to define regions", async () => {
  await page.goto(origin);
  token = (await signIn("admin")).token;
  await link("Residency").click();
  await sees("No regions are defined");
  await inspect();
});

step("does not cover the time before the first region", async () => {
  await enroll("web");
  await startVariant("web", "v1", (_, response) => response.end());
  await callFrom("eu-west", 4);
  await setRegion("eu-west", "", "127.0.0.0/8");
  await shows("No region was defined", "Gaps");
  await sees("Cannot tell", card("Conclusion"));
  await sees("only while a region is defined", card("Gaps"));
});

step("shows the period and the gaps in UTC, as the host's conclusion does", async () => {
  const browser = await page.context().newCDPSession(page);
  await browser.send("Emulation.setTimezoneOverride", { timezoneId: "Asia/Kolkata" });
  const [response] = await Promise.all([page.waitForResponse("**/ListRecentFlows"), page.reload()]);
  const minute = new Date(1000 * (await response.json()).to_unix).toISOString().slice(11, 16);
  await sees(new RegExp(` to ${minute}:\\d\\d UTC, and is not signed`), card("Conclusion"));
  await sees("When (UTC)", card("Gaps"));
  await browser.detach();
});

step("begins with the boundary, and keeps its verdict while a caller runs", async () => {
  const beforeBoundary = Math.floor(Date.now() / 1000);
  await setRegion("eu-west", "eu", "127.0.0.0/8");
  const proxy = await startCaller("eu-west", 12);
  await shows("All 12 recorded calls from inside boundary eu stayed inside it.");
  const first = await recent();
  assert.ok(Number(first.from_unix) >= beforeBoundary);
  // Over more than two of the caller's reports.
  const verdicts = new Set();
  await until(async () => {
    const { conclusion, to_unix } = await recent();
    verdicts.add(conclusion.verdict);
    return Number(to_unix) > Number(first.to_unix) + 11;
  });
  assert.deepEqual([...verdicts], ["contained"]);
  await becomeA("viewer");
  const report = await download("eu");
  assert.equal(report.verdict, "contained");
  await sees(report.conclusion, card("Conclusion"));
  await inspect("residency-contained");
  await proxy.stop("SIGTERM");
});

step("downloads any period, and explains what is wrong with one", async () => {
  const minute = (offset) => new Date(Date.now() + offset * 60_000).toISOString().slice(0, 16);
  await field("From (UTC)").fill(minute(-60));
  const report = await download("eu");
  assert.ok(report.may_have_left && report.gaps.some((gap) => gap.reason === "no_regions"));
  await field("To (UTC)").fill(minute(-90));
  await button("Download").click();
  await sees("From must not be after To.");
  await field("To (UTC)").fill("");
  await field("Boundary").fill("mars");
  await button("Download").click();
  await sees('no boundary "mars" in this period');
  await until(() => readdirSync("cluster/data/report-downloads").length === 0);
});

step("downloads through dona ui", async () => {
  const ui = start("ui", "dona ui --timeout 60s");
  const [address] = await ui.prints(/http:\S+#key=\w+/);
  await page.goto(address);
  await link("Residency").click();
  assert.equal((await download()).verdict, "contained");
  await ui.stop();
  await open("residency");
});

step("lists a killed caller, which only an admin can forget", async () => {
  const proxy = await startCaller("eu-west", 3);
  await shows("All 15 recorded calls");
  await proxy.stop("SIGKILL");
  await shows("No call left, but the totals are a minimum");
  await shows("No call can leave", "Missing callers");
  await sees("They sent no final report", card("Gaps"));
  assert.equal(await button("Forget").count(), 0);
  await becomeA("admin");
  await button("Forget").waitFor();
  await inspect("residency-missing");
  await button("Forget").click();
  await page.getByLabel("Reason").fill("its machine is gone");
  await confirm("Forget");
  await card("Missing callers").waitFor({ state: "detached" });
  const report = await download();
  assert.equal(report.verdict, "nothing_left");
  assert.match(report.html, /its machine is gone/);
  await shows(report.conclusion);
});

step("shows calls that are not chained yet, as the auditor's page does", async () => {
  await setRegion("eu-central", "eu", "127.0.0.0/8");
  await setRegion("zurich", "ch");
  await setRegion("us-east");
  await post("ControlPlane/SetServicePolicy", { service: "web", cross_boundary: true });
  await callFrom("us-east", 5);
  await setRegion("zurich", "ch", "127.0.0.0/8"); // or its callers' address would point into eu
  await callFrom("zurich", 3);
  await shows("3 by exception", "Calls between regions");
  await sees("Calls left under an exception", card("Conclusion"));
  await sees("Caller's region in doubt", card("Calls"));
  await sees("connected from the network of another", card("Calls"));
  await inspect("residency");
  await expectTheAuditorsPicture();
});

step("draws the regions of a boundary as one when there are many", async () => {
  for (let i = 0; i < 10; i++) await setRegion(`more-${i}`, `a-boundary-with-a-long-name-${i % 2}`);
  await expectTheAuditorsPicture();
  await sees("The regions of each boundary are drawn as one");
});

step("does not draw a deleted boundary as existing", async () => {
  for (const { name } of (await recent()).regions)
    await post("Regions/DeleteRegion", { name, force: true, release_callers: true });
  await callFrom("eu-west", 2);
  await shows("No region was defined", "Gaps");
  await sees("No regions are defined");
  await sees("Former boundary eu", card("Calls between regions"));
  assert.equal(await page.locator(".flow-picture .closed").count(), 0);
  assert.ok((await recent()).conclusion.may_have_left);
  await inspect("residency-deleted");
});
