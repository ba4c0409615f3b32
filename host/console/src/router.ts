import { useState } from "preact/hooks";
import { signIn } from "./session";
import { Store, useStore } from "./store";

function read() {
  const key = /^#key=(\w+)$/.exec(location.hash)?.[1]; // the link that dona ui prints
  if (key) {
    signIn(key);
    history.replaceState(null, "", "#/");
  }
  const [path = "", query] = location.hash.replace(/^#\/?/, "").split("?");
  return { path, params: new URLSearchParams(query) };
}

export const route = new Store(read());
addEventListener("hashchange", () => route.set(read()));

/** A filter that is kept in the URL, so that it survives a reload and can be shared. */
export function useParam(name: string): [string, (value: string) => void] {
  const set = (value: string) => {
    const { path, params } = read();
    if (value) params.set(name, value);
    else params.delete(name);
    history.replaceState(history.state, "", `#/${path}${params.size ? `?${params}` : ""}`);
    route.set(read());
  };
  return [useStore(route).params.get(name) ?? "", set];
}

/** State that is kept in the browser's history entry, so that it survives Back and a reload. */
export function useHistoryState<T>(name: string, initial: T): [T, (value: T) => void] {
  const [value, setValue] = useState<T>(history.state?.[name] ?? initial);
  const set = (next: T) => {
    history.replaceState({ ...history.state, [name]: next }, "");
    setValue(next);
  };
  return [value, set];
}

export const serviceLink = (service = "") => `#/services/${service}`;
export const rolloutLink = (service = "", id = "") => `${serviceLink(service)}/rollouts/${id}`;
export const flagLink = (service = "", key = "") => `${serviceLink(service)}/flags/${key}`;
