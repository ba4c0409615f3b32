// Usage: node two-tabs.mjs PUPPETEER_DIRECTORY CHROMIUM PROXY URL
//
// Fills in the page's form, reloads a second tab until it shows v2, and then submits the form.
import { createRequire } from "node:module";
import { setTimeout } from "node:timers/promises";

const [directory, executablePath, proxy, url] = process.argv.slice(2);
const puppeteer = createRequire(`${directory}/`)("puppeteer-core");
const browser = await puppeteer.launch({
  executablePath,
  headless: "shell",
  pipe: true,
  timeout: 120_000,
  args: ["--no-sandbox", "--disable-gpu", "--disable-component-update", "--disable-features=HttpsUpgrades", `--proxy-server=${proxy}`],
});

// The footer names the version once the page is interactive.
async function loadFooter(page) {
  page.setDefaultTimeout(60_000);
  await page.goto(url);
  await page.waitForSelector("footer");
  return page.$eval("footer", (footer) => footer.textContent);
}

const first = await browser.newPage();
await loadFooter(first);
await first.locator("[name=message]").fill("my draft");
console.log("typed");

const second = await browser.newPage();
while (!(await loadFooter(second)).includes("v2")) await setTimeout(1000);

await first.bringToFront();
const posted = first.waitForResponse((response) => response.request().method() === "POST");
const [response] = await Promise.all([posted, first.click("form button")]);
// React resets the form after a successful action, and replaces the page after a failed one.
await first.waitForFunction(() => document.querySelector("[name=message]")?.value !== "my draft");
await first.waitForSelector("[name=message]");
console.log(`sent with status ${response.status()}`);
await browser.close();
