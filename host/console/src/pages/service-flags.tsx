import { type ApiError, call } from "../api";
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

const shorten = (json = "") => (json.length > 100 ? `${json.slice(0, 100)}…` : json);
const isGenerated = (variant = "") => /^value-[0-9a-f]{8}$/.test(variant);

/** Shows a value instead of its generated name. */
function valueLabel(flag: FlagRule, variant?: string) {
  return (isGenerated(variant) && shorten(flag.values?.find((v) => v.variant === variant)?.json)) || variant;
}

function rule(flag: FlagRule, r: TargetingRule) {
  const total = sum(r.split?.map((s) => s.weight) ?? []);
  const result =
    r.split?.map((s) => `${valueLabel(flag, s.variant)} ${percent((100 * num(s.weight)) / total)}`).join(", ") ??
    valueLabel(flag, r.variant);
  return (r.conditions ?? [r]).map(condition).join(" and ") + (result ? ` → ${result}` : "");
}

function describe(flag: FlagRule) {
  const points = 100 * num(flag.rollout_percent) + num(flag.rollout_fraction);
  const named =
    flag.values?.filter(
      ({ variant, json }) => !isGenerated(variant) && json !== variant && json !== JSON.stringify(variant),
    ) ?? [];
  return [
    flag.prerequisites && `Requires ${flag.prerequisites.map(condition).join(" and ")}`,
    ...(flag.targeting ?? []).map((r) => rule(flag, r)),
    points && `${share(points)} of units → ${valueLabel(flag, flag.rollout_variant)}`,
    flag.default_variant && `Default → ${valueLabel(flag, flag.default_variant)}`,
    ...named.map(({ variant, json }) => `${variant} = ${shorten(json)}`),
  ]
    .filter(Boolean)
    .join("\n");
}

/** Disables the flag's current definition, so that a concurrent edit neither blocks this nor is lost. */
async function disable(service: string, key?: string, retries = 5): Promise<void> {
  const flag = (await call("GetStatus", { service })).config?.flags?.find((f) => f.flag === key);
  if (!flag) throw new Error(`${key} has been deleted.`);
  await call("SetFlag", { rule: { ...flag, service, disabled: true }, expected_version: flag.version }).catch(
    (error: ApiError) => {
      if (retries === 0 || !error.message.includes("expected_version")) throw error;
      return disable(service, key, retries - 1);
    },
  );
}

function confirmToggle(service: string, flag: FlagRule) {
  const disabled = !flag.disabled;
  const verb = disabled ? "Disable" : "Enable";
  const value = flag.values?.find((v) => v.variant === flag.default_variant);
  const fallback = flag.type
    ? `Every request gets the default value${value ? `, which is ${shorten(value.json)}` : " from your code"}.`
    : "The flag stops routing requests.";
  confirmAction({
    title: `${verb} ${flag.flag}?`,
    verb,
    danger: disabled,
    effect: disabled ? `${fallback} Its rules are kept.` : "Its rules apply to requests again immediately.",
    async run() {
      if (disabled) await disable(service, flag.flag);
      else await call("SetFlag", { rule: { ...flag, service, disabled }, expected_version: flag.version });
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
