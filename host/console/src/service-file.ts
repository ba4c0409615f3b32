// Changes a service through the calls behind dona diff and dona apply.
import { call } from "./api";
import type { ApplyReply, ApplyRequest, ServiceChanges } from "./api.gen";

/** Splits a JSON object into the source text of its members. JSON.parse would round large numbers. */
export function splitObject(json = "{}") {
  const members = new Map<string, string>();
  let [depth, start, key] = [0, 0, ""];
  for (const { 0: token, index } of json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g)) {
    if (depth === 1 && start && (token === "," || token === "}")) {
      members.set(key, json.slice(start, index).trim());
      start = 0;
    } else if (depth === 1 && !start) {
      if (token === ":") start = index + 1;
      else if (token !== "}") key = JSON.parse(token);
    }
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
  }
  return members;
}

/** The reverse of splitObject. */
export const joinObject = (members: [key: string, json: string][]) =>
  `{${members.map(([key, json]) => `${JSON.stringify(key)}: ${json}`).join(", ")}}`;

/** Returns a request with one service file. It escapes the characters that JSON allows but YAML does not. */
export function serviceFile(service: string, members: [key: string, json: string][]): ApplyRequest {
  const content = joinObject([["service", JSON.stringify(service)], ...members]).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
  return { files: [{ name: "console", content }] };
}

export const problemText = ({ problems = [] }: ApplyReply) => problems.map((p) => p.message).join("\n");

export async function diff(request: ApplyRequest): Promise<ServiceChanges> {
  const reply = await call("Diff", request);
  if (!reply.services?.[0]) throw new Error(problemText(reply));
  return reply.services[0];
}

/**
 * Applies the revision that preview returns. A revision covers the whole service, so after any
 * concurrent change preview runs again, and it must throw if that change is a conflict.
 */
export async function apply(request: ApplyRequest, preview: () => Promise<ServiceChanges>) {
  let { service = "", revision = "" } = await preview();
  for (let retries = 5; ; retries--) {
    const reply = await call("Apply", { ...request, expected_revisions: { [service]: revision } });
    if (reply.services?.[0]) return reply.services[0];
    const latest = await preview();
    if (latest.revision === revision || retries === 0) throw new Error(problemText(reply));
    revision = latest.revision ?? "";
  }
}
