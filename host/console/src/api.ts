import { type Methods, methods } from "./api.gen";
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

function parseStream(text: string) {
  return text
    .split("\n")
    .filter(Boolean)
    .map((line) => {
      const { result, error } = JSON.parse(line);
      if (error) throw new ApiError(error.code, error.message);
      return result;
    });
}

function parseError(response: Response, text: string) {
  if (response.headers.get("Content-Type")?.startsWith("application/json")) {
    const { code, message } = JSON.parse(text);
    return new ApiError(code, message);
  }
  return new ApiError(
    response.status >= 500 ? "unavailable" : "unknown",
    `HTTP ${response.status}: ${text.slice(0, 200)}`,
  );
}

/** Calls the public JSON API, and throws only ApiError. A stream is read to its end. */
export async function call<M extends Method>(method: M, request: Request<M>, timeoutMs = 70_000): Promise<Reply<M>> {
  const { path, stream } = methods[method];
  try {
    // The relative URL also works behind a reverse proxy that adds a path prefix.
    const response = await fetch(`..${path}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", ...(token.value && { Authorization: `Bearer ${token.value}` }) },
      body: JSON.stringify(request),
      signal: AbortSignal.timeout(timeoutMs),
    });
    const text = await response.text();
    if (!response.ok) throw parseError(response, text);
    return (stream ? parseStream(text) : JSON.parse(text)) as Reply<M>;
  } catch (error) {
    throw error instanceof ApiError ? error : new ApiError("unavailable", "The host is not responding.");
  }
}

export const decodeBytes = (base64 = "") => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
export const decodeText = (base64 = "") => new TextDecoder().decode(decodeBytes(base64));
