import type { ComponentChildren } from "preact";
import type { ReleaseSummary, ReleaseSummaryAction, ReleaseSummaryEvidence, RolloutStatus } from "../api.gen";
import { Badge } from "../components/layout";
import { isLive } from "../components/rollout-state";
import { duration, printable } from "../format";
import { useQuery } from "../query";
import { rolloutLink } from "../router";
import { levelOf } from "../summary";
import { ReleaseActions } from "./rollout-actions";

export function LevelBadge({ summary }: { summary?: ReleaseSummary }) {
  const { name, tone } = levelOf(summary);
  return <Badge tone={tone}>{name}</Badge>;
}

function timeLeft({ seconds_left: estimate, summary }: RolloutStatus) {
  if (estimate) return ` · About ${duration(1000 * estimate)} left`;
  const least = summary?.min_seconds_left;
  return least ? ` · At least ${duration(1000 * least)} left` : "";
}

function Stage({ status }: { status: RolloutStatus }) {
  const stage = status.summary?.stage;
  if (!stage || !isLive(status)) return null;
  return (
    <span class="muted">
      Stage: {stage}
      {timeLeft(status)}
    </span>
  );
}

function Evidence({ lines }: { lines: ReleaseSummaryEvidence[] }) {
  return (
    <dl class="evidence">
      {lines.map(({ label, text, old_text: oldText }, index) => (
        <div key={index}>
          <dt>{printable(label)}</dt>
          <dd class={oldText ? undefined : "both"}>{printable(text)}</dd>
          {oldText && <dd class="old">{printable(oldText)}</dd>}
        </div>
      ))}
    </dl>
  );
}

/** Links to the newest rollout of the action's variant, which can be earlier than the given one. */
function ReportLink({ status, action }: { status: RolloutStatus; action: ReleaseSummaryAction }) {
  const { service } = status;
  const history = useQuery("ListRollouts", { service }, Infinity).data?.rollouts;
  const id = history?.find((rollout) => rollout.status?.canary_variant === action.variant)?.status?.id;
  return id ? <a href={rolloutLink(service, id)}>Open the report of {action.variant}</a> : null;
}

function Details({ status, summary }: { status: RolloutStatus; summary: ReleaseSummary }) {
  const afterPromotion = status.after_promotion && `After the promotion: ${status.after_promotion.summary}`;
  const texts = new Set([...(summary.details ?? []), status.reason, status.bake?.summary, afterPromotion]);
  return (
    <details>
      <summary>Details</summary>
      <ul>
        {[...texts].map((text, index) => text && <li key={index}>{printable(text)}</li>)}
        {summary.actions?.map(({ label, command }) => (
          <li key={command}>
            {printable(label)}: <code>{printable(command)}</code>
          </li>
        ))}
      </ul>
    </details>
  );
}

type Props = {
  status: RolloutStatus;
  /** Whether this is the service's newest rollout. */
  current?: boolean;
  /** Leads to more about this rollout, and stands for an action that shows its report. */
  link?: ComponentChildren;
};

/** The host's summary of a release: what is wrong, the evidence, what happens now, and what a person can do. */
export function SummaryCard({ status, current, link }: Props) {
  const { summary } = status;
  if (!summary) return null;
  const otherReport = summary.actions?.find(
    ({ kind, variant }) => kind === "KIND_REPORT" && variant && variant !== status.canary_variant,
  );
  const reportFirst = summary.actions?.[0]?.kind === "KIND_REPORT";
  const links = (
    <>
      {otherReport && <ReportLink key={status.id} status={status} action={otherReport} />}
      {link}
    </>
  );
  return (
    <section class="card release" aria-label="Release summary">
      <header class={levelOf(summary).tone}>
        <div class="row" role="status">
          <LevelBadge summary={summary} />
          <h2>
            <span class="muted">{status.service}:</span> {printable(summary.headline)}
          </h2>
        </div>
        <Stage status={status} />
      </header>
      {summary.evidence && <Evidence lines={summary.evidence} />}
      {summary.now && <p>{printable(summary.now)}</p>}
      <div class="row choices">
        {reportFirst && links}
        <ReleaseActions service={status.service} status={status} past={!current} />
        {!reportFirst && links}
      </div>
      <Details status={status} summary={summary} />
    </section>
  );
}
