import { type ApiError, call } from "../api";
import type { FlagRule } from "../api.gen";
import { confirmAction } from "../components/dialog";
import { Badge, Facts } from "../components/layout";
import { served, type Unavailable } from "../flags";
import { usePermissions } from "../session";

const currentRule = async (service: string, key?: string) =>
  (await call("GetStatus", { service })).config?.flags?.find((f) => f.flag === key);

/** Disables the flag's current definition, so that a concurrent edit neither blocks this nor is lost. */
async function disable(service: string, key?: string, reason?: string, retries = 5): Promise<void> {
  const flag = await currentRule(service, key);
  if (!flag) throw new Error(`${key} has been deleted.`);
  await call("SetFlag", { rule: { ...flag, service, disabled: true }, expected_version: flag.version, reason }).catch(
    async (error: ApiError) => {
      const mayRetry = retries > 0 && error.code === "failed_precondition";
      if (!mayRetry || (await currentRule(service, key))?.version === flag.version) throw error;
      return disable(service, key, reason, retries - 1);
    },
  );
}

export const positions = (flag: FlagRule, unavailable: Unavailable) => ({
  "When enabled": served(flag, true, unavailable),
  "When disabled": served(flag, false),
});

type Props = { service: string; flag: FlagRule; unavailable: Unavailable };

function confirmToggle({ service, flag, unavailable }: Props) {
  const disabled = !flag.disabled;
  const verb = disabled ? "Disable" : "Enable";
  confirmAction({
    title: `${verb} ${flag.flag}?`,
    verb,
    danger: disabled,
    askReason: true,
    effect: disabled ? "Its rules are kept, but no longer apply." : "Its rules apply to requests again immediately.",
    children: <Facts items={positions(flag, unavailable)} />,
    async run(reason) {
      if (disabled) await disable(service, flag.flag, reason);
      else await call("SetFlag", { rule: { ...flag, service, disabled }, expected_version: flag.version, reason });
      return `${verb}d ${flag.flag}`;
    },
  });
}

export function KillSwitch(props: Props) {
  const { flag } = props;
  if (!usePermissions().change)
    return <Badge tone={flag.disabled ? "neutral" : "good"}>{flag.disabled ? "Disabled" : "Enabled"}</Badge>;
  return (
    <button
      type="button"
      class="switch"
      role="switch"
      aria-checked={!flag.disabled}
      aria-label={flag.flag}
      onClick={() => confirmToggle(props)}
    />
  );
}
