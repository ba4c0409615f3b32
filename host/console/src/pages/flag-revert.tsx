import { useState } from "preact/hooks";
import { call } from "../api";
import type { FlagChange, FlagDetail } from "../api.gen";
import { Comparison } from "../components/definition";
import { Confirm } from "../components/dialog";
import { Notice } from "../components/layout";
import { flagName } from "../flags";

type Props = { service: string; flag: string; detail?: FlagDetail; change: FlagChange; latest: FlagChange };

const switchLine = /^disabled: true\n?/m;
const isDisabled = (yaml = "") => switchLine.test(yaml);

function withSwitch(yaml: string | undefined, disabled: boolean) {
  const rest = yaml?.replace(switchLine, "") ?? "";
  return disabled ? `${rest}disabled: true\n` : rest || "{}\n";
}

/** Undoes the latest change, or restores the definition after an earlier one. */
export function Revert({ service, flag, detail, change, latest }: Props) {
  const [moveSwitch, setMoveSwitch] = useState(false);
  const [to, definition] = change.number === latest.number ? [undefined, change.before] : [change.number, change.after];
  const wasOff = isDisabled(latest.after ?? latest.before);
  const differs = wasOff !== isDisabled(definition);
  // Undoing the change that enabled a flag disables it, and a deleted flag has no switch to keep on.
  const mustDisable = differs && !wasOff && (to === undefined || !latest.after);
  const keepsSwitch = differs && !mustDisable && !moveSwitch;
  const after = keepsSwitch ? withSwitch(definition, wasOff) : definition;
  const disables = !wasOff && isDisabled(after) && Boolean(latest.after);
  const changesNothing = keepsSwitch && Boolean(latest.after) && after === withSwitch(latest.after, wasOff);
  async function run(reason?: string) {
    const moves = { enable: moveSwitch && wasOff, keep_enabled: keepsSwitch && !wasOff };
    const { notes = [] } = await call("RevertFlag", {
      service,
      flag,
      to,
      reason,
      expected_change: latest.number,
      ...moves,
    });
    return [`Reverted ${flagName(flag)}`, ...notes].join("; ");
  }
  return (
    <Confirm
      title={`Revert ${flagName(flag)}?`}
      verb={disables ? "Revert and disable" : "Revert"}
      danger={disables}
      wide
      askReason
      disabled={changesNothing}
      effect={`The earlier definition applies immediately, as a new change.${detail?.info?.server_only ? " The flag stays server-only." : ""}`}
      run={run}
    >
      {differs && !mustDisable && (
        <label class="check">
          <input
            type="checkbox"
            checked={moveSwitch}
            onChange={(event) => setMoveSwitch(event.currentTarget.checked)}
          />
          {wasOff ? "Enable the flag; otherwise it stays disabled" : "Disable the flag; otherwise it stays enabled"}
        </label>
      )}
      {disables && <Notice tone="warn">This turns the flag off. Its rules will no longer apply.</Notice>}
      {changesNothing && <Notice tone="info">That definition differs only in its switch.</Notice>}
      <Comparison before={latest.after} after={after} />
    </Confirm>
  );
}
