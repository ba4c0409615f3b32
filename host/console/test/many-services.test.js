// Browser tests of the overview with more services than a page, against a host with --dev.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleManyServices
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before } from "node:test";
import { button, card, link, openBrowser, page, sees, step } from "./page.js";
import { dona, serve, start, startHost, status, stopAll, until } from "./rig.js";

const names = Array.from({ length: 1100 }, (_, i) => `service-${String(i).padStart(4, "0")}`);
const last = names.at(-1);

async function register(variant) {
  const address = await serve((_, response) => response.end());
  const instance = start(variant, `dona register ${last} --variant ${variant} --address ${address}`);
  await until(async () => (await status(last)).config.endpoints.some((e) => e.address === address));
  return instance;
}

before(async () => {
  await Promise.all([startHost("--dev"), openBrowser()]);
  writeFileSync("all.yaml", names.map((name) => `---\nservice: ${name}\n`).join(""));
  await dona("apply -f all.yaml");
  await register("v1");
  await dona(`rollout start ${last} --canary v2 --stable v1 --steps 50,100 --step 1h --max-crashes 0`);
  const canary = await register("v2");
  await until(async () => (await status(last)).rollout.state !== "STATE_PENDING");
  await canary.stop();
  await until(async () => (await status(last)).rollout.summary.needs_attention);
});
after(stopAll);

step("lists the last service as needing attention, without loading the others", async () => {
  const received = new Set();
  await page.route("**/ListServiceSummaries", async (route) => {
    const response = await route.fetch();
    for (const { service } of (await response.json()).services ?? []) received.add(service);
    await route.fulfill({ response });
  });
  await page.goto(`http://${process.env.DONA_HTTP_LISTEN}/ui/`);
  await sees(last, card("Needs attention"));
  await sees(names[0], card("Services"));
  await sees("1,100", page.locator(".stats"));
  assert.equal(await card("Needs attention").getByRole("link").count(), 1);
  assert.ok(received.size < names.length / 10, `the page loaded ${received.size} services`);
  await page.unrouteAll({ behavior: "wait" });
});

step("keeps the rows, the scroll position and the focus while the next page loads", async () => {
  const next = button("Next", card("Services"));
  const [requested, released] = [Promise.withResolvers(), Promise.withResolvers()];
  await page.route("**/ListServiceSummaries", async (route) => {
    if (route.request().postDataJSON().page_token) {
      requested.resolve();
      await released.promise;
    }
    await route.continue();
  });
  await next.focus();
  const scrolled = await page.evaluate(() => scrollY);
  assert.ok(scrolled > 0);
  await page.keyboard.press("Enter");
  await requested.promise;
  const whileLoading = [await link(names[0]).count(), await page.evaluate(() => scrollY)];
  released.resolve();
  assert.deepEqual(whileLoading, [1, scrolled]);
  await sees("26–50 of 1,100");
  await page.unrouteAll({ behavior: "wait" });
  await page.keyboard.press("Enter");
  await sees("51–75 of 1,100");
});

step("returns to the same page after Back and a reload, and to the first for another filter", async () => {
  await link(names[50]).click();
  await card("Services").waitFor({ state: "detached" });
  await page.goBack();
  await sees(names[50], card("Services"));
  await page.reload();
  await sees("51–75 of 1,100");
  await page.getByLabel("Filter services").fill("service-00");
  await sees("1–25 of 100");
  await page.getByLabel("Filter services").fill("");
  await sees("1–25 of 1,100");
});

step("keeps the focus on a button that reaches the end of the list", async () => {
  await button("Next", card("Services")).click();
  await sees("26–50 of 1,100");
  const previous = button("Previous", card("Services"));
  await previous.press("Enter");
  await sees("1–25 of 1,100");
  assert.ok(await previous.isDisabled());
  assert.ok(await previous.evaluate((element) => element.matches(":focus")));
});

step("finds the last service by its name", async () => {
  await page.getByLabel("Filter services").fill(last);
  await link(names[0]).waitFor({ state: "detached" });
  await sees(last, card("Services"));
});
