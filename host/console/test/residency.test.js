// Browser tests of the page Residency, with calls through a real proxy.
// Run them with: go test ./cmd/internal/systest/cli -run TestConsoleResidency
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before } from "node:test";
import { card, inspect, link, openBrowser, origin, page, sees, signIn, step } from "./page.js";
import { dona, enroll, sh, start, startHost, startVariant, stopAll, until } from "./rig.js";

const { TEST_PROXY } = process.env;
let sets = 0;
let token;

async function post(method, data) {
  const headers = { Authorization: `Bearer ${token}` };
  const response = await page.request.post(`${origin}/dona.v1.${method}`, { headers, data });
  assert.ok(response.ok(), await response.text());
}

const setRegion = (name, boundary, ...networks) => post("Regions/SetRegion", { name, boundary, networks, force: true });

/** Starts a proxy in a region, sends requests through it, and waits until it has reported them. */
async function callFrom(region, requests) {
  const proxy = start(
    `proxy-${region}`,
    `dona --identity id-web proxy --listen ${TEST_PROXY} --service web --region ${region}`,
  );
  for (let i = 0; i < requests; i++) await until(async () => (await fetch(`http://${TEST_PROXY}/`)).ok);
  await proxy.stop("SIGTERM");
}

const shapes = (from) =>
  from
    .locator(".flow-picture")
    .evaluate((svg) =>
      [svg, ...svg.querySelectorAll("*")].map((element) => [
        element.tagName,
        Object.fromEntries([...element.attributes].map(({ name, value }) => [name, value])),
        element.children.length ? "" : element.textContent,
      ]),
    );

async function expectTheAuditorsPicture() {
  const dir = `set-${++sets}`;
  await dona(`attest fetch --all --out ${dir}`);
  await dona(`attest verify ${dir} --key cluster/data/attestation.pem --no-memory --boundary eu --html ${dir}.html`);
  const report = await page.context().newPage();
  await report.setContent(readFileSync(`${dir}.html`, "utf8"));
  const expected = await shapes(report);
  await report.close();
  await page.reload();
  assert.deepEqual(await shapes(page), expected);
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

step("shows calls that are not chained yet, as the auditor's page does", async () => {
  await setRegion("eu-west", "eu", "127.0.0.0/8");
  await setRegion("eu-central", "eu", "127.0.0.0/8");
  await setRegion("zurich", "ch");
  await setRegion("us-east");
  await enroll("web");
  await startVariant("web", "v1", (_, response) => response.end());
  await post("ControlPlane/SetServicePolicy", { service: "web", cross_boundary: true });
  await callFrom("eu-west", 12);
  await callFrom("us-east", 5);
  await setRegion("zurich", "ch", "127.0.0.0/8"); // or its callers' address would point into eu
  await callFrom("zurich", 3);
  await page.reload();
  await sees("3 by exception", card("Calls between regions"));
  await sees("Inside by declaration only", card("Calls"));
  await sees("Caller's region in doubt", card("Calls"));
  await inspect("residency");
  await expectTheAuditorsPicture();
});

step("draws the regions of a boundary as one when there are many", async () => {
  for (let i = 0; i < 10; i++) await setRegion(`more-${i}`, `a-boundary-with-a-long-name-${i % 2}`);
  await expectTheAuditorsPicture();
  await sees("The regions of each boundary are drawn as one");
});
