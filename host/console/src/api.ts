import { type Methods, methods } from "./api.gen";
import { capitalize } from "./format";
import { token } from "./session";

export type Method = keyof Methods;
export type Request<M extends Method> = Methods[M]["request"];
export type Reply<M extends Method> = Methods[M]["reply"];

export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }

  /** Whether the previous response is still worth showing. */
  get transient() {
    return ["unavailable", "deadline_exceeded", "resource_exhausted", "canceled"].includes(this.code);
  }
}

type Violation = { field: string; description: string };
type Status = { code: string; message: string; details?: { debug?: { fieldViolations?: Violation[] } }[] };

/** Returns the label of the input that is named after a request's field, or else that field in words. */
function fieldLabel(field: string) {
  const name = field.replace(/\[\d+\]$/, "");
  const scope = document.querySelector("dialog") ?? document;
  const input = scope.querySelector<HTMLInputElement>(`[name="${CSS.escape(name)}"]`);
  const label = input?.ariaLabel ?? input?.labels?.[0]?.firstChild?.textContent;
  return label?.trim() || capitalize(name.replace(/[._]/g, " "));
}

/** The host's message starts with the field that it rejects, which the user knows only by its label. */
function fromStatus({ code, message, details = [] }: Status) {
  const [violation] = details.flatMap((detail) => detail.debug?.fieldViolations ?? []);
  return new ApiError(code, violation ? `${fieldLabel(violation.field)} ${violation.description}` : message);
}

function parseMessage(line: string) {
  const { result, error } = JSON.parse(line);
  if (error) throw fromStatus(error);
  return result;
}

function parseError(response: Response, text: string) {
  if (response.headers.get("Content-Type")?.startsWith("application/json")) return fromStatus(JSON.parse(text));
  return new ApiError(
    response.status >= 500 ? "unavailable" : "unknown",
    `HTTP ${response.status}: ${text.slice(0, 200)}`,
  );
}

async function post(method: Method, request: object, signal: AbortSignal) {
  // The relative URL also works behind a reverse proxy that adds a path prefix.
  const response = await fetch(`..${methods[method].path}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", ...(token.value && { Authorization: `Bearer ${token.value}` }) },
    body: JSON.stringify(request),
    signal,
  });
  if (!response.ok) throw parseError(response, await response.text());
  return response;
}

const asApiError = (error: unknown) =>
  error instanceof ApiError ? error : new ApiError("unavailable", "The host is not responding.");

/** Calls the public JSON API, and throws only ApiError. A stream is read to its end. */
export async function call<M extends Method>(method: M, request: Request<M>, timeoutMs = 70_000): Promise<Reply<M>> {
  try {
    const text = await (await post(method, request, AbortSignal.timeout(timeoutMs))).text();
    return methods[method].stream ? (text.split("\n").filter(Boolean).map(parseMessage) as Reply<M>) : JSON.parse(text);
  } catch (error) {
    throw asApiError(error);
  }
}

type Message<M extends Method> = Reply<M> extends (infer T)[] ? T : never;

/** Yields the messages of a stream as they arrive, and throws only ApiError. */
export async function* receive<M extends Method>(method: M, request: Request<M>, signal: AbortSignal) {
  try {
    const reader = (await post(method, request, signal)).body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines.filter(Boolean)) yield parseMessage(line) as Message<M>;
    }
  } catch (error) {
    throw asApiError(error);
  }
}

export const decodeBytes = (base64 = "") => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
export const decodeText = (base64 = "") => new TextDecoder().decode(decodeBytes(base64));
