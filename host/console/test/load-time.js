// Measures how long each page takes to show its data with 1,000 services and 100,000 proxies.
// Requires dona, dona-host and chromium on the PATH.
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dona, launch, start, stopAll, timeout, until } from "./rig.js";

const [services, upstreamCount, perUpstream, runs] = [1000, 10, 10_000, 5];
const pages = [
  "",
  "services/service-0",
  "services/service-0/rollouts",
  "egress",
  "egress?q=127.9.20.",
  "plugins",
  "audit",
];

async function startEmptyHost() {
  mkdirSync("lists");
  const listeners = ["grpc", "bootstrap", "http"].map((name) => `--${name}-listen 127.0.0.1:0`).join(" ");
  const host = start("host", `dona-host --dev --pool-lists-dir lists ${listeners}`);
  process.env.DONA_HOST = (await host.prints(/grpc\W+(127\.0\.0\.1:\d+)/))[1];
  return `http://${(await host.prints(/http\W+(127\.0\.0\.1:\d+)/))[1]}`;
}

async function populate(origin) {
  const post = (method, body) =>
    until(async () => {
      const response = await fetch(`${origin}/${method}`, {
        method: "POST",
        headers: { "Content-Type": "application/json" },
        body: JSON.stringify(body),
      });
      if (!response.ok) throw new Error(await response.text());
      return response.json();
    });
  for (let i = 0; i < services; i++) {
    await post("dona.v1.ControlPlane/SetFlag", { rule: { service: `service-${i}`, flag: "beta" } });
  }
  start("endpoint", "dona register service-0 --variant v1 --address $DONA_HOST");
  await until(() => dona("rollout start service-0 --canary v2 --stable v1"));
  // Checks are off and there is no gateway, so nothing connects to these addresses.
  const upstreams = Array.from({ length: upstreamCount }, (_, n) => {
    const name = `vendor-${n}`;
    const lines = Array.from({ length: perUpstream }, (_, i) => `127.${n + 1}.${i >> 8}.${i & 255}:9000`);
    writeFileSync(`lists/${name}`, lines.join("\n"), { mode: 0o600 });
    return {
      name,
      protocol: "http",
      source: { type: "file", path: name },
      allowAddresses: ["loopback"],
      check: { basic: false },
    };
  });
  await post("controlplane.v1.PoolAdmin/PublishConfig", {
    yaml: JSON.stringify({ cluster: { id: "default" }, upstreams }),
  });
  await until(async () =>
    (await post("controlplane.v1.PoolAdmin/GetAvailability", {})).upstreams.every(
      (u) => u.by_state?.NEW === perUpstream,
    ),
  );
}

/** Runs in the page, and records when the last loading placeholder disappears. */
function recordLoad() {
  window.loaded = new Promise((resolve, reject) => {
    new MutationObserver(() => {
      if (document.querySelector(".empty .bad")) reject(new Error(document.body.textContent));
      if (document.querySelector(".page-head") && !document.querySelector(".skeleton"))
        requestAnimationFrame(() => resolve(Math.round(performance.now())));
    }).observe(document, { childList: true, subtree: true });
  });
}

const dir = mkdtempSync(`${tmpdir()}/console-`);
process.chdir(dir);
for (const name of Object.keys(process.env)) if (name.startsWith("DONA_")) delete process.env[name];
try {
  const origin = await startEmptyHost();
  await populate(origin);
  const page = await (await launch()).newPage();
  await page.addInitScript(recordLoad);
  for (const path of pages) {
    const times = [];
    for (let run = 0; run < runs; run++) {
      await page.goto(`${origin}/ui/?run=${run}#/${path}`, { timeout }); // the query forces a full load
      times.push(await page.evaluate(() => window.loaded));
    }
    times.sort((a, b) => a - b);
    console.log(`/${path}: median ${times[runs >> 1]} ms, slowest ${times.at(-1)} ms`);
  }
} finally {
  await stopAll();
  rmSync(dir, { recursive: true, force: true });
}
