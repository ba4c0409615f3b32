// Browser tests of what the console says after a release has ended, and of a plugin's log, against a host with --dev.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleHistory
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { after, before } from "node:test";
import { button, card, confirm, dialog, field, inspect, openBrowser, page, sees, step } from "./page.js";
import { dona, serve, sh, start, startHost, status, stopAll, until } from "./rig.js";

const { DONA_HTTP_LISTEN, TEST_PLUGIN, TEST_PROXY } = process.env;
const open = (path) => page.goto(`http://${DONA_HTTP_LISTEN}/ui/#/${path}`);
const reaches = (state) => until(async () => (await status("web")).rollout.state === `STATE_${state}`);
const rowOf = (release) => card("Rollouts").getByRole("row").filter({ hasText: release });
const instances = {};

async function register(variant) {
  const address = await serve((_, response) => response.end(variant));
  instances[variant] = start(variant, `dona register web --variant ${variant} --address ${address}`);
  await until(async () => (await status("web")).config.endpoints.some((e) => e.address === address));
}

async function release(stable, canary) {
  await register(canary);
  await dona(`rollout start web --canary ${canary} --stable ${stable} --gate threshold --steps 50,100 --step 1h`);
  await reaches("PROGRESSING");
}

before(async () => {
  process.env.DONA_PLUGIN_DIR = `${process.cwd()}/plugins`;
  await sh(`dona plugin install '${TEST_PLUGIN}'`);
  await Promise.all([startHost("--dev"), openBrowser()]);
  await register("v1");
  start("proxy", `dona proxy --listen ${TEST_PROXY} --service web --unit-header X-User`);
});
after(stopAll);

step("keeps a promotion whose rollback was cancelled", async () => {
  await release("v1", "v2");
  await open("services/web");
  await button("Skip to the next step").click();
  await dialog().getByRole("heading", { name: "web: Move v2 to its next step?" }).waitFor();
  await confirm("Skip to the next step");
  await dona("rollout promote web");
  await sees("v2 was promoted", rowOf("v1 → v2"));
  const cells = () => rowOf("v1 → v2").locator("td[data-label=State], td[data-label=Summary]").allInnerTexts();
  const promoted = await cells();
  await instances.v1.stop("SIGTERM");
  await until(async () => (await status("web")).config.endpoints.length === 1);
  await page.reload(); // the page may still offer a rollback that does not wait
  await button("Go back to v1").click();
  await confirm("Go back to v1");
  await sees("Holding", rowOf("v1 → v2"));
  await button("Cancel the rollback, and keep v2").click();
  await confirm("Cancel the rollback, and keep v2");
  await sees("Promoted", rowOf("v1 → v2").locator(".badge"));
  assert.deepEqual(await cells(), promoted);
  assert.match(await dona("rollout list web"), /v2 +v1 +PROMOTED/);
});

step("says that nobody gets a flag's quarantined variant", async () => {
  await release("v2", "v3");
  await dona("rollout rollback web");
  await reaches("ROLLED_BACK");
  await open("services/web/new/flag");
  await field("Name").fill("beta");
  await page.getByLabel("Type").selectOption("routing");
  await field("Percentage of users").fill("50");
  await field("Variant for that percentage").fill("v3");
  await button("Review changes").click();
  await sees("Flag beta routes nobody to v3, which is quarantined", dialog());
  assert.doesNotMatch(await dialog().innerText(), /Moves/);
  await inspect("flag-quarantined-review");
  await confirm("Save");
  const serves = "Always normal routing. Nobody gets v3, which is quarantined";
  await sees(serves, card("Details"));
  await open("services/web");
  await sees(serves, card("Flags"));
  for (const command of ["flag set web beta --percent 60", "flag list web"]) {
    assert.match(await dona(`${command} 2>&1`), /flag beta routes nobody to v3, which is quarantined/);
  }
  await until(async () => {
    const get = async (_, user) => (await fetch(`http://${TEST_PROXY}/`, { headers: { "X-User": user } })).text();
    assert.deepEqual(new Set(await Promise.all(Array.from({ length: 20 }, get))), new Set(["v2"]));
    return true;
  });
});

step("keeps the reason of a rollback while the restored version is down", async () => {
  await instances.v3.stop("SIGTERM"); // or it would get the traffic back
  await until(async () => (await status("web")).config.endpoints.length === 1);
  await instances.v2.stop("SIGTERM");
  await sees("v2 has no healthy instance", card("Release summary").getByRole("heading"));
  await sees("v3 was rolled back on request", rowOf("v2 → v3"));
  await inspect("history-stable-down");
  await rowOf("v2 → v3").getByRole("link").click();
  await sees("v3 was rolled back on request", card("Release summary").getByRole("heading"));
  await sees("v2 has no healthy instance", card("Release summary"));
  await inspect("report-stable-down");
  assert.match(await dona("rollout report web"), /Reason: rolled back by an operator/);
  await register("v2");
});

step("lists the IDs that a pasted one adds and removes", async () => {
  await dona("segment set web staff --match '@unit in u1,u8'");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await open("services/web/flags/segment:staff/edit");
  await field("Rule 1").press("End");
  await page.evaluate(() => navigator.clipboard.writeText("u9"));
  await field("Rule 1").press("Control+V");
  await button("Review changes").click();
  await sees("Adds listed values of @unit (1): u8u9", dialog());
  await sees("Removes listed values of @unit (1): u8", dialog());
  await inspect("segment-review");
  await confirm("Cancel");
});

step("does not count a segment as a flag", async () => {
  await open("");
  assert.equal(await card("Services").locator("td[data-label=Flags]").innerText(), "1");
  assert.match(await dona("status"), /^web +\d+ +\d+ +1 /m);
});

/** Changes the responses of a method while run is in progress. */
async function withResponse(method, changes, run) {
  await page.route(`**/${method}`, async (route) =>
    route.fulfill({ json: { ...(await (await route.fetch()).json()), ...changes } }),
  );
  await open("services/web");
  await run();
  await page.unrouteAll({ behavior: "wait" });
}

step("shows a comma in the name of a test that it offers to accept", async () => {
  const control = { action: "ACTION_ACCEPT_DIFFERENCE", variant: "v3", differences: ["check:tests/tax%2C shipping"] };
  await withResponse("GetReleaseActions", { actions: [{ label: "Accept", control }] }, async () => {
    await button("Accept").click();
    await sees("check:tests/tax, shipping", dialog());
    await confirm("Cancel");
  });
});

step("tells apart the three rules about plaintext", async () => {
  for (const [connections, rule] of [
    [{}, /^Required$/],
    [{ plaintext_accepted: true }, "Required only by endpoints that have it"],
    [{ plaintext_accepted: true, ports_accept_plaintext: true }, "Not required on any port"],
  ]) {
    await withResponse("GetStatus", { connections }, () => sees(rule, card("Configuration")));
  }
});

step("shows a plugin's log in order and without colors, and keeps a selection", async () => {
  await until(() => dona(`policy set web --probe markup`));
  await open("plugins");
  await button("Logs", card("Installed")).click();
  const log = dialog().getByRole("textbox");
  await until(async () => /Traceback .*\n.* {2}in check .*\n.* {2}Error: red /.test(await log.inputValue()));
  await log.focus();
  const selected = () => log.evaluate((area) => area.value.slice(area.selectionStart, area.selectionEnd));
  await log.evaluate((area) => area.setSelectionRange(area.value.length - 30, area.value.length));
  const [text, selection] = [await log.inputValue(), await selected()];
  const newest = () => dona("plugin logs probe/markup --last 1");
  const earlier = await newest();
  await until(async () => (await newest()) !== earlier);
  for (const _ of [1, 2]) await page.waitForResponse("**/TailPluginLogs");
  assert.equal(await selected(), selection);
  await log.evaluate((area) => area.setSelectionRange(area.value.length, area.value.length));
  await until(async () => (await log.inputValue()) !== text);
  await inspect("plugin-log");
  await confirm("Close");
});

step("raises an alarm for a rejected plugin file that nobody has reloaded", async () => {
  writeFileSync("plugins/broken", "#!/bin/sh\nexit 3\n", { mode: 0o755 });
  await open("");
  await sees(/plugin unknown\/broken is not running/i, card("Alarms"));
  await inspect("alarm-rejected");
  rmSync("plugins/broken");
  await card("Alarms").getByText("unknown/broken").waitFor({ state: "detached" });
});
