// Decides which services the overview lists by their headline, and in which order.
import type { Alert, ReleaseSummary, ServiceSummary } from "./api.gen";
import { shareOf } from "./components/split";
import { isDown, troubledPrimaries } from "./primaries";
import { levelOf } from "./summary";

/** Most urgent first. */
const urgencies = ["users failing", "live warning", "waiting", "finished rollback"] as const;
type Urgency = (typeof urgencies)[number];

export type Headline = { service: string; summary: ReleaseSummary; urgency: Urgency };

/** Whether the headline is about a version that has lost its traffic. An outage has the same level. */
function isFinishedRollback(service: ServiceSummary) {
  const { state, canary_variant: canary, summary } = service.rollout ?? {};
  return state === "STATE_ROLLED_BACK" && summary?.variant === canary && !shareOf(service.traffic, canary);
}

function urgencyOf(service: ServiceSummary, summary: ReleaseSummary): Urgency {
  if (summary.users_failing) return "users failing";
  if (summary.level === "LEVEL_FAILED") return isFinishedRollback(service) ? "finished rollback" : "live warning";
  return summary.level === "LEVEL_WARNING" ? "live warning" : "waiting";
}

/** A service without a rollout has no summary, and a summary can lag behind the alarm. */
function outageHeadline({ service = "" }: Alert, summary?: ReleaseSummary): Headline {
  const generic: ReleaseSummary = { level: "LEVEL_FAILED", headline: "almost all requests fail" };
  return { service, summary: summary?.users_failing ? summary : generic, urgency: "users failing" };
}

/** Returns no headline unless a primary of the service is down or silent. */
function primaryHeadlines({ service = "", connections }: ServiceSummary): Headline[] {
  const [primary] = troubledPrimaries(connections);
  if (!primary) return [];
  const summary: ReleaseSummary = {
    level: isDown(primary) ? "LEVEL_FAILED" : "LEVEL_WARNING",
    headline: primary.problem,
  };
  return [{ service, summary, urgency: isDown(primary) ? "users failing" : "live warning" }];
}

const byUrgency = (a: Headline, b: Headline) =>
  urgencies.indexOf(a.urgency) - urgencies.indexOf(b.urgency) || levelOf(b.summary).rank - levelOf(a.summary).rank;

/** Whether a headline must be visible without expanding its list. */
export const isPressing = ({ urgency }: Headline) => urgency === "users failing" || urgency === "live warning";

const isOutage = (alarm: Alert) => alarm.source === "outage" && Boolean(alarm.service);

/**
 * Returns the services that need a person, those with an alarm that is only a notice, and the
 * alarms that the headlines of neither stand for.
 */
export function triage(services: ServiceSummary[], alarms: Alert[]) {
  const summaries = new Map(services.map(({ service, rollout }) => [service, rollout?.summary]));
  const isSummarized = (alarm: Alert) => alarm.kind === "KIND_RELEASE" && Boolean(summaries.get(alarm.service));
  const alarming = new Set(alarms.filter(isSummarized).map((alarm) => alarm.service));
  const primaries = services.flatMap(primaryHeadlines);
  const hasPrimaryHeadline = ({ service }: Alert) => primaries.some((headline) => headline.service === service);
  const outages = alarms.filter((alarm) => isOutage(alarm) && !hasPrimaryHeadline(alarm));
  const urgent = [...primaries, ...outages.map((alarm) => outageHeadline(alarm, summaries.get(alarm.service)))];
  const inOutage = new Set(urgent.map(({ service }) => service));
  const notices: Headline[] = [];
  for (const item of services) {
    const { service = "", rollout: { summary } = {} } = item;
    if (!summary || inOutage.has(service)) continue;
    const isListed = summary.needs_attention || summary.users_failing || alarming.has(service);
    if (!isListed) continue;
    const headline = { service, summary, urgency: urgencyOf(item, summary) };
    const needsPerson = summary.needs_attention || headline.urgency === "users failing";
    (needsPerson ? urgent : notices).push(headline);
  }
  const isSilentPrimary = (alarm: Alert) => alarm.source === "silent_primary" && hasPrimaryHeadline(alarm);
  return {
    urgent: urgent.sort(byUrgency),
    notices: notices.sort(byUrgency),
    otherAlarms: alarms.filter((alarm) => !isOutage(alarm) && !isSummarized(alarm) && !isSilentPrimary(alarm)),
  };
}
