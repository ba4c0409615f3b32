import type { RolloutStatus, RolloutStatusState, RolloutStep } from "../api.gen";
import { label } from "../format";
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

export function RolloutBadge({ status }: { status: RolloutStatus }) {
  return <Badge tone={stateTone(status)}>{stateName(status)}</Badge>;
}
