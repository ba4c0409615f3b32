// Prints how many milliseconds each page takes to show its data: the median of several loads.
// The benchmark job "reads" runs it as: node load-time.js ORIGIN RUNS PATH...
import { launch, stopAll, timeout } from "./rig.js";

const [origin, runs, ...paths] = process.argv.slice(2);

/** Runs in the page, and records when the last loading placeholder disappears. */
function recordLoad() {
  window.loaded = new Promise((resolve, reject) => {
    new MutationObserver(() => {
      if (document.querySelector(".empty .bad")) reject(new Error(document.body.textContent));
      if (document.querySelector(".page-head") && !document.querySelector(".skeleton, [aria-busy=true]"))
        requestAnimationFrame(() => resolve(Math.round(performance.now())));
    }).observe(document, { childList: true, subtree: true, attributes: true });
  });
}

try {
  const page = await (await launch()).newPage();
  await page.addInitScript(recordLoad);
  for (const path of paths) {
    const times = [];
    for (let run = 0; run < Number(runs); run++) {
      await page.goto("about:blank"); // forces a full load
      await page.goto(`${origin}/ui/#/${path}`, { timeout });
      times.push(await page.evaluate(() => window.loaded));
    }
    times.sort((a, b) => a - b);
    console.log(String(times[times.length >> 1]));
  }
} finally {
  await stopAll();
}
