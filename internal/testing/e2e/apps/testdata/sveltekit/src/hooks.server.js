import { redirect, text } from "@sveltejs/kit";

// The address of the seventh visitor.
const scraper = "127.0.1.7";

// CHANGE selects what the team has changed, so that the releases can share a build.
export function handle({ event, resolve }) {
  const path = event.url.pathname;
  const change = process.env.CHANGE;
  const isScraper = event.request.headers.get("X-Forwarded-For") === scraper;
  if (change === "blocked-scraper" && isScraper) return text("Forbidden", { status: 403 });
  if (change === "limited-scraper" && isScraper) return text("Slow down", { status: 429 });
  if (change === "blocked-dot-files" && path.startsWith("/.")) return text("Not found", { status: 404 });
  if (change === "page-throws" && path === "/products") throw new Error("no such column: price");
  if (change === "redirect-loop" && path === "/products") redirect(308, "/products/");
  return resolve(event);
}
