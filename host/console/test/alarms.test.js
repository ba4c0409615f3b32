// Browser tests of the buttons that clear alarms, with two hosts on Redis.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleAlarms
import assert from "node:assert/strict";
import { appendFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { after, before } from "node:test";
import { button, card, confirm, dialog, inspect, open, openBrowser, origin, page, sees, signIn, step } from "./page.js";
import { proxiesInUse, proxiesShownAs, row, startMember, startProxy, stat, stopProxies, upstream } from "./pool.js";
import { dona, enroll, sh, start, startHost, startVariant, stopAll, until } from "./rig.js";

const { TEST_PROXY, TEST_REDIS, TEST_PLUGIN, TEST_OTHER_GRPC, TEST_OTHER_HTTP, TEST_OTHER_BOOTSTRAP } = process.env;
const onOther = `--host ${TEST_OTHER_GRPC}`;
let host;
let gateway;

const alarm = (text) => card("Alarms").getByRole("listitem").filter({ hasText: text });
const alarmsOf = async (flags = "") => JSON.parse(await dona(`store info --json ${flags}`)).alarms?.join("\n") ?? "";
const plugin = async () => JSON.parse(await dona("plugin list --json")).plugins.find(({ name }) => name === "fragile");

let signIns = 0;
async function becomeA(role, scope = "") {
  await button("Sign out").click();
  await signIn(role, scope, `${role}-${++signIns}`);
}

async function auditTitles(kinds) {
  await open(`audit?service=@host&kinds=${kinds}`);
  await page.locator(".timeline strong").first().waitFor();
  return page.locator(".timeline strong").allInnerTexts();
}

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  const store = `--store redis://${TEST_REDIS} --redis-password-file "$DONA_REDIS_PASSWORD_FILE"`;
  await sh(`dona-host init cluster ${store}`);
  await sh(
    `export DONA_PLUGIN_DIR="$PWD/cluster/plugins"; dona plugin install '${TEST_PLUGIN}'; dona plugin lock fragile`,
  );
  appendFileSync("cluster/dona.yaml", `plugins: {probe: {fragile: {env: {BROKEN: "${process.cwd()}/broken"}}}}\n`);
  host = await startHost("--config cluster/dona.yaml --plugins-backoff-max 250ms");
  await sh(
    `mkdir -m 700 keys; cp -a cluster/data/ca cluster/data/attestation.key keys; dona-host init b --join keys ${store}`,
  );
  await sh("cp -a cluster/plugins/. b/plugins");
  start(
    "other",
    `dona-host --config b/dona.yaml --grpc-listen ${TEST_OTHER_GRPC} --http-listen ${TEST_OTHER_HTTP} --bootstrap-listen ${TEST_OTHER_BOOTSTRAP}`,
  );
  await until(() => dona(`services ${onOther}`));
  await enroll("web");
  await openBrowser();
  await page.goto(origin);
  await signIn("viewer");
});
after(async () => {
  await stopAll();
  stopProxies();
});

step("does not count the proxies of a killed gateway as available", async () => {
  const proxies = await Promise.all([0, 1, 2, 3].map(() => startProxy()));
  const routings = [{ name: "all", upstreams: [{ name: "acme" }] }];
  const allocation = { maxStaleAge: "30m" }; // the killed gateway keeps its proxies throughout
  const config = { cluster: { id: "default" }, allocation, upstreams: [upstream("acme", proxies)], routings };
  writeFileSync("pool.yaml", JSON.stringify(config));
  await until(() => dona("pool config publish pool.yaml"));
  gateway = await startMember("worker", "gw-1", TEST_PROXY);
  const doomed = await startMember("worker", "gw-2", "127.0.0.1:0");
  const checker = await startMember("checker", "paris");
  await open("egress");
  await until(async () => (await row("Proxies", "gw-2").count()) === 2);
  await sees(/^v\d/, row("Gateways and checkers", "paris"));
  await sees("4 of 4", stat("Available proxies"));
  for (const member of [doomed, checker]) await member.stop();
  await sees("2 of 4", stat("Available proxies"));
  await until(async () => (await proxiesShownAs("No running gateway")).length === 2);
  assert.deepEqual(await proxiesShownAs("Available"), await proxiesInUse());
  for (const flags of ["", onOther]) {
    assert.match(await dona(`status ${flags} 2>&1`), /2 of 4 proxies available, 2 without a running gateway/);
  }
});

step("offers a viewer and a deployer no button", async () => {
  await sees("dona pool forget gw-2");
  assert.equal(await button("Forget").count(), 0);
  await open("");
  await alarm("gateway gw-2 has disappeared").waitFor();
  assert.equal(await button("Forget").count(), 0);
  await becomeA("deployer", "--service web");
  await sees("No services yet");
  assert.equal(await card("Alarms").count(), 0);
  for (const path of ["egress", "plugins"]) {
    await open(path);
    await sees("Access denied");
    assert.equal(await button(/Forget|Reload|Logs/).count(), 0);
  }
});

step("forgets a gateway on Egress and a checker in the overview, for both hosts", async () => {
  await until(async () => /checker paris.*gateway gw-2/s.test(await alarmsOf(onOther)));
  await becomeA("admin");
  await open("egress");
  await sees("Missing", row("Gateways and checkers", "gw-2"));
  assert.equal(await button("Forget", row("Gateways and checkers", "gw-1")).count(), 0);
  await inspect("egress-forget");
  await button("Forget", row("Gateways and checkers", "gw-2")).click();
  await confirm("Forget");
  assert.doesNotMatch(await alarmsOf(onOther), /gw-2 has disappeared/);
  assert.doesNotMatch(await dona(`pool members ${onOther}`), /gw-2/);
  await open("");
  await button("Forget", alarm("checker paris")).click();
  await confirm("Forget");
  assert.doesNotMatch(await alarmsOf(onOther), /disappeared/);
  await alarm("disappeared").first().waitFor({ state: "detached" });
  await gateway.stop("SIGTERM");
});

step("reports a failed reload as failed, in the dialog, the last error and the audit log", async () => {
  await startVariant("web", "v1", (_, response) => response.end());
  await until(() => dona("policy set web --probe fragile"));
  const { pid } = await until(async () => {
    const status = await plugin();
    return status.state === "ready" && status;
  });
  await dona(`policy set web --probe tcp --probe-config '{"allow": ["loopback"]}'`); // or failed checks would replace the last error
  writeFileSync("broken", "");
  await open("plugins");
  await button("Reload", card("Installed")).click();
  await button("Reload", dialog()).click();
  await sees("the license file is missing", dialog());
  await button("Cancel").click();
  assert.equal(await page.locator(".toast .notice", { hasText: "fragile" }).count(), 0);
  await sees("the license file is missing", card("Installed").locator("td[data-label='Last error']"));
  assert.equal((await plugin()).pid, pid);
  await inspect("plugins-failed");
  assert.deepEqual(await auditTitles("plugin.reload"), ["Plugin reload failed", "Plugin reload requested"]);
});

step("reloads a quarantined plugin from its alarm", async () => {
  process.kill((await plugin()).pid, "SIGKILL"); // the child of this test's host
  await open("");
  await alarm("probe/fragile is quarantined").waitFor();
  assert.match((await plugin()).last_error, /the license file is missing/);
  await inspect("alarms-plugin");
  rmSync("broken");
  await button("Reload", alarm("probe/fragile is quarantined")).click();
  await confirm("Reload");
  assert.equal((await plugin()).state, "ready");
  assert.doesNotMatch(await alarmsOf(), /fragile is/);
  await until(async () => (await auditTitles("plugin.reload"))[0] === "Plugin reloaded");
});

step("clears the alarm of invalid plugin settings with the command that it prints", async () => {
  const settings = readFileSync("cluster/dona.yaml");
  appendFileSync("cluster/dona.yaml", "no_such_key: 1\n");
  await assert.rejects(dona("plugin reload probe/fragile"));
  await open("");
  await button("Reload", alarm("settings could not be reloaded")).waitFor();
  writeFileSync("cluster/dona.yaml", settings);
  await sh(/dona plugin reload \S+/.exec(await alarm("settings could not be reloaded").innerText())[0]);
  await alarm("settings could not be reloaded").waitFor({ state: "detached" });
});

step("forgets a missing caller whose rules are outdated", async () => {
  await dona("region set eu-west");
  const proxy = start("proxy", `dona --identity id-web proxy --listen ${TEST_PROXY} --service web --region eu-west`);
  await until(async () => (await fetch(`http://${TEST_PROXY}/`)).ok);
  await proxy.stop();
  await dona("region set eu-west --boundary eu --force");
  await until(async () => /is missing/.test(await alarmsOf(onOther)));
  const [command] = /dona caller forget [\w ]+/.exec(await alarm("is missing").locator("p").innerText());
  assert.match(await sh(`${command} --dry-run`), /web/);
  await button("Forget", alarm("is missing")).click();
  await confirm("Forget");
  assert.equal(JSON.parse(await dona(`caller list --json ${onOther}`)).callers?.length ?? 0, 0);
  await until(async () => !/is missing/.test(await alarmsOf(onOther)));
  await open("audit?service=@host");
  await page.getByLabel("Event type").selectOption("Residency");
  await page.locator(".timeline").getByText("Plugin").first().waitFor({ state: "detached" });
  await sees("Missing callers forgotten");
});

step("adopts a lost store through dona ui, also after the host has restarted", async () => {
  const [address, port] = TEST_REDIS.split(":");
  await sh(`REDISCLI_AUTH=$(cat "$DONA_REDIS_PASSWORD_FILE") redis-cli -h ${address} -p ${port} flushall`);
  await until(async () => /dona store adopt/.test(await alarmsOf(onOther)));
  await host.stop("SIGTERM");
  host = start("restarted", "dona-host --config cluster/dona.yaml");
  await until(async () => /dona store adopt/.test(await alarmsOf()));
  const [link] = await start("ui", "dona ui --timeout 60s").prints(/http:\S+#key=\w+/);
  await page.goto(link);
  await button("Adopt", alarm("dona store adopt")).waitFor();
  await inspect("alarms-adopt");
  await button("Adopt").click();
  await page.getByLabel("Reason").fill("Redis was flushed");
  await confirm("Adopt");
  await until(async () => /dona store release/.test(await alarmsOf(onOther)));
});

step("releases the adopted store, for both hosts", async () => {
  await button("Release", alarm("the store was adopted")).click();
  await inspect("alarms-release");
  await confirm("Release");
  await until(async () => !/the store was adopted/.test(await alarmsOf(onOther)));
  await alarm("the store was adopted").waitFor({ state: "detached" });
});
