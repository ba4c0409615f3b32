import { call } from "../api";
import type { ControlRolloutRequestAction, RolloutStatus } from "../api.gen";
import { confirmAction } from "../components/dialog";
import { isLive, schedule, stateName } from "../components/rollout-state";
import { num, share } from "../format";
import { showPreview } from "./rollout-preview";

type Action = { action: ControlRolloutRequestAction; verb: string; offered?: boolean; effect: string; look?: string };

function actions(status: RolloutStatus): Action[] {
  const { state, canary_variant: canary, stable_variant: stable, awaiting_approval: awaiting } = status;
  const next = schedule(status)[num(status.step_index) + 1];
  const live = isLive(status);
  return [
    {
      action: "ACTION_APPROVE",
      verb: "Approve",
      look: "primary",
      offered: awaiting,
      effect: `If its checks still pass, ${canary} ${next ? `advances to ${share(next.basis_points)} of the traffic` : "is promoted"}.`,
    },
    {
      action: "ACTION_RESUME",
      verb: "Resume",
      look: "primary",
      offered: state === "STATE_PAUSED" && !awaiting,
      effect: "The rollout continues from its current step.",
    },
    {
      action: "ACTION_PAUSE",
      verb: "Pause",
      offered: live && state !== "STATE_PAUSED",
      effect: "The rollout stays at its current step until you resume it.",
    },
    {
      action: "ACTION_PROMOTE_ALL",
      verb: "Promote",
      offered: live && state !== "STATE_PENDING",
      effect: `${canary} receives all traffic immediately. The remaining steps and checks are skipped.`,
    },
    {
      action: "ACTION_ABORT",
      verb: "Abort",
      offered: live,
      effect: `Traffic returns to ${stable}. ${canary} is not quarantined, so flags can still route to it.`,
    },
    {
      action: "ACTION_ROLLBACK",
      verb: "Roll back",
      look: "bad",
      offered: live || state === "STATE_PROMOTED" || state === "STATE_ABORTED",
      effect: `All traffic returns to ${stable}. ${canary} is quarantined, so flags stop routing to it too.`,
    },
  ];
}

function confirmControl(shown: RolloutStatus, { action, verb, effect }: Action) {
  const { service } = shown;
  confirmAction({
    title: `${verb} ${service} ${shown.canary_variant}?`,
    effect,
    verb,
    askReason: true,
    danger: action === "ACTION_ROLLBACK",
    async run(reason) {
      // ControlRollout acts on the newest rollout, and the dialog may have been open for a while.
      const { status: now = {} } = await call("GetRollout", { service });
      if (now.id !== shown.id || (action === "ACTION_APPROVE" && now.step_index !== shown.step_index)) {
        throw new Error("The rollout changed while this dialog was open. Cancel and review it again.");
      }
      const after = await call("ControlRollout", { service, action, reason });
      return after.alarm ?? `The rollout of ${service} is ${stateName(after).toLowerCase()}`;
    },
  });
}

export function RolloutActions({ status }: { status: RolloutStatus }) {
  return (
    <>
      {isLive(status) && (
        <button type="button" onClick={() => showPreview(status)}>
          Preview
        </button>
      )}
      {actions(status).map(
        (a) =>
          a.offered && (
            <button key={a.action} type="button" class={a.look} onClick={() => confirmControl(status, a)}>
              {a.verb}
            </button>
          ),
      )}
    </>
  );
}
