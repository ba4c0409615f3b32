import type { ReleaseSummary, ReleaseSummaryAction, ReleaseSummaryLevel, RolloutStatus } from "./api.gen";
import type { Tone } from "./components/layout";
import { isLive } from "./components/rollout-state";

type Level = { name: string; tone: Tone; rank: number };

const levels: Partial<Record<ReleaseSummaryLevel, Level>> = {
  LEVEL_OK: { name: "OK", tone: "good", rank: 0 },
  LEVEL_NOTICE: { name: "Notice", tone: "info", rank: 1 },
  LEVEL_WARNING: { name: "Warning", tone: "warn", rank: 2 },
  LEVEL_FAILED: { name: "Failed", tone: "bad", rank: 3 },
};
const unknownLevel: Level = { name: "Status", tone: "neutral", rank: 0 };

export const levelOf = (summary?: ReleaseSummary) => (summary?.level && levels[summary.level]) ?? unknownLevel;

/** Masks the counts that change while an incident lasts, and the plural after them. Digits within names remain. */
const withoutCounts = (text = "") => text.replace(/ \d+(?:\.\d+)?(?:( [a-z]+?)s?\b)?/g, " #$1");

/**
 * Whether a warning or an alarm is one of a summary's details. Counts are ignored, because an alarm
 * is older than the summary by up to one tick of the host.
 */
export function covers(summary: ReleaseSummary | undefined, text: string) {
  return summary?.details?.some((detail) => withoutCounts(detail) === withoutCounts(text)) ?? false;
}

export const actionKey = ({ kind, variant, differences }: ReleaseSummaryAction) =>
  JSON.stringify([kind, variant, differences?.toSorted()]);

/** What a confirmation depends on. It excludes the counts, which grow with every request. */
function situation(status: RolloutStatus, { kind }: ReleaseSummaryAction) {
  const { level, headline, variant } = status.summary ?? {};
  const phase = isLive(status) ? "live" : status.state;
  const step = kind === "KIND_APPROVE" ? status.step_index : undefined;
  return JSON.stringify([status.id, phase, step, level, variant, withoutCounts(headline)]);
}

/** Whether the host still offers an action, for the same release and the same finding. */
export function stillOffered(action: ReleaseSummaryAction, shown: RolloutStatus, now: RolloutStatus = {}) {
  const offered = now.summary?.actions?.some((other) => actionKey(other) === actionKey(action)) ?? false;
  return offered && situation(now, action) === situation(shown, action);
}
