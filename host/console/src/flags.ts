import { type ApiError, call } from "./api";
import type { FlagDetail, FlagRule } from "./api.gen";
import { num, plural, share } from "./format";

export const segmentPrefix = "segment:";
export const isSegment = (key = "") => key.startsWith(segmentPrefix);
export const flagName = (key = "") => key.replace(segmentPrefix, "");
export const flagType = (rule: FlagRule) => rule.type?.replace("FLAG_TYPE_", "").toLowerCase() ?? "routing";

/** Returns a flag or segment with its definition, or undefined if it does not exist. */
export async function loadFlag(service: string, flag: string): Promise<FlagDetail | undefined> {
  try {
    return (await call("ListFlags", { service, flag })).flags?.[0];
  } catch (error) {
    if ((error as ApiError).code !== "not_found") throw error;
  }
}

function result(rule: FlagRule, variant?: string) {
  if (!rule.type) return variant ? `variant ${variant}` : "normal routing";
  const json = rule.values?.find((v) => v.variant === variant)?.json;
  if (!json) return "the default in your code";
  return json.length > 60 ? `${json.slice(0, 60)}…` : json;
}

/** The variants of a routing flag that nobody gets, with the host's reasons. */
export type Unavailable = FlagDetail["unavailable_variants"];

const describeUnavailable = (unavailable: Unavailable = {}) =>
  Object.entries(unavailable).map(([variant, reason]) => `Nobody gets ${variant}, which ${reason}`);

/** Summarizes what a flag serves. It only counts the rules, because the host alone formats them. */
export function served(rule: FlagRule, enabled: boolean, unavailable: Unavailable = {}) {
  if (!enabled) return defined(rule, false);
  const hasPercentage = !Object.hasOwn(unavailable, rule.rollout_variant ?? "");
  const effective = hasPercentage ? rule : { ...rule, rollout_percent: 0, rollout_fraction: 0 };
  return [defined(effective, true), ...describeUnavailable(unavailable)].join(". ");
}

function defined(rule: FlagRule, enabled: boolean) {
  const rules = rule.targeting && plural(rule.targeting.length, "rule");
  if (isSegment(rule.flag)) return rules ?? "No rules";
  const points = 100 * num(rule.rollout_percent) + num(rule.rollout_fraction);
  const fallback = result(rule, rule.default_variant);
  const stages = [rules, points && `${result(rule, rule.rollout_variant)} for ${share(points)} of users`].filter(
    Boolean,
  );
  if (!enabled || !stages.length) return `Always ${fallback}`;
  if (points === 10000 && !rules && !rule.prerequisites) return `Always ${result(rule, rule.rollout_variant)}`;
  const condition = rule.prerequisites ? `With ${plural(rule.prerequisites.length, "prerequisite")} met: ` : "";
  return `${condition}${stages.join(", then ")}; otherwise ${fallback}`;
}
