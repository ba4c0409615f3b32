import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Caller } from "./api.gen";
import { Store } from "./store";
import { colorsKey } from "./version-colors";

const hour = 3_600_000;
const maxIdle = 12 * hour;

function deleteSession() {
  localStorage.removeItem("session");
  localStorage.removeItem(colorsKey);
}

// Tabs share the token through local storage. It is not a cookie, so the browser never attaches
// it to another site's request or sends it to another port.
function saved() {
  const [used, secret = ""] = localStorage.getItem("session")?.split(" ") ?? [];
  const idle = Date.now() - Number(used);
  if (idle < maxIdle) return { secret, idle };
  if (used !== undefined) deleteSession();
  return { secret: "", idle };
}

export const token = new Store(saved().secret);
let unsaved = false;

function followOtherTabs() {
  if (!unsaved && token.value !== saved().secret) token.set(saved().secret);
}
addEventListener("storage", (event) => {
  if (event.key === "theme" || event.key === colorsKey) return;
  unsaved = false;
  if (event.key === "session" && !event.newValue) localStorage.removeItem(colorsKey); // this tab may have added some since
  followOtherTabs();
});
addEventListener("pageshow", followOtherTabs);

/** Tries a token in this tab. It is saved only when the host has accepted it. */
export function signIn(secret: string) {
  unsaved = true;
  token.set(secret);
}

/** Saves or renews the sign-in after the host has accepted the token. */
export function keepSignIn() {
  followOtherTabs();
  if (token.value && (unsaved || saved().idle > hour)) localStorage.setItem("session", `${Date.now()} ${token.value}`);
  unsaved = false;
}

/** Deletes a token that the host has rejected, but not a different one that other tabs use. */
export function forgetSignIn() {
  if (token.value === saved().secret) deleteSession();
}

export function signOut() {
  deleteSession();
  token.set("");
}

export const CallerContext = createContext<Caller>({});

/** Decides which controls to show. The host enforces the permissions. */
export function permissions({ roles = [] }: Caller) {
  const admin = roles.includes("admin");
  return { admin, change: admin || roles.includes("deployer"), cluster: admin || roles.includes("viewer") };
}

export const usePermissions = () => permissions(useContext(CallerContext));
