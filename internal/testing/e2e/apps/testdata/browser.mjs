// Usage: node browser.mjs PUPPETEER_DIRECTORY CHROMIUM PORT
//
// Runs one headless Chromium for all visitors. Each POST describes one action, and the response
// has status 200 if it worked. Each visitor's proxy gets its own cookies and cache.
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";

const [directory, executablePath, port] = process.argv.slice(2);
const puppeteer = createRequire(`${directory}/`)("puppeteer-core");
const browser = await puppeteer.launch({
  executablePath,
  headless: "shell",
  pipe: true,
  timeout: 120_000,
  args: ["--no-sandbox", "--disable-gpu", "--disable-component-update", "--disable-features=HttpsUpgrades"],
});
const contexts = new Map();

// open fails unless the page, its scripts and its styles load, and the selector then matches.
async function open(page, { url, selector }) {
  const problems = [];
  page.on("response", (response) => {
    const kind = response.request().resourceType();
    const isOwn = new URL(response.url()).origin === new URL(url).origin;
    if (!isOwn || !["script", "stylesheet"].includes(kind)) return;
    const type = response.headers()["content-type"] ?? "text/css";
    if (response.status() >= 400) problems.push(`${response.url()} returned ${response.status()}`);
    if (kind === "stylesheet" && response.status() === 200 && !type.startsWith("text/css")) {
      problems.push(`${response.url()} has the type ${type}`);
    }
  });
  const response = await page.goto(url);
  if (response.status() >= 400) throw new Error(`status ${response.status()}`);
  if (problems.length > 0) throw new Error(problems[0]);
  await page.waitForSelector(selector);
}

async function logIn(page, { url, selector, user, password }) {
  await open(page, { url, selector: "[name=password]" });
  await page.type("[name=username]", user);
  await page.type("[name=password]", password);
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
  await page.waitForSelector(selector);
}

async function submit(page, step) {
  await open(page, step);
  const posted = page.waitForResponse((response) => response.request().method() === "POST");
  const [response] = await Promise.all([posted, page.click("form button")]);
  if (response.status() >= 400) throw new Error(`status ${response.status()}`);
}

// call sends a request from a page of another origin, and requires JSON that is not empty.
async function call(page, { url, body }) {
  const options = body ? { method: "POST", body, headers: { "Content-Type": "application/json" } } : {};
  await page.goto("http://frontend.test/");
  await page.evaluate(async (url, options) => {
    const response = await fetch(url, options);
    if (!response.ok) throw new Error(`status ${response.status}`);
    if (Object.keys(await response.json()).length === 0) throw new Error("the response is empty");
  }, url, options);
}

async function perform(step) {
  if (!contexts.has(step.proxy)) {
    contexts.set(step.proxy, await browser.createBrowserContext({ proxyServer: step.proxy }));
  }
  const page = await contexts.get(step.proxy).newPage();
  try {
    page.setDefaultTimeout(60_000);
    page.on("dialog", (dialog) => dialog.dismiss().catch(console.error));
    await { open, logIn, submit, call }[step.action](page, step);
  } finally {
    await page.close();
  }
}

createServer(async (request, response) => {
  try {
    await perform(await json(request));
    response.end();
  } catch (error) {
    response.writeHead(500).end(error.message);
  }
}).listen(port, "127.0.0.1", () => console.log("listening"));
