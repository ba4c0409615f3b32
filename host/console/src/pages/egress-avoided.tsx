// Why, where and until when gateways avoid a proxy.
import { useState } from "preact/hooks";
import type { Avoidance } from "../api.gen";
import { ShowAll } from "../components/layout";
import { clock, day, printable } from "../format";

const shownAtFirst = 3;

/** Adds the day unless it is today. */
export function until(time: string) {
  const ms = Date.parse(time);
  return `until ${day(ms) === day(Date.now()) ? "" : `${day(ms)}, `}${clock(ms)}`;
}

/** Describes what a ban applies to, unless that is just its site. */
export function banScope({ whole_routing, routing, client }: Avoidance) {
  const sites = whole_routing ? `for every site of routing ${routing}` : "";
  return printable([sites, client ? `for client ${client}` : ""].filter(Boolean).join(", "));
}

function describe(a: Avoidance) {
  const what = {
    KIND_BAN: `Banned${a.site ? ` by ${a.site}` : ""} ${banScope(a)}`.trim(),
    KIND_URL_CHECK: a.site
      ? `Not used for ${a.site} (checked with ${a.url})`
      : `Excluded from ${a.routing} by ${a.url}`,
    KIND_EJECTION: "Ejected",
    KIND_UNSPECIFIED: "Avoided",
  }[a.kind ?? "KIND_UNSPECIFIED"];
  const success = a.kind === "KIND_URL_CHECK" ? "until it passes" : "until a check or trial request succeeds";
  const end = a.until ? until(a.until) : success;
  return printable(`${what ?? "Avoided"} ${end}${a.reason ? `: ${a.reason}` : ""}`);
}

export function Avoidances({ avoided = [] }: { avoided?: Avoidance[] }) {
  const [expanded, setExpanded] = useState(false);
  const shown = avoided.slice(0, expanded ? undefined : shownAtFirst).map(describe);
  return (
    <>
      {shown.map((text) => (
        <p key={text} class="note">
          {text}
        </p>
      ))}
      {shown.length < avoided.length && <ShowAll total={avoided.length} onClick={() => setExpanded(true)} />}
    </>
  );
}
