import { call } from "../api";
import type { Condition, FlagRule, StatusReply, TargetingRule } from "../api.gen";
import { confirmAction } from "../components/dialog";
import { Search } from "../components/inputs";
import { Badge, Card, Empty } from "../components/layout";
import { Table } from "../components/table";
import { count, num, percent, share, sum } from "../format";
import { useParam } from "../router";
import { usePermissions } from "../session";

const symbols: Record<string, string> = { lt: "<", le: "<=", gt: ">", ge: ">=", eq: "=" };

function condition(c: Condition): string {
  if (c.negate) return `not (${condition({ ...c, negate: false })})`;
  const all = c.values ?? [];
  const values = all.slice(0, 8).join(", ") + (all.length > 8 ? ` (+${all.length - 8} more)` : "");
  if (c.segment) return `segment ${c.segment}`;
  if (c.flag) return `flag ${c.flag} is ${values}`;
  if (!c.attribute) return `${share(c.basis_points)} of ${c.bucketing?.attribute ?? "units"}`;
  const words = (c.operator ?? "IN")
    .replace(/^OPERATOR_(NUM_)?/, "")
    .toLowerCase()
    .split("_");
  return `${c.attribute} ${words.map((word) => symbols[word] ?? word).join(" ")} ${values}${c.ignore_case ? " (any case)" : ""}`;
}

function rule(r: TargetingRule) {
  const total = sum(r.split?.map((s) => s.weight) ?? []);
  const result = r.split?.map((s) => `${s.variant} ${percent((100 * num(s.weight)) / total)}`).join(", ") ?? r.variant;
  return (r.conditions ?? [r]).map(condition).join(" and ") + (result ? ` → ${result}` : "");
}

function describe(flag: FlagRule) {
  const points = 100 * num(flag.rollout_percent) + num(flag.rollout_fraction);
  const named = flag.values?.filter(({ variant, json }) => json !== variant && json !== JSON.stringify(variant)) ?? [];
  return [
    flag.prerequisites && `Requires ${flag.prerequisites.map(condition).join(" and ")}`,
    ...(flag.targeting ?? []).map(rule),
    points && `${share(points)} of units → ${flag.rollout_variant}`,
    flag.default_variant && `Default → ${flag.default_variant}`,
    ...named.map(({ variant, json = "" }) => `${variant} = ${json.length > 100 ? `${json.slice(0, 100)}…` : json}`),
  ]
    .filter(Boolean)
    .join("\n");
}

function confirmToggle(service: string, flag: FlagRule) {
  const disabled = !flag.disabled;
  const verb = disabled ? "Disable" : "Enable";
  const fallback = flag.type ? "Every request gets the default value." : "The flag stops routing requests.";
  confirmAction({
    title: `${verb} ${flag.flag}?`,
    verb,
    danger: disabled,
    effect: disabled ? `${fallback} Its rules are kept.` : "Its rules apply to requests again immediately.",
    async run() {
      await call("SetFlag", { rule: { ...flag, service, disabled }, expected_version: flag.version });
      return `${verb}d ${flag.flag}`;
    },
  });
}

function KillSwitch({ service, flag }: { service: string; flag: FlagRule }) {
  if (!usePermissions().change)
    return <Badge tone={flag.disabled ? "neutral" : "good"}>{flag.disabled ? "Disabled" : "Enabled"}</Badge>;
  return (
    <button
      type="button"
      class="switch"
      role="switch"
      aria-checked={!flag.disabled}
      aria-label={flag.flag}
      onClick={() => confirmToggle(service, flag)}
    />
  );
}

export function Flags({ service, status: { config, exposures = [] } }: { service: string; status: StatusReply }) {
  const [filter, setFilter] = useParam("flag");
  return (
    <Card title="Flags" actions={config?.flags && <Search name="Filter flags" value={filter} onChange={setFilter} />}>
      <Table
        rows={config?.flags?.filter((f) => f.flag?.toLowerCase().includes(filter.toLowerCase()))}
        id={(f) => f.flag}
        empty={
          config?.flags ? (
            <Empty title="No matching flags" />
          ) : (
            <Empty title="No flags">
              Create one with <code>dona flag set</code>
            </Empty>
          )
        }
        columns={[
          ["Flag", (f) => <strong>{f.flag}</strong>],
          ["Type", (f) => <code>{f.type?.replace("FLAG_TYPE_", "").toLowerCase() ?? "routing"}</code>],
          ["Rules", (f) => <span class={f.disabled ? "lines muted" : "lines"}>{describe(f) || "None"}</span>, "wide"],
          [
            "Exposures/min",
            (f) => count(sum(exposures.filter((e) => e.flag === f.flag).map((e) => e.count))),
            "number",
          ],
          ["Enabled", (f) => f.type !== "FLAG_TYPE_SEGMENT" && <KillSwitch service={service} flag={f} />, "end"],
        ]}
      />
    </Card>
  );
}
