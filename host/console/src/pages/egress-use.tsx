// The names of the host's answers to whether requests can get a proxy.
import type { ProxyCounts, ProxyStatus } from "../api.gen";
import { Badge, Stat, type Tone } from "../components/layout";
import { count, label } from "../format";

/** By ProxyStatus.Use without its prefix, in the order in which they are shown. */
export const uses: Record<string, [name: string, tone: Tone]> = {
  AVAILABLE: ["Available", "good"],
  BANNED: ["Banned", "warn"],
  EXCLUDED: ["Limited by a check", "warn"],
  EJECTED: ["Ejected", "warn"],
  UNASSIGNED: ["Unassigned", "info"],
  DRAINING: ["Draining", "info"],
  NO_GATEWAY: ["No running gateway", "bad"],
  NO_ROUTING: ["No enabled routing", "neutral"],
  UPSTREAM_DISABLED: ["Upstream disabled", "neutral"],
  NEW: ["New", "info"],
  SUSPECT: ["Suspect", "warn"],
  UNHEALTHY: ["Unhealthy", "bad"],
  EXTRACTED: ["Extracted", "neutral"],
  EXPIRED: ["Expired", "neutral"],
  DISABLED: ["Disabled", "neutral"],
};

export function UseBadge({ proxy: { use = "USE_UNSPECIFIED", state } }: { proxy: ProxyStatus }) {
  const [name, tone] = uses[use.replace("USE_", "")] ?? [label(state), "neutral"];
  return <Badge tone={tone}>{name}</Badge>;
}

export function UseBar({ counts: { by_use = {} } = {} }: { counts?: ProxyCounts }) {
  const present = Object.entries(uses).filter(([use]) => by_use[use]);
  if (!present.length) return <span class="muted">No proxies</span>;
  return (
    <div class="split">
      <div class="bar">
        {present.map(([use, [, tone]]) => (
          <i key={use} class={tone} style={{ flexGrow: String(by_use[use]) }} />
        ))}
      </div>
      <div class="legend">
        {present.map(([use, [name, tone]]) => (
          <span key={use}>
            <i class={tone} />
            {name} <b>{count(by_use[use])}</b>
          </span>
        ))}
      </div>
    </div>
  );
}

export function AvailableStat({ name, counts }: { name: string; counts?: ProxyCounts }) {
  if (!counts) return <Stat name={name} />;
  const { available, total, available_banned: banned } = counts;
  const note = banned ? `${count(banned)} of them banned at a site` : "For requests through a gateway";
  return (
    <Stat
      name={name}
      value={`${count(available)} of ${count(total)}`}
      note={note}
      tone={available ? undefined : "bad"}
    />
  );
}
