// Browser tests of a TCP service's page, against a host with mTLS. Each continues from the last one's state.
// Run them with: go test ./internal/testing/e2e/console -run TestConsolePrimary
import assert from "node:assert/strict";
import { after, before } from "node:test";
import { button, card, confirm, dialog, inspect, open, openBrowser, page, sees, signIn, step } from "./page.js";
import { dona, enroll, serve, sh, start, startHost, status, stopAll, until } from "./rig.js";

const { TEST_FIRST, TEST_SECOND, TEST_PROXY } = process.env;
const instances = {};
const row = (id) => card("Endpoints").getByRole("row").filter({ hasText: id });
const primary = async () => (await status("db")).connections.primaries[0].endpoint_id;

async function startDatabase(id, address, flags = "") {
  const app = await serve((_, response) => response.end(id));
  const ports = `--address ${address} --app-address ${app} --drain-timeout 1s`;
  instances[id] = start(id, `dona --identity id-db register db --variant v1 --id ${id} --tcp --mtls ${ports} ${flags}`);
  await instances[id].prints(/endpoint registered/);
}

before(async () => {
  process.env.DONA_IDENTITY = "cluster/admin/operator";
  await sh("dona-host init cluster");
  await startHost("--config cluster/dona.yaml");
  await Promise.all([enroll("db"), enroll("blog"), openBrowser()]);
  await startDatabase("db-z", TEST_FIRST);
  await startDatabase("db-b", TEST_SECOND, "--replica");
});
after(stopAll);

step("names the primary, the replica and who may call, and offers a viewer no action", async () => {
  await open("services/db");
  await signIn("viewer");
  await sees("Primary", row("db-z"));
  await sees("Replica", row("db-b"));
  for (const text of ["TCP, to the primary", "Required", "No other service", "dona share add db"]) {
    await sees(text, card("Connections"));
  }
  assert.equal(await button("Make primary").count(), 0);
  await dona("share add db --consumer blog");
  await sees("blog", card("Connections"));
  await button("Sign out").click();
});

step("lets a deployer switch the primary, and shows that the former one is fenced", async () => {
  await signIn("deployer", "--service db");
  await open("services/db");
  await button("Make primary", row("db-b")).click();
  await sees("first promote db-b in the database", dialog());
  await confirm("Switch");
  await sees("The former primary db-z is fenced", card("Last switch"));
  assert.equal(await primary(), "db-b");
  assert.equal(await button("Start rollout").count(), 0);
  await inspect("primary-switched");
});

step("shows a dead primary as one headline, although no caller connects", async () => {
  await instances["db-b"].stop("SIGTERM");
  await sees("Down", row("db-b"));
  assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [
    "The primary db-b is down: it has stopped; restart it with the same ID, or promote db-z in the database and run dona policy set db --primary db-z",
  ]);
  await inspect("primary-down");
  await button("Sign out").click();
  await signIn("admin");
  await open("");
  await sees("the primary db-b is down", card("Needs attention"));
  await sees("1 of 2", card("Services"));
  await sees("TCP, primary db-b (down)", card("Services"));
  await sees("Other alarms");
  assert.equal(await card("Needs attention").getByRole("listitem").count(), 1);
  assert.equal(await card("Alarms").count(), 0);
  await inspect("primary-overview");
});

step("names who has not confirmed a switch", async () => {
  await startDatabase("db-b", TEST_SECOND);
  const own = await serve((_, response) => response.end());
  const call = `--call tcp:db=${TEST_PROXY}`;
  const blog = start("blog", `dona --identity id-blog register blog --variant v1 --address ${own} ${call}`);
  await until(async () => (await (await fetch(`http://${TEST_PROXY}/`)).text()) === "db-b");
  await until(async () => (await status("db")).health.callers);
  await Promise.all([blog.stop(), instances["db-b"].stop()]);
  await open("services/db");
  await sees("The primary db-b has lost contact with the hosts");
  await sees("Silent", row("db-b"));
  await button("Make primary", row("db-z")).click();
  await confirm("Switch");
  await sees("The former primary db-b is not fenced", card("Last switch"));
  await sees(/have not confirmed the switch.*blog/, card("Last switch"));
  await inspect("primary-unconfirmed");
});
