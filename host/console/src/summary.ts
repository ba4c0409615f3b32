import type { ReleaseAction, ReleaseActions, ReleaseSummary, ReleaseSummaryLevel } from "./api.gen";
import type { Tone } from "./components/layout";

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

export const actionKey = ({ control, weights }: ReleaseAction) =>
  JSON.stringify(weights ?? { ...control, differences: control?.differences?.toSorted() });

/**
 * Whether the host still offers an action with the same effect and, if it was recommended, for the
 * same finding. That excludes the finding's counts, which grow with every request.
 */
export function stillOffered(shown: ReleaseAction, { actions = [] }: ReleaseActions) {
  const now = actions.find((action) => actionKey(action) === actionKey(shown));
  const sameFinding = !shown.finding || withoutCounts(now?.finding) === withoutCounts(shown.finding);
  return now?.effect === shown.effect && sameFinding;
}
