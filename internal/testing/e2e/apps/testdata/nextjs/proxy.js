import { NextResponse } from "next/server";

// CHANGE selects what the team has changed, so that most releases can share a build.
export function proxy(request) {
  const redirect = (target, status) => NextResponse.redirect(new URL(target, process.env.SITE), status);
  const path = request.nextUrl.pathname;
  const change = process.env.CHANGE;
  if (path === "/signin") return redirect(process.env.LOGIN_URL ?? "/login", 307);
  if (change === "home-redirects" && path === "/") return redirect("/products", 307);
  if (change === "moved-page" && path === "/pricing") return redirect("/plans", 308);
  if (change === "login-required" && path === "/products") return redirect("/login", 307);
}
