// Browser tests of pasting and reverting, as a deployer. Flags are evaluated through a second host.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleFlagEdits
import assert from "node:assert/strict";
import { after, before } from "node:test";
import {
  button,
  card,
  confirm,
  dialog,
  field,
  inspect,
  open,
  openBrowser,
  origin,
  page,
  sees,
  signIn,
  step,
} from "./page.js";
import { dona, stopAll, until } from "./rig.js";

const { TEST_OTHER_GRPC, TEST_OTHER_HTTP } = process.env;
const throughOther = (args) => dona(`--host ${TEST_OTHER_GRPC} ${args}`);
let evaluator;

/** Waits until an OFREP client gets a flag's value true for exactly the users of on. */
const evaluates = (flag, on, off) =>
  until(async () => {
    const found = [];
    for (const targetingKey of [...on, ...off]) {
      const response = await page.request.post(
        `https://${TEST_OTHER_HTTP}/services/web/ofrep/v1/evaluate/flags/${flag}`,
        {
          headers: { Authorization: `Bearer ${evaluator}` },
          data: { context: { targetingKey } },
        },
      );
      assert.ok(response.ok(), await response.text());
      if ((await response.json()).value === true) found.push(targetingKey);
    }
    assert.deepEqual(found, on);
    return true;
  });

/** Pastes at the | of a rule, or over the text between two of them. A spreadsheet also copies a table. */
async function paste(rule, text, { table = false } = {}) {
  const input = field("Rule 1");
  const [start, end] = [rule.indexOf("|"), rule.replace("|", "").indexOf("|")];
  await input.fill(rule.replaceAll("|", ""));
  await input.evaluate((element, range) => element.setSelectionRange(...range), [start, Math.max(start, end)]);
  const types = { "text/plain": text, ...(table && { "text/html": "<table><tr><td>cell</td></tr></table>" }) };
  await page.evaluate((items) => navigator.clipboard.write([new ClipboardItem(items)]), types);
  await Promise.all([page.waitForResponse("**/PasteIntoRule"), input.press("Control+V")]);
}

const ruleIs = (want) =>
  until(async () => {
    assert.equal(await field("Rule 1").inputValue(), want);
    return field("Rule 1").isEditable();
  });

async function save() {
  await button("Review changes").click();
  await confirm("Save");
  await card("Definition").waitFor();
}

before(async () => {
  await dona("segment set web beta --match '@unit in u1,u2'");
  await dona("flag set web gated --type bool --match 'segment(beta) -> true'");
  evaluator = JSON.parse(await dona("token create app --role evaluator --service web --json")).token;
  await openBrowser();
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(origin);
  await signIn("deployer", "--service web");
});
after(stopAll);

step("adds a pasted column to a segment wherever the cursor is", async () => {
  await open("services/web/flags/segment:beta/edit");
  for (const [rule, want] of [
    ["@unit in|", "@unit in u3,u4"],
    ["@unit in |u1,u2", "@unit in u3,u4,u1,u2"],
    ["@unit in u|1,u2", "@unit in u1,u3,u4,u2"],
    ["@unit in 😀,|u1|,u2", "@unit in 😀,u3,u4,u2"],
    ["|", "@unit in u3,u4"],
    ["@unit in u1,u2|", "@unit in u1,u2,u3,u4"],
  ]) {
    await paste(rule, "u3\r\n\r\nu4\r\n");
    await ruleIs(want);
  }
  await paste("@unit in u1,u2|", "User ID\r\nu3\r\nLee, Kim\r\n", { table: true });
  await sees('skipped the column name "User ID"', card("Rules"));
  await inspect("paste");
  await save();
  await evaluates("gated", ["u1", "u2", "u3", "Lee, Kim"], ["u2u3", "User ID", "Lee", "Kim"]);
});

step("pastes nothing that it would have to guess", async () => {
  await open("services/web/flags/gated/edit");
  for (const [rule, text, error] of [
    ["@unit in u1| -> true", "7\r\n1.2E+11\r\n", 'line 2: "1.2E+11" is a number that a spreadsheet has rounded'],
    ["@unit in u1| -> true", "1\tkim\r\n2\tlee\r\n", "has several columns"],
    ["@unit in u1 -> true|", "u3\r\nu4\r\n", "the cursor is in the rule's result"],
  ]) {
    await paste(rule, text, { table: true });
    await sees(error, card("Rules").getByRole("alert"));
    await ruleIs("@unit in u1 -> true");
  }
  await inspect("paste-error");
});

step("makes a whole rule of IDs that are pasted into an empty one", async () => {
  await open("services/web/new/flag");
  await field("Name").fill("offer");
  await button("Add rule").click();
  await paste("|", "u1\nu2\n");
  await ruleIs("@unit in u1,u2 -> true");
  await save();
  await page.getByRole("switch").click();
  await confirm("Enable");
  await evaluates("offer", ["u1", "u2"], ["u3"]);
});

step("turns a live flag off in a revert only on request", async () => {
  await sees("#2 Update");
  await button("Revert").click();
  await sees("This turns the flag off", dialog());
  await inspect("revert-undo");
  await confirm("Cancel");
  await button("Revert to #1").click();
  await sees("differs only in its switch", dialog());
  assert.ok(await button("Revert", dialog()).isDisabled());
  await confirm("Cancel");

  await throughOther("flag set web offer --match '@unit in u3 -> true'");
  await sees("#3 Update");
  await button("Revert to #1").click();
  assert.doesNotMatch(await dialog().locator(".comparison").innerText(), /disabled/);
  await inspect("revert-live");
  await confirm("Revert");
  await evaluates("offer", ["u1", "u2"], ["u3"]);

  await sees("#4 Revert");
  await button("Revert to #1").click();
  await page.getByLabel("Disable the flag").check();
  await confirm("Revert and disable");
  await evaluates("offer", [], ["u1", "u2", "u3"]);
});

step("keeps a flag off that was deleted while it was disabled", async () => {
  await throughOther("flag delete web offer");
  await sees("#6 Delete");
  await button("Revert to #3").click();
  await sees("otherwise it stays disabled", dialog());
  await confirm("Revert");
  await evaluates("offer", [], ["u1", "u3"]);
});

step("restores a disabled definition from the command line, and says so", async () => {
  await dona("flag revert web offer --to 3 --enable");
  assert.match(await dona("flag revert web offer --to 1"), /is now disabled/);
  await evaluates("offer", [], ["u1"]);
  await sees("#9 Revert");
});

step("explains an edit through the other host, and an invalid field, in the page's words", async () => {
  const alert = dialog().getByRole("alert");
  await page.getByRole("switch", { checked: false }).click();
  await field("Reason").fill("x".repeat(5000));
  await button("Enable").click();
  await sees(/^Reason /, alert);
  await field("Reason").fill("");
  await throughOther("flag set web offer --match '@unit in u9 -> true'");
  await button("Enable").click();
  await sees('flag "offer" was changed since you read it', alert);
  await inspect("conflict-switch");
  await confirm("Cancel");
  await evaluates("offer", [], ["u1", "u9"]);
});

step("explains a user whose ID was copied with spaces", async () => {
  await open("services/web");
  const explain = card("Explain a request");
  await page.getByLabel("User ID").fill(" u3 ");
  await button("Explain").click();
  await sees(/^true /, explain);
  await page.getByLabel("User ID").fill("u".repeat(2000));
  await button("Explain").click();
  await sees("User ID (targeting key) must be at most", explain);
});

step("tells a deployer what each change of a flag did", async () => {
  await open("audit?service=web");
  await page.getByLabel("Search events").fill("Flag reverted");
  await sees("offer: rules changed; still enabled");
  await sees("offer: now disabled");
  await page.getByLabel("Search events").fill("");
  await sees("Segment created");
  await inspect("audit-flags");
});
