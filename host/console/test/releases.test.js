// Browser tests of the actions on a release, as a deployer, against two hosts on Redis.
// Run them with: go test ./internal/testing/e2e/console -run TestConsoleReleases
import assert from "node:assert/strict";
import { after, before } from "node:test";
import { button, card, confirm, dialog, field, inspect, open, openBrowser, page, sees, signIn, step } from "./page.js";
import { dona, enroll, serve, start, status, stopAll, until } from "./rig.js";

const steps = "--gate threshold --steps 30,70,100 --step 1h";
let services = 0;

/** A service with its own servers and proxy. */
class Release {
  name = `shop-${++services}`;
  instances = new Map();
  hits = {};
  failing = "";

  static async create(first = "v1") {
    const release = new Release();
    const { name } = release;
    await enroll(name);
    await release.run(first);
    release.proxy = start(`${name}-proxy`, `dona --identity id-${name} proxy --listen 127.0.0.1:0 --service ${name}`);
    [, release.address] = await release.proxy.prints(/listening on \D*([\d.:]+)/);
    return release;
  }

  async run(variant) {
    const address = await serve((_, response) => {
      this.hits[variant] = (this.hits[variant] ?? 0) + 1;
      response.writeHead(variant === this.failing ? 500 : 200).end();
    });
    const command = `dona --identity id-${this.name} register ${this.name} --variant ${variant} --address ${address}`;
    this.instances.set(variant, start(`${this.name}-${variant}`, command));
    await until(async () => (await status(this.name)).config.endpoints.some((e) => e.address === address));
  }

  stop = (variant) => this.instances.get(variant).stop("SIGTERM");
  close = () => Promise.all([this.proxy, ...this.instances.values()].map((process) => process.stop()));
  rollout = (verb, flags = "") => dona(`rollout ${verb} ${this.name} ${flags}`);
  reaches = (state) => until(async () => (await status(this.name)).rollout.state === `STATE_${state}`);

  async begin(flags = steps, state = "PROGRESSING", [stable, canary] = ["v1", "v2"]) {
    await this.run(canary);
    await this.rollout("start", `--canary ${canary} --stable ${stable} ${flags}`);
    await this.reaches(state);
  }

  /** Promotes step by step, because the standby would get no requests after promote --all. */
  async promote(variants) {
    await this.begin("--gate threshold --steps 100 --step 1h", "PROGRESSING", variants);
    await this.rollout("promote");
  }

  /** Sends requests, and returns the percentage that each variant's server has seen. */
  async served() {
    this.hits = {};
    for (let round = 0; round < 10; round++) {
      await Promise.all(Array.from({ length: 10 }, async () => (await fetch(`http://${this.address}/`)).text()));
    }
    return this.hits;
  }

  /** Waits until the servers see a split. Partial shares vary by chance. */
  async serves(split) {
    await until(async () => {
      const seen = await this.served();
      assert.deepEqual(Object.keys(seen).sort(), Object.keys(split).sort());
      return Object.entries(split).every(([variant, percent]) => Math.abs(seen[variant] - percent) <= 12);
    });
  }
}

/** Waits until a text has exactly the shares of a split, apart from those of 0%. */
async function shows(split, read, pattern = /(v\d+)\s+(\d+) ?%/g) {
  await until(async () => {
    const shares = [...(await read()).matchAll(pattern)].map(([, variant, percent]) => [variant, Number(percent)]);
    assert.deepEqual(Object.fromEntries(shares.filter(([, percent]) => percent > 0)), split);
    return true;
  });
}

const summary = () => card("Release summary");
const showsOnRolloutPage = (split) => shows(split, () => card("Traffic split").innerText());
const toast = () => page.locator(".toast").innerText();

async function offers(labels) {
  await until(async () => {
    const buttons = await summary().locator(".choices > button:not(.link)").allInnerTexts();
    assert.deepEqual(
      buttons.filter((label) => label !== "Preview"),
      labels,
    );
    return true;
  });
}

async function submit() {
  await dialog().locator("[type=submit]").click();
  await dialog().waitFor({ state: "detached" });
}

async function showsEverywhere({ name }, split) {
  await open(`?q=${name}`);
  const row = card("Services")
    .getByRole("row")
    .filter({ has: page.getByRole("link", { name, exact: true }) });
  await shows(split, () => row.locator(".split").innerText());
  await shows(split, () => dona(`status ${name}`), /^(v\d+)\s+(\d+) %/gm);
  await shows(
    split,
    async () => (await dona("status")).split("\n").find((line) => line.startsWith(`${name} `)),
    /(v\d+) (\d+) %/g,
  );
  await open(`services/${name}`);
  await shows(split, () => card("Variants").innerText(), /^\s*(v\d+)(?:\s+Quarantined)?\s+(\d+)%/gm);
}

const old = { v1: 100 };
const fresh = { v2: 100 };
const first = { v1: 70, v2: 30 };
const second = { v1: 30, v2: 70 };
const forward = { Promote: ["PROMOTED", fresh], "Skip to the next step": ["PROGRESSING", second] };
const rollBack = { "Roll back": ["ROLLED_BACK", old] };
const cancel = { "Cancel the release of v2": ["ABORTED", old] };
const deferred = ["HOLDING", fresh, "deferred"];

/** Each state has the split that its servers see, and for each button the state and split that follow. */
const states = {
  pending: {
    stage: (r) => r.rollout("start", `--canary v2 --stable v1 ${steps}`),
    split: old,
    actions: { Pause: ["PAUSED", old], ...rollBack, Abort: ["ABORTED", old] },
  },
  progressing: {
    stage: (r) => r.begin(),
    split: first,
    actions: { Pause: ["PAUSED", first], ...forward, ...rollBack, Abort: ["ABORTED", old] },
  },
  paused: {
    stage: (r) => r.begin().then(() => r.rollout("pause")),
    split: first,
    actions: {
      Resume: ["PROGRESSING", first],
      ...cancel,
      ...forward,
      "Skip to the next step": ["PAUSED", second],
      ...rollBack,
    },
  },
  "awaiting approval": {
    async stage(r) {
      await r.begin("--gate threshold --steps 30:1s:approve,70:1h,100 --no-traffic", "PAUSED");
    },
    split: first,
    actions: { Approve: ["PROGRESSING", second], ...cancel, ...forward, ...rollBack },
  },
  holding: {
    stage: (r) => r.begin("--gate threshold --steps 30:1s,70:1h,100 --min-requests 1000000", "HOLDING"),
    split: first,
    actions: { ...cancel, Pause: ["PAUSED", first], ...forward, ...rollBack },
  },
  promoted: {
    stage: (r) => r.promote(),
    split: fresh,
    actions: { "Go back to v1": ["ROLLED_BACK", old] },
  },
  "promoted, and the standby has stopped": {
    stage: (r) => r.promote().then(() => r.stop("v1")),
    split: fresh,
    actions: { "Go back to v1": deferred },
  },
  "the standby serves for its stopped successor": {
    stage: (r) => r.promote().then(() => r.stop("v2")),
    split: old,
    actions: { "Go back to v1 from v2": ["ROLLED_BACK", old] },
  },
  "deferred rollback": {
    stage: deferRollback,
    split: fresh,
    actions: { "Cancel the rollback, and keep v2": ["PROMOTED", fresh] },
  },
  "deferred abort": {
    async stage(r) {
      await r.begin();
      await r.stop("v1");
      await r.rollout("abort", "|| true");
    },
    split: fresh,
    actions: { "Cancel the abort, and keep v2": ["SUPERSEDED", fresh], "Roll back": deferred },
  },
  "cancelled rollback": {
    async stage(r) {
      await deferRollback(r);
      await r.rollout("weights", "v2=100");
      await r.run("v1");
    },
    split: fresh,
    actions: { "Go back to v1": ["ROLLED_BACK", old] },
  },
  aborted: {
    stage: (r) => r.begin().then(() => r.rollout("abort")),
    split: old,
    actions: { "Quarantine v2": ["ROLLED_BACK", old] },
  },
  "rolled back": {
    stage: (r) => r.begin().then(() => r.rollout("rollback")),
    split: old,
    actions: { "Allow v2 again": ["ROLLED_BACK", old] },
  },
};

async function deferRollback(release) {
  await release.promote();
  await release.stop("v1");
  await release.rollout("rollback", "|| true");
  await release.reaches("HOLDING");
}

async function staged(stage) {
  const release = await Release.create();
  await stage(release);
  return release;
}

before(async () => {
  await openBrowser();
  await open("");
  await signIn("deployer", "--service 'shop-*'");
});
after(stopAll);

step("starts the first rollout of a registered service", async () => {
  const release = await staged((r) => r.run("v2"));
  await open(`services/${release.name}`);
  await button("Start rollout").click();
  await sees("the steps 5%, 25%, 50%, 100%", dialog());
  assert.equal(await field("New variant").inputValue(), "v2");
  await confirm("Start");
  await showsOnRolloutPage({ v1: 95, v2: 5 });
  await release.serves({ v1: 95, v2: 5 });
  await release.close();
});

step("preselects neither the standby nor one of two new variants", async () => {
  const release = await Release.create("v9");
  await release.promote(["v9", "v10"]);
  await release.run("v11");
  await open(`services/${release.name}`);
  await button("Start rollout").click();
  await sees("v11 replaces v10", dialog());
  assert.deepEqual(await field("New variant").locator("option").allInnerTexts(), ["v11"]);
  await confirm("Cancel");
  await release.run("v12");
  await button("Start rollout").click();
  await sees("Choose what to roll out", dialog());
  assert.ok(await button("Start", dialog()).isDisabled());
  await inspect("start-choice");
  await field("New variant").selectOption("v12");
  await confirm("Start");
  await release.serves({ v10: 95, v12: 5 });
  await release.close();
});

step("releases a fix during a deferred rollback", async () => {
  const release = await staged(deferRollback);
  await release.run("v3");
  await open(`services/${release.name}/rollouts`);
  await offers(["Cancel the rollback, and keep v2"]);
  await inspect("deferred-rollback");
  await button("Start rollout").click();
  await confirm("Start");
  await release.reaches("PROGRESSING");
  await showsOnRolloutPage({ v3: 100 });
  await release.serves({ v3: 100 });
  await release.close();
});

step("gives a failed release a next step and readable evidence, after a newer one", async () => {
  const release = await Release.create();
  release.failing = "v2";
  await release.begin(`${steps} --min-requests 5`);
  await until(
    async () => (await release.served()) && (await status(release.name)).rollout.state === "STATE_ROLLED_BACK",
  );
  const { id } = (await status(release.name)).rollout;
  await release.promote(["v1", "v3"]);
  await open(`services/${release.name}/rollouts/${id}`);
  await sees("A newer rollout, v1 → v3, was promoted");
  await button("View evidence").click();
  await sees(/v2 failed \d+ of \d+ requests/, dialog());
  await dialog()
    .getByRole("row", { name: /Breach/ })
    .first()
    .waitFor();
  assert.equal(await dialog().getByRole("textbox").count(), 0);
  await inspect("past-evidence");
  await confirm("Close");
  await offers(["Allow v2 again"]);
  await button("Allow v2 again").click();
  await submit();
  assert.equal((await status(release.name)).config.quarantined_variants, undefined);
  await release.serves({ v3: 100 });
  await release.close();
});

step("does not show the API's words if the release changes during the request", async () => {
  const release = await staged((r) => r.begin());
  await open(`services/${release.name}`);
  await page.route("**/ControlRollout", (route) => release.rollout("abort").then(() => route.continue()), { times: 1 });
  await page.evaluate(() => Object.defineProperty(document, "hidden", { value: true })); // stops the polling
  await button("Abort").click();
  await button("Abort", dialog()).click();
  await sees("The release changed", dialog().getByRole("alert"));
  await page.reload();
  await release.close();
});

step("offers a deployer nothing for another team's service", async () => {
  await dona("policy set billing --hold-new-variants");
  // The previous page may still be asking about its own service.
  const refusal = page.waitForResponse(
    (response) => response.url().endsWith("/GetStatus") && response.request().postDataJSON().service === "billing",
  );
  await open("services/billing");
  assert.equal((await (await refusal).json()).code, "permission_denied");
  await sees("this deployer's services");
  assert.equal(await page.locator("main").getByRole("button").count(), 0);
});

for (const [name, { stage, split, actions }] of Object.entries(states)) {
  step(`takes each action: ${name}`, async () => {
    const labels = Object.keys(actions);
    const releases = await Promise.all(labels.map(() => staged(stage)));
    await releases[0].serves(split);
    await showsEverywhere(releases[0], split);
    await offers(labels);
    for (const [index, label] of labels.entries()) {
      const release = releases[index];
      const [state, next, waits] = actions[label];
      await open(`services/${release.name}/rollouts`);
      await sees(`${release.name}:`, summary());
      await showsOnRolloutPage(split);
      await button(label, summary()).click();
      const effect = await dialog().locator("#dialog-effect").innerText();
      assert.equal(effect.includes("waits until"), Boolean(waits), effect);
      const promised = /(v\d) gets all traffic/.exec(effect)?.[1];
      if (promised) assert.deepEqual({ [promised]: 100 }, next, effect);
      await submit();
      assert.equal((await toast()) === "", Boolean(waits), "only an action that has taken effect is a success");
      await release.reaches(state);
      await release.serves(next);
      await showsOnRolloutPage(next);
      await release.close();
    }
  });
}
