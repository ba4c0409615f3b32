// Browser tests against a host with mTLS. Each continues from the state that the last one left.
// Run them with: go test ./internal/testing/e2e/console -run TestConsole
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, before } from "node:test";
import { unzipSync } from "fflate";
import {
  button,
  card,
  confirm,
  control,
  dialog,
  field,
  inspect,
  link,
  markup,
  open,
  openBrowser,
  origin,
  page,
  photograph,
  sees,
  seesState,
  signIn,
  step,
  submitToken,
} from "./page.js";
import {
  dona,
  enroll,
  serve,
  sh,
  start,
  startHost,
  startTraffic,
  startVariant,
  status,
  stopAll,
  timeout,
  until,
} from "./rig.js";

const { DONA_HTTP_LISTEN, TEST_PLUGIN, TEST_PROXY, TEST_SCREENSHOTS } = process.env;
const hostArgs = "--config cluster/dona.yaml --pool-lists-dir lists";
let host, stopTraffic;
let canaryStatus = 200;

const flag = async () => (await status("web")).config.flags.find((f) => f.flag === "banner");
const setFlag = { rule: { service: "web", flag: "intruder" } };

const definition = () => card("Definition").locator("pre").textContent();
const stored = async (key) => (await status("web")).config.flags.find((f) => f.flag === key);

const report = async () => JSON.parse(await dona("rollout report web --json"));

async function applyFile(content) {
  writeFileSync("service.yaml", content);
  await dona("apply -f service.yaml");
}

async function addItem(noun, number, text) {
  await button(`Add ${noun.toLowerCase()}`).click();
  await field(`${noun} ${number}`).fill(text);
}

async function save(reason = "") {
  await button("Review changes").click();
  await field("Reason").fill(reason);
  await confirm("Save");
  await card("Definition").waitFor();
}

before(async () => {
  Object.assign(process.env, { DONA_IDENTITY: "cluster/admin/operator", DONA_PLUGIN_DIR: `${process.cwd()}/plugins` });
  await sh(`mkdir lists; dona-host init cluster; dona plugin install '${TEST_PLUGIN}'; dona plugin lock markup`);
  host = await startHost(hostArgs);
  await openBrowser();
});
after(stopAll);

step("signs in with a token", async () => {
  const response = await page.goto(origin);
  assert.match(
    response.headers()["content-security-policy"],
    /^default-src 'none'; script-src 'self';.*frame-ancestors 'none'/,
  );
  await submitToken("pässword");
  await sees("Paste one API token");
  await submitToken(`donaapi_${"0".repeat(16)}_wrong`);
  await sees(/revoked/);
  await inspect();
  await signIn("admin");
  await sees("No services yet");
  assert.deepEqual(await page.context().cookies(), []);
  await assert.rejects(
    page.evaluate(() => document.body.insertAdjacentHTML("beforeend", "<em></em>")),
    /TrustedHTML/,
  );
});

step("shows a slow start as starting, and then as ready", async () => {
  let healthStatus = 503;
  const address = await serve((_, response) => response.writeHead(healthStatus).end());
  await enroll("slow");
  const instance = start(
    "slow",
    `dona --identity id-slow register slow --variant v1 --region eu-west --address ${address} --health /up`,
  );
  await until(async () => (await status("slow")).starting_endpoints?.length);
  const previous = page.url();
  await open("services/slow");
  assert.equal(await card("Endpoints").locator(".badge").textContent(), "Starting");
  healthStatus = 200;
  await sees("Ready", card("Endpoints"));
  await instance.stop("SIGTERM");
  await page.goto(previous);
});

step("approves a step", async () => {
  await enroll("web");
  await startVariant("web", "v1", (_, response) => response.end());
  await startVariant("web", "v2", (_, response) => response.writeHead(canaryStatus).end());
  start("proxy", `dona --identity id-web proxy --listen ${TEST_PROXY} --service web`);
  stopTraffic = startTraffic(TEST_PROXY);
  await dona(
    "rollout start web --canary v2 --stable v1 --gate threshold --steps 40:2s:approve,60:1h,100 --max-error 20 --min-requests 10 --max-crashes 5",
  );
  await sees("Awaiting approval", card("Live rollouts"));
  await inspect();
  await card("Live rollouts").getByRole("link").click();
  await button("Approve").click();
  await confirm("Cancel");
  assert.equal((await status("web")).rollout.step_percent, 40);
  await control("Approve");
  await sees("v2 60%", card("Traffic split"));
  await control("Pause", markup);
  await seesState("Paused");
  await sees(markup, card("Events"));
  await control("Resume");
  await seesState("Progressing");
});

step("offers a link that previews the canary", async () => {
  const site = `http://${TEST_PROXY}/`;
  await button("Preview").click();
  await field("Address of the site").fill(site);
  const address = await link("Open the preview").getAttribute("href");
  await inspect("preview");
  await confirm("Close");

  const tab = await page.context().browser().newPage();
  tab.setDefaultTimeout(timeout);
  const variantAfter = async (act) => {
    const [response] = await Promise.all([tab.waitForResponse(site), act()]);
    await tab.waitForURL(site);
    return response.headerValue("Dona-Preview-Variant");
  };
  assert.equal(await variantAfter(() => tab.goto(address, { waitUntil: "commit" })), "v2");
  assert.equal(await tab.evaluate(() => document.referrer + document.cookie), `${site}_dona/preview`);
  await tab.goto(`${address}0`);
  await sees("the preview token is invalid", tab);
  assert.equal(await variantAfter(() => tab.getByRole("link", { name: "Leave the preview" }).click()), null);
  await tab.close();
});

step("watches a rollback and opens its evidence", async () => {
  canaryStatus = 500;
  await seesState("Rolled back");
  await stopTraffic();
  const { summary } = (await status("web")).rollout;
  await card("Release summary")
    .getByRole("heading", { name: `web: ${summary.headline}`, exact: true })
    .waitFor();
  // After a long step, the limit for the last seconds is exceeded first.
  await sees(
    /^\d+ of \d+ requests (failed: above 20 %|in the last \d+ s failed)/,
    card("Release summary").locator("dl"),
  );
  await sees("Failures only", card("Error rate"));
  await sees("at most 20", card("Checks").getByRole("row", { name: /Error rate.*Breach/ }));
  await sees("rollout.rollback", card("Events"));
  await button("View evidence").click();
  await dialog()
    .getByRole("row", { name: /Breach/ })
    .first()
    .waitFor();
  await page.reload();
  await page
    .getByRole("img", { name: /^Error rate since .* canary [1-9]/ })
    .locator("canvas")
    .waitFor();
  await inspect();
});

step("links a quarantined variant in the overview to its rollback", async () => {
  await open("");
  await inspect("overview-quarantine");
  await card("Services").getByRole("link", { name: "v2", exact: true }).click();
  await sees("v2 was rolled back", card("Release summary"));
});

step("shows the paths of a comparison as text", async () => {
  const json = await report();
  const route = `GET /${markup}`;
  const symptoms = [{ symptom: "not-found", requests: "15", clients: ["19"], visitors: "14" }];
  const canary = { requests: "20", clients: "20", sticky_clients: "20", visitors: "15", symptoms };
  json.comparison = { all: { canary }, routes: [{ route, canary }], accepted: [`empty:${route}`] };
  const reason = `${route} returned 404`;
  Object.assign(json.status, {
    state: "STATE_PROGRESSING",
    seconds_left: 90,
    difference: `not-found:${route}`,
    reason,
    warnings: [`browsers load ${markup} without --sticky`],
    summary: { level: "LEVEL_NOTICE", headline: reason, stage: "step 1 of 2" },
  });
  await page.route("**/GetRollout", (request) => request.fulfill({ json }));
  await sees("15 of 20 requests (75%) · 14 of 15 visitors", card("Comparison").getByRole("row", { name: route }));
  await sees(`Browsers load ${markup} without --sticky`, page.locator(".notice.warn"));
  await sees(reason, card("Release summary"));
  await sees("1m 30s left", card("Release summary"));
  await inspect("comparison");
  await page.unroute("**/GetRollout");
});

step("marks the cause of a rollback wherever the canary is worse", async () => {
  const json = await report();
  const cohort = (missing) => ({ requests: "40", symptoms: [{ symptom: "not-found", requests: missing }] });
  const traffic = (route, canary, stable) => ({ route, canary: cohort(canary), stable: cohort(stable) });
  json.comparison = {
    all: traffic(undefined, "30", "10"),
    routes: [traffic("GET /scanned", "10", "10")],
    rejected_routes: [traffic("GET /app.js", "20", "0")],
  };
  const finding = "GET /app.js returned 404 for 20 of 40 requests on v2, and 0 of 40 on v1";
  const command = "dona rollout accept web --variant v2";
  const reason = `${finding}; if that is intended, run: ${command}`;
  Object.assign(json.status, {
    difference: "not-found:GET /app.js",
    breached_check: "built-in comparison",
    reason,
    analysis: [{ name: "built-in comparison", verdict: "VERDICT_BREACH", detail: reason }],
  });
  await page.route("**/GetRollout", (request) => request.fulfill({ json }));
  await sees("GET /app.js", card("Comparison"));
  const rows = card("Comparison").locator("tbody tr");
  const names = (found) => found.locator("td:first-child").allTextContents();
  assert.deepEqual(await names(rows), ["All routes", "GET /app.js", "GET /scanned"]);
  const marked = () => names(rows.filter({ has: page.locator(".badge.bad") }));
  assert.deepEqual(await marked(), ["All routes", "GET /app.js"]);
  await inspect("rollback-cause");
  Object.assign(json.status, { difference: undefined, summary: { level: "LEVEL_FAILED", headline: "no difference" } });
  await sees("no difference", card("Release summary"));
  assert.deepEqual(await marked(), ["All routes", "GET /app.js"]);
  await page.unroute("**/GetRollout");
});

step("shows a failed rehearsal and second opinions as text", async () => {
  const json = await report();
  const route = `GET /${markup}`;
  json.comparison = {
    second_opinions: [
      { route, differed: "5", agreed: "1" },
      { route: "GET /working", normal: "9" },
    ],
  };
  const finding = `${route} on v2 returns 404; it works on v1`;
  const command = "dona rollout accept web --variant v2";
  const detail = `${finding}; if that is intended, run: ${command}`;
  Object.assign(json.status, {
    difference: `not-found:${route}`,
    reason: `built-in rehearsal: ${detail}`,
    breached_check: "built-in rehearsal",
    analysis: [{ name: "built-in rehearsal", verdict: "VERDICT_BREACH", detail }],
  });
  await page.route("**/GetRollout", (request) => request.fulfill({ json }));
  await sees(finding, card("Checks"));
  assert.deepEqual(await card("Second opinions").locator("tbody td").allTextContents(), [route, "0", "5", "1"]);
  await inspect("rehearsal");
  await page.unroute("**/GetRollout");
});

step("shows a rollback after the promotion without checks or cards that do not apply", async () => {
  const json = await report();
  const finding = "POST /cart failed (500) for 5 of 5 requests on v2, and 0 of 4 on v1";
  Object.assign(json, { comparison: {}, points: [] });
  Object.assign(json.status, {
    reason: `after the promotion, ${finding}`,
    cause: "CAUSE_BREACH_AFTER_PROMOTION",
    breached_check: undefined,
    analysis: [
      { name: "built-in rehearsal", verdict: "VERDICT_PASS", bound: "no worse than stable" },
      { name: "built-in gate", verdict: "VERDICT_PASS", bound: "no absolute limit", cause: "CAUSE_NO_LIMIT" },
    ],
  });
  await page.route("**/GetRollout", (request) => request.fulfill({ json }));
  await sees("before the promotion", card("Checks"));
  assert.deepEqual(await card("Checks").locator("tbody strong").allTextContents(), ["Rehearsal"]);
  assert.equal(await card("Comparison").or(card("Error rate")).count(), 0);
  await page.unroute("**/GetRollout");
});

step("is not misled by a check or an operator that uses the host's phrases", async () => {
  const json = await report();
  const command = "dona rollout accept web --variant v2";
  Object.assign(json.status, {
    reason: `after the promotion, orders: too few; if that is intended, run: ${command}`,
    cause: "CAUSE_OPERATOR",
    breached_check: undefined,
    step_started_unix: undefined,
    analysis: [
      { name: "exporter", verdict: "VERDICT_MISSING", detail: "not measured yet today", cause: "CAUSE_OTHER" },
      { name: "queue", verdict: "VERDICT_PASS", bound: "no absolute limit", cause: "CAUSE_OTHER" },
      { name: "later", verdict: "VERDICT_MISSING", detail: "in other words", cause: "CAUSE_NOT_MEASURED" },
    ],
  });
  await page.route("**/GetRollout", (request) => request.fulfill({ json }));
  await sees("not measured yet today", card("Checks"));
  assert.deepEqual(await card("Checks").locator("tbody strong").allTextContents(), ["exporter", "queue"]);
  await page.unroute("**/GetRollout");
});

step("flips a flag without losing its rules or a concurrent edit", async () => {
  await dona(
    `flag set web banner --type string --define 'html=${markup}' --default plain --match 'country in CH and plan = pro -> html'`,
  );
  const original = await flag();
  await open("services/web");
  await page.getByLabel("Attributes").fill("country");
  await button("Explain").click();
  await sees("line 1 must have the form name=value");
  await page.getByLabel("Attributes").fill("country=CH\n\n plan = pro ");
  await button("Explain").click();
  await sees("Routed to v1");
  await sees(markup, card("Explain a request"));
  await inspect();
  await page.getByRole("switch", { name: "banner", checked: true }).click();
  await confirm("Disable");
  assert.deepEqual({ ...(await flag()), version: 0 }, { ...original, disabled: true, version: 0 });
  await page.getByRole("switch", { name: "banner", checked: false }).click();
  await dona("flag set web banner --default other");
  await button("Enable").click();
  await sees('"banner" was changed since you read it', dialog().getByRole("alert"));
  await inspect();
  await confirm("Cancel");
  assert.equal((await flag()).default_variant, "other");

  await dona("flag set web banner --disabled=false");
  await page.getByRole("switch", { name: "banner", checked: true }).click();
  await page.route("**/SetFlag", async (route) => {
    if ((await flag()).default_variant !== "raced") await dona("flag set web banner --default raced");
    await route.continue();
  });
  await confirm("Disable");
  await page.unrouteAll();
  const { disabled, default_variant } = await flag();
  assert.deepEqual([disabled, default_variant], [true, "raced"]);
});

step("creates a segment and a flag, and shows their exact definitions", async () => {
  await link("New segment").click();
  await field("Name").fill("staff");
  await field("Owner").fill(markup);
  await addItem("Rule", 1, "email ends_with @example.com");
  await inspect("segment-editor");
  await save();
  assert.match(await definition(), /email ends_with @example\.com/);
  await sees(markup, card("Details"));
  await inspect("segment");

  await open("services/web/new/flag");
  await field("Name").fill("banner");
  await page.getByRole("combobox").selectOption("string");
  await field("Default value").fill("plain");
  await button("Review changes").click();
  await sees("banner already exists");
  await field("Name").fill("theme");
  await field("Owner").fill("web team");
  await field("Description").fill(markup);
  await page.getByLabel("Server only").check();
  await addItem("Rule", 1, "100% -> split a=1,b=1 by tenant");
  await addItem("Rule", 2, "city sounds_like Paris -> a");
  await button("Review changes").click();
  await sees("sounds_like", page.getByRole("alert"));
  await field("Rule 2").fill(`segment(staff) and city in "Washington, DC",Paris -> "${markup}"`);
  await button("Move up rule 2").click();
  await field("Percentage of users").fill("12.5");
  await field("Value for that percentage").fill("dark");
  await button("Review changes").click();
  await sees("Moves 12.5% of the users that match no rule", dialog());
  await inspect("review");
  await confirm("Cancel");
  assert.equal(await stored("theme"), undefined);
  await inspect("editor");
  await save(markup);
  assert.match(await definition(), /city in "Washington, DC",Paris.*<em>.*\n.*split a=1,b=1 by tenant/);
  await sees(markup, page.locator(".page-head"));
  await sees("Server only");
  await sees("web team", card("Details"));
  await sees(markup, card("History").locator("p"));
  await sees("apitoken:admin", card("History"));
});

step("merges an edit with a concurrent change only on request", async () => {
  await link("Edit").click();
  await field("Percentage of users").fill("50");
  await field("Owner").fill("");
  await button("Review changes").click();
  await sees("Moves 37.5%", dialog());
  await dona("flag set web theme --default theirs --disabled");
  const theirs = await stored("theme");
  await button("Save").click();
  await sees("was changed while you were editing", dialog());
  await sees("Choose Cancel to see that change", dialog());
  await confirm("Cancel");
  assert.deepEqual(await stored("theme"), theirs);
  assert.equal(await field("Percentage of users").inputValue(), "50");
  await inspect("conflict");
  await button("Continue with my edits").click();
  await sees("stays disabled");

  // A change to another flag between the last check and Apply is not a conflict.
  await page.route("**/Apply", (route) => dona("flag set web plain --type bool").then(() => route.continue()), {
    times: 1,
  });
  await save("half");
  const { rollout_percent, default_variant, disabled } = await stored("theme");
  assert.deepEqual([rollout_percent, default_variant, disabled], [50, "theirs", true]);
  assert.doesNotMatch(await definition(), /owner/);

  // The same race on this flag is one.
  await link("Edit").click();
  await field("Percentage of users").fill("60");
  await page.route("**/Apply", (route) => dona("flag set web theme --percent 7").then(() => route.continue()), {
    times: 1,
  });
  await button("Review changes").click();
  await button("Save").click();
  await sees("was changed while you were editing", dialog());
  assert.equal((await stored("theme")).rollout_percent, 7);
});

step("reverts a change and a deletion", async () => {
  await open("services/web/flags/theme");
  await button("Revert").click();
  await dona("flag set web theme --percent 8");
  await page.setViewportSize({ width: 380, height: 800 });
  await button("Revert", dialog()).click();
  const alert = await dialog().getByRole("alert").boundingBox();
  assert.ok(alert.y + alert.height <= (await dialog().locator("footer").boundingBox()).y, "the error is out of view");
  await page.setViewportSize({ width: 1280, height: 800 });
  await confirm("Cancel");
  await sees("percent: 8%", card("Definition"));
  await sees("percent: 8%", card("History"));
  await control("Revert", "too many");
  await sees("percent: 7%", card("Definition"));
  await sees("too many", card("History"));
  await inspect("flag");
  await button("Revert to #1").click();
  await page.getByLabel("Enable the flag").check();
  await inspect("revert");
  await confirm("Revert");
  const first = await stored("theme");
  assert.deepEqual([first.rollout_percent, first.default_variant, !!first.disabled], [12, "plain", false]);
  await sees("percent: 12.5%", card("Definition"));
  await button("Delete").click();
  await field("Reason").fill("unused");
  await inspect("delete");
  await confirm("Delete");
  await sees("theme does not exist");
  await sees("unused", card("History"));
  await control("Revert");
  await sees("percent: 12.5%", card("Definition"));
  assert.deepEqual({ ...(await stored("theme")), version: 0 }, { ...first, version: 0 });
});

step("shows what the switch serves, and keeps values that it does not edit", async () => {
  await open("services/web");
  await page.getByRole("switch", { name: "plain" }).click();
  await field("Reason").fill("incident 7");
  assert.deepEqual(await dialog().getByRole("definition").allInnerTexts(), ["Always false", "Always false"]);
  await inspect("switch");
  await confirm("Disable");
  await inspect("service");
  await link("plain").click();
  await sees("incident 7", card("History"));

  const json = '{"id":12345678901234567890,"list":[1.10,{"a":"},:\\""}]}';
  await dona(`flag set web limits --type json --define 'big=${json}' --define 'none={}' --default big`);
  await dona("flag set web huge --type number --default 12345678901234567890");
  await dona(`flag set web blank --type string --default '' --percent 5 --value $'a\\n\\xe2\\x80\\xa8b'`);
  for (const key of ["limits", "huge", "blank", "theme", "plain", "segment:staff"]) {
    await open(`services/web/flags/${key}/edit`);
    await page.getByRole("heading", { name: `Edit ${key.replace("segment:", "")}` }).waitFor();
    await button("Review changes").click();
    await sees("There are no changes to save");
  }

  await open("services/web/flags/limits/edit");
  await field("Name 2").fill("empty");
  await addItem("Rule", 1, 'id in 12345678901234567891 -> {"id":98765432109876543210}');
  await button("Review changes").click();
  await sees("is not among the flag's values");
  await page.getByLabel("Also allow values").check();
  await inspect("values");
  await save();
  const values = (await stored("limits")).values.map((v) => v.json);
  assert.deepEqual(values.sort(), [json, '{"id":98765432109876543210}', "{}"]);
  assert.match(await definition(), /id in 12345678901234567891 /);
});

step("creates an on/off switch that a stock OFREP client follows", async () => {
  const { token } = JSON.parse(await dona("token create stock --role evaluator --service web --json"));
  async function clientGets(value) {
    writeFileSync(
      "cases.json",
      JSON.stringify([{ Flag: "search", Fallback: !value, Context: { targetingKey: "u1" } }]),
    );
    const client = `node "$TEST_OFREP/evaluate.js" node ${origin}/services/web ${token} 1`;
    await until(
      async () => JSON.parse(await sh(`NODE_EXTRA_CA_CERTS=$DONA_IDENTITY/bundle.pem ${client}`))[0].value === value,
    );
  }
  await open("services/web/new/flag");
  await field("Name").fill("search");
  if (TEST_SCREENSHOTS) await photograph("new-flag");
  await button("Review changes").click();
  await dialog().waitFor();
  assert.deepEqual(await dialog().locator(".notice.warn").allInnerTexts(), []);
  await confirm("Save");
  await sees("When enabled", card("Details"));
  assert.match(await card("Details").innerText(), /When enabled\s+Always true\s+When disabled\s+Always false/);
  await clientGets(false);
  for (const [verb, value] of [
    ["Enable", true],
    ["Disable", false],
  ]) {
    await page.getByRole("switch", { checked: !value }).click();
    await confirm(verb);
    await clientGets(value);
  }
  if (TEST_SCREENSHOTS) await photograph("new-switch");
  await link("Edit").click();
  await addItem("Rule", 1, "plan = pro -> true");
  await sees("The 100% below covers all other users");
});

step("shows errors beside their fields, joins pasted IDs and warns about rules", async () => {
  const errorOf = (name) =>
    field(name).evaluate((input) => document.getElementById(input.getAttribute("aria-describedby"))?.textContent ?? "");
  await open("services/web/new/flag");
  await field("Name").fill("two words");
  await page.getByRole("combobox").selectOption("number");
  await button("Review changes").click();
  await page.getByRole("alert").first().waitFor();
  assert.match(await errorOf("Name"), /two words/);
  assert.equal(await errorOf("Default value"), "Enter a default value");
  await page.getByRole("combobox").selectOption("bool");
  await field("Name").fill("offer.v2");
  await addItem("Rule", 1, "");
  await addItem("Rule", 2, "plan <em>is pro -> true");
  assert.equal(await field("Percentage of users").inputValue(), "", "a rule must not leave the flag on for everyone");
  await field("Percentage of users").fill("200");
  await button("Review changes").click();
  await sees("Unknown operator", card("Rules"));
  assert.match(await errorOf("Rule 2"), /^Unknown operator "<em>is".*starts_with/);
  assert.match(await errorOf("Percentage of users"), /100/);
  assert.equal(await errorOf("Rule 1"), "");
  await field("Rule 2").and(page.locator(":focus")).waitFor();
  await page.getByText("Operators and examples").click();
  await inspect("field-errors");
  const examples = await card("Rules").locator("details code").allInnerTexts();
  assert.ok(examples.length > 10);
  const flags = examples.map((text, i) => [
    `f${i}`,
    { type: "bool", match: [text.includes("->") ? text : `${text} -> true`] },
  ]);
  writeFileSync(
    "help.yaml",
    JSON.stringify({
      service: "help",
      segments: { staff: {} },
      flags: { "new-ui": { type: "bool" }, ...Object.fromEntries(flags) },
    }),
  );
  assert.doesNotMatch(await sh("dona validate -f help.yaml 2>&1"), /warning/);

  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  for (const [typed, pasted, want] of [
    ["", "a = b\nand c = d", "a = b\nand c = d"],
    ["id in ", "1,kim\n2,lee", "id in "],
    ["a = b -> ", "[\n1\n]", "a = b -> [\n1\n]"],
    ["@unit in ", 'u1\r\n\r\n"u,2"\r\nKim Lee\r\n', '@unit in u1,"u,2","Kim Lee"'],
  ]) {
    await field("Rule 2").fill(typed);
    await page.evaluate((text) => navigator.clipboard.writeText(text), pasted);
    await field("Rule 2").press("Control+V");
    await until(async () => (await field("Rule 2").isEditable()) && (await field("Rule 2").inputValue()) === want);
  }
  assert.equal(await errorOf("Rule 2"), "");
  await page.keyboard.insertText(" and total > 1,500 -> false");
  await field("Rule 1").fill("100% -> true");
  await field("Percentage of users").fill("");
  await button("Review changes").click();
  await sees("Rule 2 is unreachable");
  await field("Rule 1").fill("plan = pro -> true");
  await button("Review changes").click();
  await sees("1500 or 1.500");
  if (TEST_SCREENSHOTS) await photograph("warnings");
  await field("Rule 2").fill('@unit in u1,"u,2","Kim Lee" and total > 1500 -> false');
  await button("Review changes").click();
  await confirm("Save");
  assert.match(await definition(), /@unit in u1,"u,2","Kim Lee" and/);
});

step("creates a routing flag", async () => {
  await open("services/web/new/flag");
  await field("Name").fill("route");
  await field("Default value").fill("true");
  await page.getByRole("combobox").selectOption("routing");
  await field("Percentage of users").fill("1");
  await field("Variant for that percentage").fill("v1");
  await save();
  await sees("variant v1 for 1% of users; otherwise normal routing", card("Details"));
  await control("Delete");
});

step("shows unusable attributes, type errors and the last use", async () => {
  await dona("flag set app adult --type bool --match 'not user.age < 18 -> true'");
  await open("services/app");
  await page.getByLabel("Attributes").fill('{"user": {"age": 30}}');
  await button("Explain").click();
  await sees(/^true /, card("Explain a request"));
  await page.getByLabel("Attributes").fill('user={"age": "unknown"}');
  await button("Explain").click();
  await sees("An attribute has the wrong type");
  await sees(/^false .*user\.age is not/s, card("Explain a request"));
  await inspect("explain");
  await link("adult").click();
  await sees("None reported", card("Details"));
  const { token } = JSON.parse(await dona("token create browser --role evaluator --service app --json"));
  await page.request.post(`${origin}/services/app/ofrep/v1/evaluate/flags/adult`, {
    data: { context: { targetingKey: "u1", user: { age: "unknown" } } },
    headers: { Authorization: `Bearer ${token}` },
  });
  await sees("1 type error, the last one");
  await sees(/^Last use.* ago$/, card("Details"));
  await inspect("type-errors");
  await dona("flag delete app adult");
});

step("keeps long ID lists intact, and explains list attributes on a flag-only service", async () => {
  const setIDs = (length) => {
    writeFileSync("ids.txt", Array.from({ length }, (_, i) => `user-${i}`).join("\n"));
    return dona(
      "flag set app beta --type bool --match '@unit in_file ids.txt -> true' --match 'groups in beta -> true'",
    );
  };
  const rules = async () => JSON.parse(await dona("export app --json")).content.match(/^ +- .*/gm);
  await setIDs(5000);
  const editable = await rules();
  await open("services/app/flags/beta/edit");
  await field("Owner").fill("growth");
  await save();
  assert.deepEqual(await rules(), editable);

  await setIDs(100_000);
  const abridged = await rules();
  assert.equal(abridged[0].split(",").length, 100_000);
  await open("services/app");
  await page.getByLabel("Attributes").fill('groups=["x", "beta"]');
  await button("Explain").click();
  await sees(/^true /, card("Explain a request"));
  assert.equal(await card("Explain a request").locator(".notice").count(), 0);
  await button("Start rollout").click();
  await sees("There is no variant to roll out");
  assert.ok(await button("Start").isDisabled());
  await confirm("Cancel");
  await link("beta").click();
  await sees("100000 values", card("Definition"));
  await page.getByRole("switch").click();
  await confirm("Disable");
  await sees("disabled: true", card("History"));
  await button("Revert").click();
  await page.getByLabel("Enable the flag").check();
  await confirm("Revert");
  await page.getByRole("switch", { checked: true }).waitFor();
  assert.deepEqual(await rules(), abridged);
  await link("Edit").click();
  await sees("too large for the editor");
  await inspect("large");
  await dona("flag delete app beta");
});

step("starts a rollout from the template", async () => {
  await dona("rollout lift web v2");
  await open("services/web");
  await page.getByText("Quarantined").first().waitFor({ state: "detached" });
  await button("Start rollout").click();
  await sees("This service has none");
  await sees("the steps 5%, 25%, 50%, 100%", dialog());
  await applyFile("{service: web, rollout: {steps: [7, {percent: 30, approve: true}, 100], step: 1h}}");
  await button("Start").click();
  await sees("The service changed");
  await confirm("Cancel");
  await button("Start rollout").click();
  await sees("Starts a rollout; step 1 of 3 moves 7% of users to v2");
  await sees("percent: 30%", dialog());
  await inspect("rollout");
  await field("Reason").fill(`ticket 12 ${markup}`);
  await confirm("Start");
  await sees("v2 7%", card("Traffic split"));
  await sees(`ticket 12 ${markup}`);
  const burst = [30, 0, 0].map((requests, i) => ({ unix_ms: 1000 * (i + 1), stable: { requests, window_seconds: 1 } }));
  await page.route("**/GetRollout", async (route) =>
    route.fulfill({ json: { ...(await (await route.fetch()).json()), points: burst } }),
  );
  await page.mouse.move(0, 0);
  await sees(/^v1 10(\.0+)?$/, card("Requests per second"));
  if (TEST_SCREENSHOTS) await photograph("rollout-reason");
  await page.unrouteAll({ behavior: "wait" });
  await open("services/web");
  await button("Start rollout").click();
  await sees("Wait for it or abort it first");
  await confirm("Cancel");
  await dona("rollout abort web");
});

step("shares the sign-in between tabs until sign-out or 12 idle hours", async () => {
  const tab = await page.context().newPage();
  await tab.goto(`${origin}/ui/#key=stale`);
  await sees("Sign in to Dodona", tab);
  await tab.goto(`${origin}/ui/#/services/web/flags/segment%3Astaff`);
  await tab.reload();
  await sees("email ends_with", tab);
  await button("Sign out", tab).click();
  await sees("Sign in to Dodona");
  assert.equal(await page.evaluate(() => localStorage.length + sessionStorage.length), 0);
  const { token } = await signIn("admin", "", "second");
  await sees("email ends_with", tab);
  await tab.close();
  await page.evaluate((secret) => localStorage.setItem("session", `${Date.now() - 13 * 3_600_000} ${secret}`), token);
  await page.reload();
  await sees("Sign in to Dodona");
  assert.equal(await page.evaluate(() => localStorage.length), 0);
  await submitToken(token);
  await button("Sign out").waitFor();
});

step("promotes, rolls back, and opens a past rollout", async () => {
  const startRollout = () => dona("rollout start web --canary v2 --stable v1 --step 1h --retry --supersede");
  await startRollout();
  await open("services/web/rollouts");
  await button("Promote").click();
  await dona("rollout abort web");
  await startRollout();
  await sees("The release changed", dialog());
  assert.ok(await button("Promote", dialog()).isDisabled());
  await confirm("Cancel");
  await sees((await status("web")).rollout.id, page.locator(".page-head"));
  await control("Promote");
  await seesState("Promoted");
  await control("Go back to v1");
  await seesState("Rolled back");
  await startRollout();
  await open("services/web");
  await card("Rollouts").getByRole("link").last().click();
  await page.getByRole("img", { name: /^Error rate since .* canary [1-9]/ }).waitFor();
  assert.equal(await button("Abort").count(), 0);
  await page.getByRole("link", { name: "Open rollout" }).click();
  await control("Abort");
  await seesState("Aborted");
  await startRollout();
});

step("shows a plugin's error and logs as text, and reloads it", async () => {
  await until(() => dona("policy set web --probe markup"));
  await open("plugins");
  await sees(markup, card("Installed"));
  await inspect();
  await button("Logs", card("Installed")).click();
  await until(async () => (await dialog().getByRole("textbox").inputValue()).includes(markup));
  await confirm("Close");
  await button("Reload", card("Installed")).click();
  await confirm("Reload");
  await open("audit?kinds=plugin.");
  await sees("Plugin reloaded");
});

step("pages and filters proxies, and shows source errors", async () => {
  await open("egress");
  await sees("No proxy pool yet");
  // Checks are off and there is no gateway, so nothing connects to these addresses.
  writeFileSync(
    "lists/acme",
    [...Array.from({ length: 30 }, (_, i) => `127.0.0.1:${9000 + i}`), "127.0.0.1:99999"].join("\n"),
    { mode: 0o600 },
  );
  const upstream = (name) => ({
    name,
    protocol: "http",
    source: { type: "file", path: name },
    allowAddresses: ["loopback"],
    check: { basic: false },
  });
  writeFileSync(
    "pool.yaml",
    JSON.stringify({ cluster: { id: "default" }, upstreams: ["acme", "missing"].map(upstream) }),
  );
  await dona("pool config publish pool.yaml");
  await sees("Source error");
  await sees("1–25 of 30");
  await button("Next").click();
  await sees("26–30 of 30");
  await until(async () => (await card("Proxies").locator("tbody tr").count()) === 5);
  await page.getByLabel("Filter proxies").fill(":9017");
  await until(async () => (await card("Proxies").locator("tbody strong").allInnerTexts()).join() === "127.0.0.1:9017");
  await inspect();
  await button("1 line").click();
  assert.match(await dialog().getByRole("textbox").inputValue(), /^line 31/);
});

step("filters the audit log and downloads an attestation that verifies", async () => {
  await open("audit?service=web");
  await page.getByLabel("Event type").selectOption("Rollouts");
  await page.getByLabel("Search events").fill("onerror");
  await until(async () => (await page.locator(".timeline strong").allInnerTexts()).join() === "Rollout paused");
  await inspect();
  // Small reports make the download span several of them.
  await page.route("**/GetAttestation", (route) =>
    route.continue({ postData: { ...route.request().postDataJSON(), max_entries: 10 } }),
  );
  await button("Download attestation").click();
  const [download] = await Promise.all([page.waitForEvent("download"), confirm("Download")]);
  await page.unrouteAll();
  const files = unzipSync(readFileSync(await download.path()));
  assert.ok(files["report-2.json"]);
  mkdirSync("report");
  for (const [name, data] of Object.entries(files)) writeFileSync(`report/${name}`, data);
  await dona("attest verify report --key cluster/data/attestation.pem --memory checkpoints");
  await page.getByLabel("To", { exact: true }).fill("2020-01-01T00:00");
  await sees("No matching events");
});

step("keeps its data during a host restart and reconnects", async () => {
  await open(`services/${markup}`);
  await sees("Invalid request");
  await open("services/web");
  await sees("banner", card("Flags"));
  await host.stop("SIGTERM");
  await sees("Reconnecting");
  await sees("banner", card("Flags"));
  host = await startHost(hostArgs);
  await until(() => dona("flag set web after-restart --percent 1 --variant v1"));
  await sees("after-restart", card("Flags"));
  await page.getByText("Reconnecting").waitFor({ state: "detached" });
});

step("does not report a degraded cluster as healthy", async () => {
  let json = { store: "redis", store_state: "away" };
  await page.route("**/GetHost", (route) => route.fulfill({ json }));
  await open("");
  await sees("Unknown", card("Hosts"));
  await sees("Unknown", page.locator(".stat", { hasText: "Alarms" }));
  json = { store: "redis", store_state: "ready", other_hosts: ["b at 127.0.0.1:1, version 1, no heartbeat for 20s"] };
  await page.reload();
  await sees("1 of 2", page.locator(".stats"));
  await page.route("**/GetHost", (route) => route.abort());
  await sees("Unknown", card("Hosts"));
  await page.unrouteAll({ behavior: "wait" });
});

step("lets a viewer change nothing", async () => {
  await button("Sign out").click();
  const { token, info } = await signIn("viewer");
  await until(() => dona("rollout start web --canary v3 --stable v1 --supersede"));
  for (const [path, loaded] of [
    ["services/web", "Flags"],
    ["services/web/flags/theme", "Definition"],
    ["services/web/rollouts", "Steps"],
    ["plugins", "Installed"],
  ]) {
    await open(path);
    await card(loaded).waitFor();
    await page.waitForFunction(() => !document.querySelector(".skeleton"));
    assert.equal(
      await page
        .getByRole("switch")
        .or(button(/Approve|Pause|Promote|Abort|Roll back|Reload|Logs|Start|Revert|Delete/))
        .or(link(/^(New |Edit)/))
        .count(),
      0,
    );
  }
  await open("services/web/flags/theme/edit");
  await sees("Editing requires the admin or deployer role");
  for (const [method, data] of [
    ["Declarative/Apply", { files: [{ name: "f", content: "{service: web, flags: {intruder: {type: bool}}}" }] }],
    ["Declarative/Apply", { files: [{ name: "f", content: "{service: web, variant: v2}" }] }],
    ["Flags/RevertFlag", { service: "web", flag: "theme" }],
    ["ControlPlane/SetFlag", setFlag],
    ["ControlPlane/ControlRollout", { service: "web", action: "ACTION_ROLLBACK" }],
    ["HostAdmin/ReloadPlugin", { kind: "probe", name: "markup" }],
  ]) {
    const response = await page.request.post(`${origin}/dona.v1.${method}`, {
      data,
      headers: { Authorization: `Bearer ${token}` },
    });
    assert.equal((await response.json()).code, "permission_denied");
  }
  assert.equal(await stored("intruder"), undefined);
  await dona(`token revoke ${info.id}`);
  await sees("Sign in to Dodona");
});

step("shows a deployer only its services", async () => {
  await dona("flag set shop on --percent 1 --variant v1");
  await open("");
  await signIn("deployer", "--service shop");
  await sees("shop", card("Services"));
  assert.deepEqual(await page.locator("main a").allInnerTexts(), ["shop"]);
  await open("services/web");
  await sees("Access denied");
});

step("acts as the operator through dona ui, and only with its link", async () => {
  const ui = start("ui", "dona ui --timeout 60s");
  const [link, local, key] = await ui.prints(/(http:\S+)\/ui\/#key=(\w+)/);
  await page.goto(link);
  await card("Services").getByRole("link", { name: "shop" }).waitFor();
  assert.ok(!page.url().includes(key));
  await page.goto(`${local}/ui/#/services/shop`);
  await page.getByRole("switch").click();
  await confirm("Disable");
  await page.getByRole("link", { name: "Audit log" }).click();
  await sees(/admin\/operator.*now disabled/, page.locator(".timeline"));
  await page.goto(`${local}/ui/#/services/shop/flags/on/edit`);
  await field("Percentage of users").fill("2");
  await save();
  const tab = await page.context().newPage();
  await tab.goto(`${local}/ui/#/services/shop/flags/on`);
  await sees("percent: 2%", tab);
  await tab.close();
  const Authorization = `Bearer ${key}`;
  const post = (method, headers, data = setFlag) => page.request.post(`${local}/dona.v1.${method}`, { data, headers });
  await dona("plugin reload probe/markup");
  await until(
    async () =>
      (
        await (
          await post("HostAdmin/TailPluginLogs", { Authorization }, { kind: "probe", name: "markup", last: 1 })
        ).json()
      ).result.text,
  );
  assert.equal((await post("ControlPlane/SetFlag", {})).status(), 401);
  assert.equal((await post("ControlPlane/SetFlag", { Authorization, Origin: "http://other.example" })).status(), 403);
  assert.equal((await post("ControlPlane/SetFlag", { Authorization }, { typo: 1 })).status(), 400);
  assert.equal((await post("Access/CreateApiToken", { Authorization })).status(), 404);
  assert.deepEqual(await ui.stop("SIGINT"), [0, null]);
});

step("is open under --dev, but not to other sites", async () => {
  await host.stop("SIGTERM");
  delete process.env.DONA_IDENTITY;
  host = await startHost("--dev");
  const url = `http://${DONA_HTTP_LISTEN}/dona.v1.ControlPlane/SetFlag`;
  await page.goto(`http://${await serve((_, response) => response.end("another site"))}/`);
  await page.evaluate(
    ([target, body]) =>
      Promise.allSettled(
        ["cors", "no-cors"].map((mode) =>
          fetch(target, { method: "POST", mode, headers: { "Content-Type": "application/json" }, body }),
        ),
      ),
    [url, JSON.stringify(setFlag)],
  );
  await page.goto(`http://${DONA_HTTP_LISTEN}/ui`);
  await sees("No services yet");
  assert.equal((await page.request.post(url, { data: setFlag })).status(), 200);
  await sees("web", card("Services"));
});
