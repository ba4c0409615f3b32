import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Caller } from "./api.gen";
import { Store } from "./store";

// The token is not a cookie, so the browser never attaches it to another site's request.
export const token = new Store(sessionStorage.getItem("token") ?? "");
token.subscribe((value) => sessionStorage.setItem("token", value));

export const CallerContext = createContext<Caller>({});

/** Decides which controls to show. The host enforces the permissions. */
export function permissions({ roles = [] }: Caller) {
  const admin = roles.includes("admin");
  return { admin, change: admin || roles.includes("deployer"), cluster: admin || roles.includes("viewer") };
}

export const usePermissions = () => permissions(useContext(CallerContext));
