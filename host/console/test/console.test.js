// Browser tests against a host with mTLS. Each continues from the state that the last one left.
// Run them with: go test ./cmd/internal/systest/cli -run TestConsole
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import axe from "axe-core";
import { unzipSync } from "fflate";
import {
  dona,
  enroll,
  launch,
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

const { DONA_HTTP_LISTEN, TEST_PLUGIN, TEST_PROXY } = process.env;
const origin = `https://${DONA_HTTP_LISTEN}`;
const hostArgs = "--config cluster/dona.yaml --pool-lists-dir lists";
const markup = "<img src=x onerror=alert(1)></textarea><em>text</em>";
const problems = [];
let page, host, stopTraffic;
let canaryStatus = 200;
let failed = false;

const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const card = (name) => page.getByRole("region", { name, exact: true });
const dialog = () => page.getByRole("dialog");
const sees = (text, within = page) => within.getByText(text).first().waitFor();
const seesState = (text) => sees(text, page.locator(".page-head .badge"));
const open = (path) => page.goto(`${origin}/ui/#/${path}`);
const flag = async () => (await status("web")).config.flags.find((f) => f.flag === "banner");
const setFlag = { rule: { service: "web", flag: "intruder" } };

async function confirm(verb) {
  await button(verb, dialog()).click();
  await dialog().waitFor({ state: "detached" });
}

async function control(verb, reason = "") {
  await button(verb).click();
  await page.getByLabel("Reason").fill(reason);
  await confirm(verb);
}

async function submitToken(token) {
  await page.getByLabel("API token").fill(token);
  await button("Sign in").click();
}

async function signIn(role, scope = "") {
  const created = JSON.parse(await dona(`token create ${role} --role ${role} ${scope} --json`));
  await submitToken(created.token);
  await button("Sign out").waitFor();
  return created;
}

/** Runs axe-core in both themes, the dark one on a phone, and checks that markup stayed text. */
async function inspect() {
  await page.waitForFunction(() => !document.querySelector(".skeleton"));
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe.source);
  for (const [colorScheme, width] of [
    ["dark", 380],
    ["light", 1280],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    await page.waitForFunction((name) => document.documentElement.style.colorScheme === name, colorScheme);
    // Polling can change the page during a scan. A real violation persists and fails the test.
    await until(async () => {
      const violations = await page.evaluate(
        async () => (await axe.run({ resultTypes: ["violations"], preload: false })).violations,
      );
      const serious = violations.filter((v) => v.impact === "serious" || v.impact === "critical");
      assert.deepEqual(
        serious.map((v) => `${v.id}: ${v.nodes[0].html} ${v.nodes[0].failureSummary}`),
        [],
      );
      assert.ok(
        await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
        `overflow at ${width}px`,
      );
      return true;
    });
  }
  assert.equal(await page.locator("em, img[src=x]").count(), 0);
}

function step(name, run) {
  test(name, async (t) => {
    if (failed) return t.skip("an earlier step failed");
    try {
      await run();
      assert.deepEqual(problems, []);
    } catch (error) {
      failed = true;
      t.diagnostic(await page.locator("body").innerText());
      throw error;
    }
  });
}

before(async () => {
  Object.assign(process.env, { DONA_IDENTITY: "cluster/admin/operator", DONA_PLUGIN_DIR: `${process.cwd()}/plugins` });
  await sh(`mkdir lists; dona-host init cluster; dona plugin install '${TEST_PLUGIN}'; dona plugin lock markup`);
  host = await startHost(hostArgs);
  page = await (await launch()).newPage({ ignoreHTTPSErrors: true, reducedMotion: "reduce" });
  page.setDefaultTimeout(timeout);
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && problems.push(message.text()));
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

step("approves a step", async () => {
  await enroll("web");
  await startVariant("web", "v1", (_, response) => response.end());
  await startVariant("web", "v2", (_, response) => response.writeHead(canaryStatus).end());
  start("proxy", `dona --identity id-web proxy --listen ${TEST_PROXY} --service web`);
  stopTraffic = startTraffic(TEST_PROXY);
  await dona(
    "rollout start web --canary v2 --stable v1 --steps 40:2s:approve,60:1h,100 --max-error 20 --min-requests 10 --max-crashes 5",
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

step("watches a rollback and opens its evidence", async () => {
  canaryStatus = 500;
  await seesState("Rolled back");
  await stopTraffic();
  await sees(
    /v2 was rolled back at the 60% step because it failed the error rate check \(\d+ of \d+/,
    page.getByRole("alert"),
  );
  await sees("at most 20", card("Checks").getByRole("row", { name: /Error rate.*Breach/ }));
  await sees("rollout.rollback", card("Events"));
  await button("View evidence").click();
  assert.match(await page.getByLabel("Evidence: checks").inputValue(), /BREACH/i);
  await page.reload();
  await page
    .getByRole("img", { name: /^Error rate since .* canary [1-9]/ })
    .locator("canvas")
    .waitFor();
  await inspect();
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
  await sees("version", dialog().getByRole("alert"));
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

step("promotes, rolls back, and opens a past rollout", async () => {
  const startRollout = () => dona("rollout start web --canary v2 --stable v1 --step 1h --retry --supersede");
  await startRollout();
  await open("services/web/rollouts");
  await button("Promote").click();
  await dona("rollout abort web");
  await startRollout();
  await button("Promote", dialog()).click();
  await sees("The rollout changed");
  await confirm("Cancel");
  await sees((await status("web")).rollout.id, page.locator(".page-head"));
  await control("Promote");
  await seesState("Promoted");
  await control("Roll back");
  await seesState("Rolled back");
  await startRollout();
  await open("services/web");
  await card("Rollouts").getByRole("link").last().click();
  await page.getByRole("img", { name: /^Error rate since .* canary [1-9]/ }).waitFor();
  assert.equal(await page.locator(".page-head button").count(), 0);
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
  await sees("plugin.reload");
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
  assert.equal(await card("Proxies").locator("tbody tr").count(), 5);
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
  await until(async () => (await page.locator(".timeline strong").allInnerTexts()).join() === "rollout.pause");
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
    ["services/web/rollouts", "Steps"],
    ["plugins", "Installed"],
  ]) {
    await open(path);
    await card(loaded).waitFor();
    assert.equal(
      await page
        .getByRole("switch")
        .or(button(/Approve|Pause|Promote|Abort|Roll back|Reload|Logs/))
        .count(),
      0,
    );
  }
  for (const [method, data] of [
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
  await sees(/admin\/operator.*disabled true/, page.locator(".timeline"));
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
