import type { RolloutStatus, RolloutStatusState, RolloutStep } from "../api.gen";
import { checkName } from "../checks";
import { capitalize, label, num, share } from "../format";
import { Badge, type Tone } from "./layout";

const tones: Partial<Record<RolloutStatusState, Tone>> = {
  STATE_PROGRESSING: "info",
  STATE_HOLDING: "warn",
  STATE_PAUSED: "warn",
  STATE_PROMOTED: "good",
  STATE_ROLLED_BACK: "bad",
  STATE_ABORTED: "bad",
};
const liveStates: RolloutStatus["state"][] = ["STATE_PENDING", "STATE_PROGRESSING", "STATE_HOLDING", "STATE_PAUSED"];

export const isLive = (status?: RolloutStatus) => liveStates.includes(status?.state);
export const liveCanary = (status?: RolloutStatus) => (isLive(status) ? status?.canary_variant : undefined);
export const stateTone = (status: RolloutStatus) => (status.state && tones[status.state]) ?? "neutral";
export const stateName = (status: RolloutStatus) =>
  status.awaiting_approval ? "Awaiting approval" : label(status.state);
export const transition = (status: RolloutStatus) => `${status.stable_variant} → ${status.canary_variant}`;
export const schedule = (status: RolloutStatus): RolloutStep[] =>
  status.schedule ?? status.steps?.map((step) => ({ basis_points: 100 * step })) ?? [];

const stepShare = (status: RolloutStatus) => share(schedule(status)[num(status.step_index)]?.basis_points);

/** Whether the host rolled the canary back during its bake or standby time. */
export const failedAfterPromotion = ({ state, cause }: RolloutStatus) =>
  state === "STATE_ROLLED_BACK" && cause === "CAUSE_BREACH_AFTER_PROMOTION";

/** One sentence on why the rollout is in its state. */
export function explanation(status: RolloutStatus) {
  const { state, canary_variant: canary, analysis = [], reason = "" } = status;
  const step = stepShare(status);
  const missing = analysis.filter((check) => check.verdict === "VERDICT_MISSING" && !check.advisory);
  if (status.awaiting_approval)
    return `${canary} completed ${status.worker ? "this" : `the ${step}`} step and needs approval to continue.`;
  if (state === "STATE_HOLDING" && missing.length && !status.alarm) {
    const causes = missing.map((check) => `the ${checkName(check)} check has no verdict (${check.detail})`);
    return `${canary} is holding${status.worker ? "" : ` at ${step}`} because ${causes.join(" and ")}.`;
  }
  return reason.startsWith(stateName(status).toLowerCase()) ? capitalize(reason) : `${stateName(status)}: ${reason}`;
}

export function RolloutBadge({ status }: { status: RolloutStatus }) {
  return <Badge tone={stateTone(status)}>{stateName(status)}</Badge>;
}
