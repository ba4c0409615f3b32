// Browser tests of how the console orders and colours services and their versions, against a host with --dev.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleServices
import assert from "node:assert/strict";
import { after, before } from "node:test";
import { button, card, dialog, inspect, openBrowser, page, sees, step } from "./page.js";
import { dona, serve, start, startHost, startTraffic, status, stopAll, until } from "./rig.js";

const { DONA_HTTP_LISTEN, TEST_PROXY } = process.env;
const open = (path) => page.goto(`http://${DONA_HTTP_LISTEN}/ui/#/${path}`);
const panels = () => page.locator("main .card").evaluateAll((cards) => cards.map((card) => card.ariaLabel));

// The names of the first three propose the same colour.
const versions = ["a1", "b9", "c17", "main-f00d", "v5", "v6", "v7"];

async function register(service, variant) {
  const address = await serve((_, response) => response.end());
  start(`${service}-${variant}`, `dona register ${service} --variant ${variant} --address ${address}`);
  await until(async () => (await status(service)).config.endpoints.some((e) => e.address === address));
}

/** Returns the name and the colour of each version in an element. */
async function swatches(element) {
  await element.locator(".version").first().waitFor();
  return element
    .locator(".version")
    .evaluateAll((all) => all.map((v) => [v.textContent, getComputedStyle(v.firstChild).backgroundColor]));
}

/** Whether a chart has a pixel of a colour. */
const plots = (chart, color) =>
  chart.locator("canvas").evaluate((canvas, wanted) => {
    const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
    return data.some((_, i) => i % 4 === 0 && `rgb(${data[i]}, ${data[i + 1]}, ${data[i + 2]})` === wanted);
  }, color);

before(async () => {
  await Promise.all([startHost("--dev"), openBrowser()]);
  await register("web", versions[0]);
  start("proxy", `dona proxy --listen ${TEST_PROXY} --service web`);
  startTraffic(TEST_PROXY);
  for (const [index, canary] of versions.slice(1).entries()) {
    if (index > 0) await until(() => dona("rollout promote web --all"));
    await dona(`rollout start web --canary ${canary} --stable ${versions[index]} --steps 50,100 --step 1h`);
    await register("web", canary);
  }
});
after(stopAll);

step("shows the release and its history before empty panels", async () => {
  await open("services/web");
  await sees("No flags");
  const order = await panels();
  assert.deepEqual(order.slice(0, 3), ["Release summary", "Rollouts", "Variants"]);
  assert.equal(order.at(-1), "Flags");
  await sees("v5 → v6", card("Rollouts"));
  assert.equal(await card("Rollouts").getByRole("link").count(), 5);
  await inspect("service-history");
  await button("Show all 6").click();
  await sees("a1 → b9", card("Rollouts"));
});

step("starts a service that has only flags with them", async () => {
  await dona("flag set app banner --type bool");
  await open("services/app");
  await sees("banner", card("Flags"));
  assert.deepEqual((await panels()).slice(0, 2), ["Flags", "Explain a request"]);
  await inspect("service-flags");
});

step("keeps a version's colour across pages, releases and charts", async () => {
  const known = new Map();
  async function compare(element) {
    for (const [name, color] of await swatches(element)) {
      assert.equal(color, known.get(name) ?? color, `${name} on ${page.url()}`);
      known.set(name, color);
    }
  }
  await open("");
  await compare(card("Live rollouts"));
  await compare(card("Services"));
  await inspect("overview-colors");
  await open("services/web");
  await button("Show all 6").click();
  await compare(page.locator("main"));
  assert.equal(new Set(known.values()).size, versions.length);

  const reports = await card("Rollouts")
    .getByRole("link")
    .evaluateAll((links) => links.map((link) => link.href));
  for (const report of reports.toReversed()) {
    await page.goto(report);
    await page.reload();
    await compare(page.locator(".split"));
    const bars = await page
      .locator(".split .bar i")
      .evaluateAll((all) => all.map((i) => getComputedStyle(i).backgroundColor));
    assert.equal(bars.at(-1), (await swatches(page.locator(".split"))).at(-1)[1]);
  }
  const chart = card("Requests per second");
  await compare(chart);
  await until(async () => (await plots(chart, known.get("v6"))) && (await plots(chart, known.get("v7"))));
  await inspect("rollout-colors");
});

step("separates two versions that meet with the same colour, and repairs its list", async () => {
  let variants = [];
  await page.route("**/ListServiceSummaries", (request) => {
    const shares = variants.map((variant) => ({ variant, basis_points: 1000 }));
    return request.fulfill({ json: { services: [{ service: "shop", traffic: { shares } }] } });
  });
  async function colorsOf(...shown) {
    variants = shown;
    await page.reload();
    return (await swatches(card("Services"))).map(([, color]) => color);
  }
  await page.evaluate(() => localStorage.setItem("colors", "{"));
  await open("");
  const eight = await colorsOf("v1", "v2", "v3", "v4", "v5", "v6", "v7", "v8");
  assert.equal(new Set(eight).size, 8);
  assert.deepEqual(await colorsOf("v8", "v9"), [eight[7], eight[0]]);
  const [moved, kept] = await colorsOf("v9", "v1");
  assert.equal(kept, eight[0]);
  assert.notEqual(moved, kept);
  assert.deepEqual(await colorsOf("v8", "v9"), [eight[7], moved]);
  assert.notEqual(moved, eight[7]);
  await page.unrouteAll({ behavior: "wait" });
});

/** A service whose v2 has all the traffic, unless it was rolled back. */
function service(name, state, level, { summary } = {}) {
  const headline = { LEVEL_FAILED: "v2 was rolled back", LEVEL_WARNING: "a check of v2 has no data" }[level];
  return {
    service: name,
    traffic: { shares: [{ variant: state === "STATE_ROLLED_BACK" ? "v1" : "v2", basis_points: 10000 }] },
    rollout: {
      state,
      stable_variant: "v1",
      canary_variant: "v2",
      summary: { level, headline, variant: "v2", needs_attention: true, ...summary },
    },
  };
}

const numbered = (prefix, length) => Array.from({ length }, (_, i) => `${prefix}-${i}`);
const rollbacks = numbered("done", 4).map((name) => service(name, "STATE_ROLLED_BACK", "LEVEL_FAILED"));
const warnings = numbered("live", 8).map((name) => service(name, "STATE_PROMOTED", "LEVEL_WARNING"));
const approval = service("gated", "STATE_PAUSED", "LEVEL_NOTICE", { summary: { headline: "v2 awaits approval" } });
const sharedFault = { headline: "POST /contact fails on both versions", needs_attention: false };
const listed = () => card("Needs attention").locator("li strong").allTextContents();

async function showOverview(services, alarms) {
  await page.unrouteAll({ behavior: "wait" });
  await page.route("**/ListServiceSummaries", (request) =>
    request.fulfill({ json: request.request().postDataJSON().live_only ? {} : { services } }),
  );
  const json = {
    store: "embedded",
    store_state: "ready",
    alarms: alarms.map(({ text }) => text),
    typed_alarms: alarms,
  };
  await page.route("**/GetHost", (request) => request.fulfill({ json }));
  await page.reload();
  await sees("Embedded store");
  await sees("live-7", card("Needs attention"));
}

step("lists failing users first, then live warnings, and collapses only the rest", async () => {
  const failing = numbered("users", 6).map((name) =>
    service(name, "STATE_PROMOTED", "LEVEL_NOTICE", { summary: { ...sharedFault, users_failing: true } }),
  );
  const outage = {
    kind: "KIND_OTHER",
    source: "outage",
    service: "static",
    text: "service static: callers get no endpoint",
  };
  await showOverview([...rollbacks, approval, ...warnings, ...failing], [outage]);
  const pressing = ["static", ...numbered("users", 6), ...numbered("live", 8)];
  assert.deepEqual(await listed(), pressing);
  assert.equal(await card("Needs attention").getByText("Failing now").count(), 7);
  assert.equal(await card("Alarms").count(), 0);
  await button("Show all 20").click();
  assert.deepEqual(await listed(), [...pressing, "gated", ...numbered("done", 4)]);
  await inspect("attention-order");
});

step("ranks a stable version without instances above warnings, and lists other alarms apart", async () => {
  const stopped = service("stopped", "STATE_ROLLED_BACK", "LEVEL_FAILED", {
    summary: { headline: "v1 has no healthy instance", variant: "v1" },
  });
  const shared = service("shared", "STATE_PROMOTED", "LEVEL_NOTICE", {
    summary: { ...sharedFault, users_failing: true },
  });
  const outage = "service static: callers get no endpoint";
  await showOverview(
    [...rollbacks, ...warnings, shared, stopped],
    [
      ...numbered("plugin", 6).map((text) => ({ kind: "KIND_OTHER", text })),
      { kind: "KIND_RELEASE", service: "shared", text: "service shared: POST /contact keeps failing" },
      { kind: "KIND_OTHER", service: "static", text: outage },
    ],
  );
  assert.deepEqual(await listed(), ["shared", "stopped", ...numbered("live", 8)]);
  assert.deepEqual(await card("Alarms").locator("li").allTextContents(), [...numbered("plugin", 5), outage]);
  await page.unrouteAll({ behavior: "wait" });
});

step("shows the host's titles of audit entries, also for a kind that it does not know", async () => {
  await open("audit?service=web&kinds=rollout.promote");
  await sees("Promoted", page.locator(".timeline strong"));
  const text = { title: "Last resort begin" };
  const entries = [{ seq: "1", kind: "last_resort.begin", text, evidence: [{ kind: "rollout_template" }] }];
  await page.route("**/ListAuditEntries", (request) => request.fulfill({ json: { entries } }));
  await sees("Last resort begin", page.locator(".timeline strong"));
  await button("Evidence").click();
  assert.deepEqual(await dialog().getByRole("heading").allTextContents(), [
    "Audit entry 1: Last resort begin",
    "Evidence: rollout template",
  ]);
});
