// Browser tests of a plugin's evidence and difference, against a host with mTLS.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleEvidence
import assert from "node:assert/strict";
import { appendFileSync, writeFileSync } from "node:fs";
import { after, before } from "node:test";
import { button, card, confirm, dialog, inspect, open, openBrowser, page, sees, signIn, step } from "./page.js";
import { dona, enroll, sh, startHost, startVariant, status, stopAll, until } from "./rig.js";

const failure = "<em>add</em> a group";
const service = `service: web
variant: v2
rollout:
  no_traffic: true
  analysis:
    - {name: works, provider: journey, query: pass, when: before-traffic}
    - {name: look, provider: journey, query: picture, when: before-traffic, advisory: true}
    - {name: admin, provider: journey, initial_delay: 3s}
`;

before(async () => {
  Object.assign(process.env, { DONA_IDENTITY: "cluster/admin/operator", DONA_PLUGIN_DIR: "cluster/plugins" });
  await sh(`dona-host init cluster; dona plugin install --lock '${process.env.TEST_PLUGIN}'`);
  appendFileSync("cluster/dona.yaml", "plugins: {analysis: {journey: {env: {PASSWORD: correct-horse}}}}\n");
  await startHost("--config cluster/dona.yaml");
  await enroll("web");
  await startVariant("web", "v1", (_, response) => response.end());
  await dona("policy set web --hold-new-variants");
  await startVariant("web", "v2", (_, response) => response.end(failure));
  writeFileSync("service.yaml", service);
  await dona("apply -f service.yaml");
  await until(async () => (await status("web")).rollout.state === "STATE_ROLLED_BACK");
  await openBrowser();
});
after(stopAll);

step("shows the evidence of the failed check first, as text", async () => {
  await open("");
  await signIn("admin");
  await open("services/web/rollouts");
  await button("View evidence").click();
  await sees("10 bytes of binary data", dialog());
  await until(async () => {
    const titles = await dialog().getByRole("heading", { level: 3 }).allTextContents();
    const checks = ["admin", "look", "checks", "works", "comparison"];
    assert.deepEqual(
      titles,
      checks.map((name) => `Evidence: ${name}`),
    );
    return true;
  });
  const text = await page.getByLabel("Evidence: admin").inputValue();
  assert.equal(text, "TimeoutError: no button\n```\n</textarea><em>Save</em>\npassword ***\n");
  await inspect("plugin-evidence");
  await page.keyboard.press("Escape");
});

step("accepts the plugin's difference", async () => {
  await button("Accept, then release again", card("Release summary")).click();
  await sees(`check:admin:${failure}`, dialog());
  await confirm("Accept");
  await until(async () => (await status("web")).rollout.accepted?.includes(`check:admin:${failure}`));
});
