import type { AnalysisResult, AuditEntry, RolloutDetail, RolloutStatus } from "../api.gen";
import { applicableChecks, checkName, checkValue } from "../checks";
import { Ago, Badge, Card, Empty, Loaded, Notice, Page, type Tone } from "../components/layout";
import {
  failedAfterPromotion,
  isLive,
  RolloutBadge,
  schedule,
  stateName,
  stateTone,
  transition,
} from "../components/rollout-state";
import { Split } from "../components/split";
import { Pager, Table } from "../components/table";
import { showEntry, Timeline } from "../components/timeline";
import { capitalize, duration, label, num, share } from "../format";
import { usePagedQuery, useQuery } from "../query";
import { rolloutLink, serviceLink } from "../router";
import { covers } from "../summary";
import { RolloutCharts } from "./rollout-charts";
import { AfterPromotion, RolloutComparison, SecondOpinions } from "./rollout-comparison";
import { StartButton } from "./rollout-start";
import { RolloutTests } from "./rollout-tests";
import { SummaryCard } from "./summary-card";

function stepProgress(
  status: RolloutStatus,
  index: number,
  lengthMs: number,
): { tone: Tone; done: number; text: string } {
  const at = num(status.step_index);
  const promoted = status.state === "STATE_PROMOTED" || failedAfterPromotion(status);
  if (index < at || (promoted && at === schedule(status).length - 1 && status.step_started_unix))
    return { tone: "good", done: 1, text: "Completed" };
  if (promoted) return { tone: "neutral", done: 0, text: "Skipped" };
  if (index > at || !status.step_started_unix) {
    const approval = schedule(status)[index]?.approval ? ", then approval" : "";
    return { tone: "neutral", done: 0, text: isLive(status) ? duration(lengthMs) + approval : "Not reached" };
  }
  const elapsed = isLive(status) ? Math.min(num(status.dwell_ms), lengthMs) : lengthMs;
  const text =
    status.state === "STATE_PROGRESSING" ? `${duration(elapsed)} of ${duration(lengthMs)}` : stateName(status);
  return { tone: stateTone(status), done: lengthMs ? elapsed / lengthMs : 1, text };
}

function Progress({ detail }: { detail: RolloutDetail }) {
  const { status = {}, spec, traffic, canary_basis_points: canary = 0 } = detail;
  const atEnd = [
    { variant: status.stable_variant, basis_points: 10000 - canary },
    { variant: status.canary_variant, basis_points: canary },
  ];
  return (
    <div class="columns">
      <Card title="Steps">
        <ol class="steps body">
          {schedule(status).map((step, index) => {
            const { tone, done, text } = stepProgress(status, index, 1000 * num(step.seconds ?? spec?.step_seconds));
            return (
              <li key={step.basis_points} class={tone}>
                <div class="bar">
                  <i style={{ width: `${100 * done}%` }} />
                </div>
                <b>{status.worker ? index + 1 : share(step.basis_points)}</b> <span>{text}</span>
              </li>
            );
          })}
        </ol>
      </Card>
      {!status.worker && (
        <Card title={detail.current ? "Traffic split" : "Weights at its end"}>
          <div class="body">
            {detail.current && !traffic ? (
              <span class="muted">Unknown</span>
            ) : (
              <Split service={status.service} canary={status.canary_variant} traffic={traffic ?? { shares: atEnd }} />
            )}
          </div>
        </Card>
      )}
    </div>
  );
}

function Verdict({ check: { verdict, advisory } }: { check: AnalysisResult }) {
  if (advisory) return <Badge tone="info">{`Advisory: ${label(verdict)}`}</Badge>;
  if (verdict === "VERDICT_PASS" || verdict === "VERDICT_BREACH")
    return <Badge tone={verdict === "VERDICT_PASS" ? "good" : "bad"}>{label(verdict)}</Badge>;
  return <Badge tone="warn">Missing</Badge>;
}

const decides = (check: AnalysisResult) => Number(check.verdict === "VERDICT_BREACH" && !check.advisory);

/** Shows when a check of an ended rollout was last measured. */
function ResultAge({ check, status }: { check: AnalysisResult; status: RolloutStatus }) {
  if (!status.ended_unix) return null;
  return (
    <>
      (measured <Ago ms={1000 * Number(check.checked_unix ?? status.ended_unix)} />
      {check.after_promotion && ", after the promotion"})
    </>
  );
}

function Checks({ status, promoted }: { status: RolloutStatus; promoted: boolean }) {
  const checks = applicableChecks(status);
  const wasPromoted = promoted || status.state === "STATE_PROMOTED" || failedAfterPromotion(status);
  const when = wasPromoted && !status.after_promotion ? " before the promotion" : "";
  const hasErrorRate = checks.some((check) => check.name === "built-in gate");
  const scope = hasErrorRate ? " The error rate covers one step, and counts only failures." : "";
  return (
    <Card title="Checks" note={`The last result of each check${when}.${scope}`}>
      <Table
        rows={checks.toSorted((a, b) => decides(b) - decides(a))}
        id={(c) => c.name}
        empty={<Empty title="No check results">Checks run while the canary receives traffic.</Empty>}
        columns={[
          [
            "Check",
            (c) => (
              <>
                <strong>
                  {c.provider === "built-in" || c.name?.startsWith("built-in ") ? capitalize(checkName(c)) : c.name}
                </strong>{" "}
                <span class="note">{c.provider}</span>
              </>
            ),
          ],
          ["Result", (c) => <Verdict check={c} />],
          ["Measured", (c) => c.has_value && <b>{checkValue(c)}</b>, "number"],
          ["Threshold", (c) => c.bound],
          [
            "Detail",
            (c) => (
              <span class="muted">
                {c.detail} <ResultAge check={c} status={status} />
              </span>
            ),
            "wide",
          ],
        ]}
      />
    </Card>
  );
}

function Explanation({ status, current, latest }: { status: RolloutStatus; current?: boolean; latest?: AuditEntry }) {
  const { summary, alarm, warnings = [] } = status;
  const advancing = status.state === "STATE_PROGRESSING" || status.state === "STATE_PENDING";
  // The promotion's evidence would contradict a warning that was raised after it.
  const warnedSince = status.state === "STATE_PROMOTED" && summary?.details;
  const explainsState = !advancing && !warnedSince;
  const evidence = latest && explainsState && (
    <button type="button" class="link" onClick={() => showEntry(latest)}>
      View evidence
    </button>
  );
  return (
    <>
      <SummaryCard status={status} current={current} link={evidence} />
      {alarm && !covers(summary, alarm) && <Notice tone="bad">{alarm}</Notice>}
      {warnings
        .filter((warning) => !covers(summary, warning))
        .map((warning) => (
          <Notice key={warning} tone="warn">
            {capitalize(warning)}
          </Notice>
        ))}
      {status.canary_flags && (
        <Notice tone="warn">
          These flags still route to {status.canary_variant}: {status.canary_flags.join(", ")}. Roll back to end all
          exposure.
        </Notice>
      )}
    </>
  );
}

const isTransition = (entry: AuditEntry) => entry.kind?.startsWith("rollout.");

function Report({ detail, status }: { detail: RolloutDetail; status: RolloutStatus }) {
  // The time range spares the host from scanning the rest of the log. The margin covers clock skew.
  const margin = 60_000;
  const after = status.worker ? undefined : detail.traffic_after_promotion;
  const events = usePagedQuery(
    "ListAuditEntries",
    {
      service: status.service,
      rollout_id: status.id,
      from_unix_ms: String(Math.max(0, num(detail.started_unix_ms) - margin)),
      to_unix_ms: detail.ended_unix_ms && String(num(detail.ended_unix_ms) + margin),
    },
    20,
  );
  return (
    <>
      <Explanation
        status={status}
        current={detail.current}
        latest={events.paging.index === 0 ? events.data?.entries?.find(isTransition) : undefined}
      />
      <RolloutTests status={status} />
      <Progress detail={detail} />
      {after && <RolloutCharts detail={detail} />}
      {after && <AfterPromotion traffic={after} status={status} />}
      {detail.comparison && !status.worker && <RolloutComparison comparison={detail.comparison} status={status} />}
      {detail.comparison && <SecondOpinions comparison={detail.comparison} />}
      {!after && !status.worker && <RolloutCharts detail={detail} />}
      <Checks status={status} promoted={Boolean(after)} />
      <Card title="Events">
        <Loaded query={events}>
          {({ entries }) =>
            entries ? (
              <Timeline entries={entries} />
            ) : (
              <Empty title="No events on this page">Archived events are available in the service's attestation.</Empty>
            )
          }
        </Loaded>
        <Pager paging={events.paging} />
      </Card>
    </>
  );
}

function NewerRollout({ service }: { service: string }) {
  const status = useQuery("GetRollout", { service }, 5000).data?.status;
  if (!status) return null;
  return (
    <Notice tone="info" action={<a href={rolloutLink(service, status.id)}>Open rollout</a>}>
      A newer rollout, <strong>{transition(status)}</strong>, {isLive(status) ? "is" : "was"}{" "}
      {stateName(status).toLowerCase()}.
    </Notice>
  );
}

export function Rollout({ service, id }: { service: string; id?: string }) {
  const query = useQuery("GetRollout", { service, id }, 1000);
  const { status, current, started_unix_ms: started, ended_unix_ms: ended } = query.data ?? {};
  // The apply that starts a rollout is audited in the same transaction, and so has the same time.
  const startEntry = { service, kinds: ["service.apply"], from_unix_ms: started, to_unix_ms: started };
  const reason = useQuery("ListAuditEntries", started ? startEntry : null, Infinity).data?.entries?.[0]?.detail?.reason;
  return (
    <Page
      title={status ? `${service} ${transition(status)}` : "Rollout"}
      parents={[
        ["Overview", "#/"],
        [service, serviceLink(service)],
      ]}
      badge={status && <RolloutBadge status={status} />}
      note={
        status && (
          <>
            Started <Ago ms={started} />
            {ended && ` · Ran for ${duration(num(ended) - num(started))}`} · {status.id}
            {reason && ` · Reason: ${reason}`}
          </>
        )
      }
      actions={current && <StartButton service={service} onlyIfPossible />}
    >
      {status && !current && <NewerRollout service={service} />}
      <Loaded query={query}>{(detail) => <Report detail={detail} status={detail.status ?? {}} />}</Loaded>
    </Page>
  );
}
