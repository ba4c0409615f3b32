import type { AnalysisResult, RolloutStatus } from "./api.gen";
import { decimal, millis, num, percent } from "./format";

const builtIn = new Map([
  ["built-in gate", { name: "error rate", format: percent }],
  ["built-in latency", { name: "latency", format: millis }],
  ["built-in latency ratio", { name: "latency ratio", format: millis }],
]);

export const checkName = ({ name = "" }: AnalysisResult) => builtIn.get(name)?.name ?? name.replace(/^built-in /, "");
export const checkValue = ({ name = "", value }: AnalysisResult) => (builtIn.get(name)?.format ?? decimal)(num(value));

/** The checks of a rollout, without those that have no limit or only apply to steps that it has not reached. */
export function applicableChecks({ analysis = [], step_started_unix: stepStarted }: RolloutStatus) {
  return analysis.filter((check) => {
    const unlimited = check.cause === "CAUSE_NO_LIMIT";
    const notReached = !stepStarted && check.cause === "CAUSE_NOT_MEASURED";
    return !unlimited && !notReached;
  });
}
