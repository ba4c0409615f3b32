// Browser tests of a release's summary, against a host with mTLS. Each continues from the last one's state.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleSummary
import assert from "node:assert/strict";
import { after, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  button,
  card,
  confirm,
  dialog,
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
import { dona, enroll, sh, start, startHost, startVariant, status, stopAll, until } from "./rig.js";

const { TEST_PROXY } = process.env;
const users = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]; // only sent in X-Forwarded-For
const failsOn = { v1: [], v2: [], v3: [] };
const cookies = {};
let token;
let v1;
let browsing = true;

const release = () => card("Release summary");
const rollout = async (service = "web") => (await status(service)).rollout;
const offer = async (kind, service) => (await rollout(service)).summary.actions?.find((action) => action.kind === kind);
const banners = () => page.locator("main > .notice p").allInnerTexts();

async function api(method, data) {
  const response = await page.request.post(`${origin}/dona.v1.${method}`, {
    data,
    headers: { Authorization: `Bearer ${token}` },
  });
  return response.json();
}

async function audited(kind, service = "web") {
  const { entries = [] } = await api("Insights/ListAuditEntries", { service, kinds: [kind] });
  return entries.filter((entry) => entry.actor.startsWith("apitoken:"));
}

/** Chooses the card's button for an action, once the host offers it. */
async function choose(kind, service) {
  const { label } = await until(() => offer(kind, service));
  await button(label, release()).click();
}

const serveAs = (variant) => (request, response) => {
  const fails =
    request.method === "POST" && failsOn[variant].includes(request.headers["x-forwarded-for"]?.split(",")[0]);
  response.writeHead(fails ? 500 : 200, { Variant: variant }).end("page");
};

async function visit(method, path, user) {
  const headers = { "X-Forwarded-For": user, Cookie: cookies[user] ?? "" };
  const response = await fetch(`http://${TEST_PROXY}${path}`, { method, headers });
  await response.text();
  cookies[user] = response.headers.get("Set-Cookie")?.split(";")[0] ?? cookies[user];
  return response.headers.get("Variant");
}

async function browse(user) {
  for (; browsing; await sleep(300)) {
    // The proxy may be starting or stopping.
    await Promise.allSettled([visit("GET", "/", user), visit("POST", "/", user)]);
  }
}

/** One user's failures are never a proof, so the warning stays until a person decides. */
async function promoteWithFault(variant, stable) {
  await until(async () => (await status("web")).stats.some((v) => v.variant === stable && v.requests > 30));
  failsOn[variant] = [users[0]];
  await dona(`rollout start web --canary ${variant} --stable ${stable} --step 1h --standby 1h`);
  await startVariant("web", variant, serveAs(variant));
  await until(() => dona("rollout promote web --all"));
  await until(async () => {
    const { summary } = await rollout();
    assert.equal(summary.level, "LEVEL_WARNING", JSON.stringify(summary));
    return true;
  });
}

/** Changes a method's responses until the returned function is called. */
async function intercept(method, change) {
  await page.route(`**/${method}`, async (route) => {
    const json = await (await route.fetch()).json();
    change(json);
    await route.fulfill({ json });
  });
  return () => page.unrouteAll({ behavior: "wait" });
}

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  await sh("dona-host init cluster");
  await startHost("--config cluster/dona.yaml");
  await Promise.all([enroll("web"), enroll("api"), openBrowser()]);
  [v1] = await Promise.all([
    startVariant("web", "v1", serveAs("v1")),
    ...["v1", "v2"].map((variant) => startVariant("api", variant, serveAs(variant))),
  ]);
  start(
    "proxy",
    `dona --identity id-web proxy --listen ${TEST_PROXY} --service web --sticky --trusted-proxy 127.0.0.1`,
  );
  await until(() => visit("GET", "/", users[0]));
  users.forEach(browse);
  await promoteWithFault("v2", "v1");
});
after(() => {
  browsing = false;
  return stopAll();
});

step("lists a service that needs a person first, and its alarm only once", async () => {
  await open("");
  ({ token } = await signIn("viewer"));
  const { summary } = await rollout();
  await sees(summary.headline, card("Needs attention"));
  assert.equal(await page.locator("main .card").first().getAttribute("aria-label"), "Needs attention");
  await sees("Other alarms");
  assert.match((await api("HostAdmin/GetHost", {})).alarms.join(), /service web: .*POST \//);
  assert.equal(await card("Alarms").count(), 0);
  await inspect("attention");
});

step("shows a viewer one card, and why it cannot act", async () => {
  await card("Needs attention").getByRole("link").click();
  await sees("POST /", release().getByRole("heading"));
  await sees("Your role is read-only", release());
  assert.equal(await release().getByRole("button").count(), 0);
  assert.deepEqual(await banners(), []);
  const detail = release().getByText("keeps failing on v2");
  assert.equal(await detail.isVisible(), false);
  await release().getByText("Details", { exact: true }).press("Enter");
  await detail.waitFor();
  await inspect("summary-viewer");
  const { differences } = await offer("KIND_ACCEPT");
  for (const request of [
    { action: "ACTION_ROLLBACK_TO", variant: "v1" },
    { action: "ACTION_ACCEPT_DIFFERENCE", variant: "v2", differences },
  ]) {
    assert.equal((await api("ControlPlane/ControlRollout", { service: "web", ...request })).code, "permission_denied");
  }
});

step("continues the charts and the table after the promotion", async () => {
  await open("services/web/rollouts");
  const failures = async () => {
    const row = await card("After the promotion").getByRole("row", { name: "All requests" }).innerText();
    return Number(/failure\s+(\d+) of/.exec(row)?.[1]);
  };
  const earlier = await until(failures);
  await until(async () => (await failures()) > earlier + 20);
  await sees("POST /", card("After the promotion"));
  assert.match(await card("Error rate").getByRole("img").getAttribute("aria-label"), /canary [1-9].* Promoted at /);
  await inspect("after-promotion");
});

step("goes back from the rollout's page, although the counts have grown", async () => {
  await button("Sign out").click();
  await signIn("deployer", "--service web --service api", "kim");
  await open("services/web/rollouts");
  await choose("KIND_GO_BACK");
  assert.equal(await button("Roll back").count(), 0);
  assert.deepEqual(await banners(), []);
  await sees(/v1 gets all traffic.* v2 is quarantined/, dialog());
  const read = await release().locator("dl").textContent();
  await inspect("summary-go-back");
  await until(async () => (await release().locator("dl").textContent()) !== read);
  await field("Reason").fill(markup);
  await confirm("Go back to v1");
  await until(async () => (await visit("POST", "/", users[0])) === "v1");
  assert.ok((await status("web")).config.quarantined_variants.includes("v2"));
  const [entry] = await audited("rollout.rollback");
  assert.match(entry.actor, /^apitoken:kim\b/);
  assert.ok(entry.detail.reason.includes(markup));
  await sees(markup, release());
  await inspect("summary-rolled-back");
});

step("disables the way back when the old version stops, and offers to start it", async () => {
  await promoteWithFault("v3", "v1");
  await open("services/web");
  await choose("KIND_GO_BACK");
  await v1.stop("SIGTERM");
  await sees("The release changed", dialog());
  await confirm("Cancel");
  await choose("KIND_GO_BACK_AND_START");
  await sees("the rollback waits until you start or repair it", dialog());
  await confirm("Cancel");
});

step("accepts a difference with the keyboard, as the signed-in deployer", async () => {
  const { label } = await offer("KIND_ACCEPT");
  await button(label, release()).press("Enter");
  await sees("no longer cause a warning or a rollback of v3", dialog());
  assert.deepEqual(await dialog().getByRole("listitem").allInnerTexts(), ["failure:POST /"]);
  await inspect("summary-accept");
  await page.keyboard.press("Escape");
  await button(label, release()).and(page.locator(":focus")).waitFor();
  assert.deepEqual(await audited("difference.accept"), []);
  await page.keyboard.press("Enter");
  await field("Reason").fill("blocked on purpose");
  await page.keyboard.press("Enter");
  await dialog().waitFor({ state: "detached" });
  const [entry] = await audited("difference.accept");
  assert.match(entry.actor, /^apitoken:kim\b/);
  assert.deepEqual([entry.detail.variant, entry.detail.reason], ["v3", "blocked on purpose"]);
  assert.deepEqual((await rollout()).accepted, ["failure:POST /"]);
  await button(label, release()).waitFor({ state: "detached" });
  assert.equal((await rollout()).state, "STATE_PROMOTED");
});

step("goes back to a stopped version once it runs", async () => {
  await button("Go back to v1").click();
  await confirm("Go back to v1");
  await sees("v1 cannot serve", release());
  assert.equal(await visit("GET", "/", users[1]), "v3");
  await startVariant("web", "v1", serveAs("v1"));
  await until(async () => (await visit("GET", "/", users[1])) === "v1");
  browsing = false;
});

step("does not act on a release that started after the dialog opened", async () => {
  const startPaused = async () => {
    if (await rollout("api")) await dona("rollout abort api");
    await dona("rollout start api --canary v2 --stable v1 --step 1h");
    await until(() => dona("rollout pause api"));
  };
  await startPaused();
  await open("services/api");
  await choose("KIND_RESUME", "api");
  await startPaused();
  await sees("The release changed", dialog().getByRole("alert"));
  assert.ok(await button("Resume", dialog()).isDisabled());
  await confirm("Cancel");

  // A hidden tab does not poll, so this dialog does not learn of the change before it is confirmed.
  await page.reload();
  await release().waitFor();
  await page.evaluate(() => Object.defineProperty(document, "hidden", { value: true }));
  await Promise.all([page.waitForResponse("**/GetReleaseActions"), choose("KIND_RESUME", "api")]);
  await startPaused();
  await button("Resume", dialog()).click();
  await sees("The release changed", dialog().getByRole("alert"));
  await confirm("Cancel");

  // The host rejects the request if the release changes even after that last check.
  await page.reload();
  await page.route("**/ControlRollout", (request) => startPaused().then(() => request.continue()), { times: 1 });
  await choose("KIND_RESUME", "api");
  const [response] = await Promise.all([page.waitForResponse("**/ControlRollout"), button("Resume", dialog()).click()]);
  assert.equal((await response.json()).code, "failed_precondition");
  await confirm("Cancel");
  assert.equal((await rollout("api")).state, "STATE_PAUSED");
  assert.deepEqual(await audited("rollout.resume", "api"), []);
});

step("resumes, aborts and tries again", async () => {
  await page.reload();
  await sees("Step 1 of 4", release());
  await choose("KIND_RESUME", "api");
  await confirm("Resume");
  assert.equal((await rollout("api")).state, "STATE_PROGRESSING");
  await dona("rollout pause api");
  await choose("KIND_ABORT", "api");
  await sees("v1 gets all traffic", dialog());
  await confirm("Abort");
  assert.equal((await rollout("api")).state, "STATE_ABORTED");
  await dona("rollout rollback api");
  await button("Allow v2 again").click();
  await confirm("Allow v2 again");
  assert.equal((await status("api")).config.quarantined_variants, undefined);
  assert.equal((await audited("quarantine.lift", "api")).length, 1);
});

const route = `GET /${markup}\u202e\u001b[31m${"x".repeat(200)}`;
const shownRoute = `GET /${markup}\\u202e\\u001b[31m${"x".repeat(200)}`;
const shown = (text) => text.replace(route, shownRoute);
const details = [`${route} keeps failing; it failed for 4 of 9 requests`, "a test is running"];
const accept = { kind: "KIND_ACCEPT", label: markup, command: route, variant: "v2", differences: [`failure:${route}`] };
const hostile = {
  level: "LEVEL_WARNING",
  headline: `${route} fails on v2`,
  evidence: [{ label: route, text: `v2: ${markup}`, old_text: `v1: ${markup}` }],
  now: markup,
  actions: [accept, { kind: "KIND_OF_A_LATER_HOST", label: "Unknown", command: "dona later" }],
  needs_attention: true,
  details,
};
const laterAlarm = details.join("; ").replace("4 of 9", "15 of 30");
const otherAlarms = [`${details[0]}; the store is full`, "the certificate of example.com has expired"];

step("shows routes and errors as text, and keeps the alarms that the summary does not cover", async () => {
  const summary = hostile;
  const control = { action: "ACTION_ACCEPT_DIFFERENCE", variant: "v2", differences: accept.differences };
  const offered = { label: markup, effect: markup, finding: summary.headline, control };
  let action = offered;
  await intercept("GetReleaseActions", (json) => Object.assign(json, { actions: [action] }));
  const restore = await intercept("GetStatus", (json) => {
    json.rollout.summary = summary;
    json.health = {
      failing: true,
      outage: {},
      summary: "every request fails",
      alarms: [details[0].replace("4 of 9", "15 of 30"), details[1], ...otherAlarms],
    };
    json.health.causes = [details[0]];
    json.warnings = [details[1], "a flag is unused"];
  });
  await release()
    .getByRole("heading", { name: `${shownRoute} fails on v2` })
    .waitFor();
  assert.deepEqual(await release().locator("dt, dd").allTextContents(), [shownRoute, `v2: ${markup}`, `v1: ${markup}`]);
  assert.deepEqual(await page.locator("main > .notice p").allTextContents(), [
    "Every request fails.",
    ...otherAlarms.map(shown),
    "a flag is unused",
  ]);
  assert.deepEqual(await release().getByRole("button").allTextContents(), [markup]);
  await release().getByText("Details", { exact: true }).click();
  await inspect("summary-hostile");
  await button(markup).click();
  assert.deepEqual(await dialog().getByRole("listitem").allTextContents(), [`failure:${shownRoute}`]);
  await inspect();

  // A dialog is disabled by a new finding in the same rollout too.
  for (const change of [{ finding: "GET /other fails on v2" }, { control: { ...control, differences: ["failure"] } }]) {
    action = { ...offered, ...change };
    await sees("The release changed", dialog());
    action = offered;
    await dialog().getByRole("alert").waitFor({ state: "detached" });
  }
  await confirm("Cancel");
  await restore();
});

step("finds a service that needs a person on a later page, and keeps other services' alarms", async () => {
  await button("Sign out").click();
  await signIn("admin");
  const notice = { level: "LEVEL_NOTICE", headline: "POST /contact fails on both versions", details: ["mail is down"] };
  await page.route("**/ListServiceSummaries", (request) => {
    const services = (summaries) =>
      Object.entries(summaries).map(([service, summary]) => ({
        service,
        rollout: { state: "STATE_PROMOTED", summary },
      }));
    const first = { services: services({ mail: notice, shop: hostile }), next_page_token: "z" };
    const last = {
      services: services({ zoo: { level: "LEVEL_FAILED", headline: "v2 was rolled back", needs_attention: true } }),
    };
    return request.fulfill({ json: request.request().postDataJSON().page_token ? last : first });
  });
  const alarm = (kind, service, text) => ({ kind, service, text: `service ${service}: ${text}` });
  // The list has no summary for the first, and the second repeats a summary's words.
  const uncovered = [
    alarm("KIND_RELEASE", "unlisted", laterAlarm),
    ...[details[1], ...otherAlarms].map((text) => alarm("KIND_OTHER", "shop", text)),
  ];
  const restore = await intercept("GetHost", (json) => {
    json.typed_alarms = [
      alarm("KIND_RELEASE", "shop", laterAlarm),
      alarm("KIND_RELEASE", "mail", "in other words"),
      ...uncovered,
    ];
    json.alarms = json.typed_alarms.map(({ text }) => text);
  });
  await open("");
  await sees(notice.headline, card("Notices"));
  assert.deepEqual(await card("Needs attention").getByRole("link").allTextContents(), [
    "Failed zoo v2 was rolled back",
    `Warning shop ${shownRoute} fails on v2`,
  ]);
  assert.deepEqual(
    await card("Alarms").locator("li").allTextContents(),
    uncovered.map(({ text }) => shown(text)),
  );
  await inspect("attention-hostile");
  await restore();
});

step("links to the report of an earlier release, which offers no action", async () => {
  const report = { kind: "KIND_REPORT", label: "Details", variant: "v2" };
  await intercept("GetStatus", (json) => Object.assign(json.rollout.summary, { actions: [report] }));
  const restore = await intercept("GetRollout", (json) => Object.assign(json.status, { summary: hostile }));
  await open("services/web");
  await link("Open the report of v2").click();
  await page.getByRole("heading", { name: "web v1 → v2" }).waitFor();
  await sees(markup, release());
  assert.equal(await button(markup).count(), 0);
  await restore();
});

step("shows the release's own tests and their message as text", async () => {
  const tests = {
    regression_count: 102,
    regressions: [`Cart > ${markup}`, "Cart > tax, shipping"],
    accepted: ["Cart > tax, shipping"],
    skipped_count: 1,
    skipped: ["Mail > send"],
    skip_reason: markup,
    failing_count: 1,
    failing: ["Auth > legacy"],
    unmatched_count: 1,
    unmatched: ["Cart > coupon"],
    ambiguous_count: 1,
    ambiguous: ["Cart > empty"],
    message: `${markup}\nsecond line`,
    message_test: "Cart > total",
  };
  const restore = await intercept("GetRollout", (json) => Object.assign(json.status, { tests }));
  await open("services/web");
  await open(`services/web/rollouts/${(await rollout()).id}`);
  await sees("First failure: Cart > total", card("Tests"));
  await sees("Not listed: 100.", card("Tests"));
  assert.equal(await card("Tests").locator("pre").textContent(), tests.message);
  assert.deepEqual(await card("Tests").locator("td").allTextContents(), [
    "Regressed",
    `Cart > ${markup}`,
    "Accepted",
    "Cart > tax, shipping",
    "Fails, and did not run on stable",
    "Cart > coupon",
    "Fails on both",
    "Auth > legacy",
    "Ambiguous name",
    "Cart > empty",
    "Skipped",
    "Mail > send",
  ]);
  assert.equal(await card("Tests").locator(".badge.bad").count(), 2);
  await sees(`First reason for skipping: ${markup}`, card("Tests"));
  await inspect("release-tests");
  await restore();
});
