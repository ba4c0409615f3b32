import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, call, type Method, type Reply, type Request } from "./api";
import { useHistoryState } from "./router";
import { Store } from "./store";

export type Query<T> = { data?: T; error?: ApiError };

/** The number of mounted queries whose last poll failed with a transient error. */
export const failing = new Store(0);

const refreshes = new Store(0);
export const refresh = () => refreshes.set(refreshes.value + 1);
document.addEventListener("visibilitychange", () => document.hidden || refresh());

/**
 * Polls a method while the tab is visible. Watches would each occupy one of the six
 * HTTP/1.1 connections that all tabs share. A null request disables the query.
 */
export function useQuery<M extends Method>(method: M, request: Request<M> | null, intervalMs = 2000): Query<Reply<M>> {
  const key = request && method + JSON.stringify(request);
  return usePolling(key, () => call(method, request ?? {}, 15_000), intervalMs);
}

/** Polls load, which may throw only ApiError. A new key discards the data, and a null key stops the polling. */
export function usePolling<T>(key: string | null, load: () => Promise<T>, intervalMs: number): Query<T> {
  const [state, setState] = useState<Query<T> & { key?: string }>({});

  useLayoutEffect(() => {
    if (!key) return;
    let timer = 0;
    let latest = 0;
    let last: Query<T> = {};
    const poll = async () => {
      clearTimeout(timer);
      const attempt = ++latest;
      const began = performance.now();
      const next = await load().then(
        (data) => ({ data }),
        (error: ApiError) => ({ error, data: error.transient ? last.data : undefined }),
      );
      if (attempt !== latest) return;
      last = next;
      setState({ ...next, key });
      // Slow calls are repeated less often, to spare a busy host.
      const delay = last.error ? 2000 : Math.max(intervalMs, Math.min(4 * (performance.now() - began), 10_000));
      if (delay < Infinity) timer = setTimeout(() => document.hidden || poll(), delay);
    };
    poll();
    const unsubscribe = refreshes.subscribe(poll);
    return () => {
      latest++;
      clearTimeout(timer);
      unsubscribe();
    };
  }, [key, intervalMs]);

  const current = state.key === key ? state : {};
  const transient = current.error?.transient;
  useLayoutEffect(() => {
    if (!transient) return;
    failing.set(failing.value + 1);
    return () => failing.set(failing.value - 1);
  }, [transient]);
  return current;
}

export type Paging = { index: number; size: number; previous?: () => void; next?: () => void };
type PagedMethod =
  "ListServiceSummaries" | "ListProxies" | "ListAuditEntries" | "ListFlagChanges" | "ListMissingCallers";

/** Polls one page of a list. Changing the request returns to the first page. */
export function usePagedQuery<M extends PagedMethod>(
  method: M,
  request: Request<M>,
  size: number,
  intervalMs?: number,
) {
  const key = JSON.stringify(request);
  // Lists that share a page differ in their method or in the fields of their request.
  const [visited, setVisited] = useHistoryState(`${method} ${Object.keys(request)}`, { key, tokens: [] as string[] });
  useLayoutEffect(() => {
    if (visited.key !== key && visited.tokens.length) setVisited({ key, tokens: [] });
  }, [key]);
  const wanted = visited.key === key ? visited.tokens : [];
  const latest = useQuery(method, { ...request, page_size: size, page_token: wanted.at(-1) }, intervalMs);
  // The old page stays until the new one arrives, because an empty list would lose the scroll position and the focus.
  const shown = useRef({ key, tokens: wanted, query: latest });
  const arrived = latest.data || latest.error;
  if (arrived || shown.current.key !== key) shown.current = { key, tokens: wanted, query: latest };
  const { tokens, query } = shown.current;
  const next = query.data?.next_page_token;
  const paging: Paging = {
    index: tokens.length,
    size,
    previous: tokens.length ? () => setVisited({ key, tokens: tokens.slice(0, -1) }) : undefined,
    next: next ? () => setVisited({ key, tokens: [...tokens, next] }) : undefined,
  };
  return { ...query, paging };
}
