import type {
  Cohort,
  ComparedTraffic,
  Comparison,
  RolloutStatus,
  SymptomCount,
  TrafficAfterPromotion,
} from "../api.gen";
import { Badge, Card, Empty } from "../components/layout";
import { isLive } from "../components/rollout-state";
import { Table } from "../components/table";
import { count, duration, errorRate, latency, type Numeric, num, plural } from "../format";

type Row = ComparedTraffic & { name?: string; wholeService?: boolean };
type Side = { row: Row; cohort?: Cohort };

const rateOf = (cohort: Cohort | undefined, symptom?: string) =>
  num(cohort?.symptoms?.find((s) => s.symptom === symptom)?.requests) / (num(cohort?.requests) || 1);

/** Counts people as the host's reasons do. Without exact counts, only the whole service has an estimate. */
function visitors({ row, cohort }: Side): { total: Numeric; having: (s: SymptomCount) => Numeric } | undefined {
  if (row.canary?.visitors || row.stable?.visitors) return { total: cohort?.visitors, having: (s) => s.visitors };
  if (row.wholeService && cohort?.sticky_clients) return { total: cohort.clients, having: (s) => s.clients?.[0] };
}

function Observed({ row, cohort = {}, isCause }: Side & { isCause?: (symptom?: string) => boolean }) {
  const { requests, p50_us: p50, p90_us: p90, p99_us: p99, symptoms = [] } = cohort;
  const people = visitors({ row, cohort });
  return (
    <div>
      {plural(requests, "request")}{" "}
      <span class="note">
        {people && ` · ${plural(people.total, "visitor")}`}
        {p50 && ` · p50 ${latency(p50)} · p90 ${latency(p90)}`}
        {p99 && ` · p99 ${latency(p99)}`}
      </span>
      {symptoms.map((s) => (
        <div key={s.symptom}>
          <Badge tone={isCause?.(s.symptom) ? "bad" : "neutral"}>{s.symptom ?? ""}</Badge>
          {` ${count(s.requests)} of ${plural(requests, "request")} (${errorRate(s.requests, requests)})`}
          {people && ` · ${count(people.having(s))} of ${plural(people.total, "visitor")}`}
        </div>
      ))}
    </div>
  );
}

/** A visitor's first request after an assignment, if some lost their session on leaving the canary. */
function lostSessions({ after_stable, after_canary }: Comparison): Row[] {
  const lost = after_canary?.stable?.symptoms?.some((s) => s.symptom === "redirect" || s.symptom === "denied");
  if (!lost) return [];
  return [
    { ...after_stable, name: "First request after stable" },
    { ...after_canary, name: "First request after canary" },
  ];
}

/** The routes on which a proxy repeated a request on stable, after the canary's response had a symptom. */
export function SecondOpinions({ comparison }: { comparison: Comparison }) {
  const rows = comparison.second_opinions?.filter((row) => num(row.differed) + num(row.agreed) > 0) ?? [];
  if (rows.length === 0) return null;
  return (
    <Card title="Second opinions" note="Requests that a proxy repeated on stable after they failed on the canary.">
      <Table
        rows={rows}
        id={(row) => row.route ?? ""}
        empty={null}
        columns={[
          ["Route", (row) => (row.route ? <code>{row.route}</code> : <strong>All routes</strong>)],
          ["Canary worked", (row) => count(row.normal)],
          ["Only stable worked", (row) => count(row.differed)],
          ["Neither worked", (row) => count(row.agreed)],
        ]}
      />
    </Card>
  );
}

/** What callers saw from the promotion until the standby stopped. */
export function AfterPromotion({ traffic, status }: { traffic: TrafficAfterPromotion; status: RolloutStatus }) {
  const rows: Row[] = [{ ...traffic.all, name: "All requests" }, ...(traffic.routes ?? [])];
  const used = rows.filter((row) => num(row.stable?.requests) + num(row.canary?.requests) > 0);
  if (used.length === 0 && !traffic.continues) return null;
  const period = duration(num(traffic.until_unix_ms) - num(traffic.promoted_unix_ms));
  const scope = traffic.continues
    ? `${period} so far, and for as long as the standby is kept.`
    : `The first ${period}.`;
  const isFailure = (symptom?: string) => symptom === "failure";
  return (
    <Card title="After the promotion" note={traffic.routes ? `${scope} The routes show sampled requests.` : scope}>
      <Table
        rows={used}
        id={(row) => row.name ?? row.route}
        empty={<Empty title="No requests yet">No caller has reported a request since the promotion.</Empty>}
        columns={[
          ["Traffic", (row) => (row.name ? <strong>{row.name}</strong> : <code>{row.route}</code>)],
          [`${traffic.stable_variant} (old)`, (row) => <Observed row={row} cohort={row.stable} isCause={isFailure} />],
          [`${status.canary_variant} (new)`, (row) => <Observed row={row} cohort={row.canary} isCause={isFailure} />],
        ]}
      />
    </Card>
  );
}

/** What callers saw of stable and of the canary, in all and on the busiest routes. */
export function RolloutComparison({ comparison, status }: { comparison: Comparison; status: RolloutStatus }) {
  const { all, unidentified, routes = [], rejected_routes: rejected = [], accepted } = comparison;
  const [, named, route] = /^([^:]+)(?::(.*))?$/s.exec(status.difference ?? "") ?? [];
  const breached = status.analysis?.some((c) => c.name === "built-in comparison" && c.verdict === "VERDICT_BREACH");
  const isNamed = (row: Row) => route !== undefined && row.route === route;
  const isCause = (row: Row, symptom?: string) => {
    const worse = rateOf(row.canary, symptom) > rateOf(row.stable, symptom);
    // The record of a past rollout may not name its difference.
    return named ? symptom === named && (worse || isNamed(row)) : Boolean(breached) && worse;
  };
  const rank = (row: Row) => Number(isNamed(row)) + Number(isCause(row, named));
  const rows: Row[] = [
    { ...all, name: "All routes", wholeService: true },
    { ...unidentified, name: "xDS and third-party callers" },
    ...lostSessions(comparison),
    ...[...routes, ...rejected].toSorted((a, b) => rank(b) - rank(a)),
  ];
  const used = rows.filter((row) => num(row.stable?.requests) + num(row.canary?.requests) > 0);
  const nothingToShow = used.length === 0 && !accepted;
  if (nothingToShow && !isLive(status)) return null;
  const scope = isLive(status)
    ? "Sampled requests of all steps so far."
    : "Sampled requests of all steps, including those that were reported after the verdict.";
  return (
    <Card title="Comparison" note={scope}>
      <Table
        rows={used}
        id={(row) => row.name ?? row.route}
        empty={<Empty title="Nothing to compare">No caller has reported a request during this rollout.</Empty>}
        columns={[
          ["Traffic", (row) => (row.name ? <strong>{row.name}</strong> : <code>{row.route}</code>)],
          [`${status.stable_variant} (stable)`, (row) => <Observed row={row} cohort={row.stable} />],
          [
            `${status.canary_variant} (canary)`,
            (row) => <Observed row={row} cohort={row.canary} isCause={(symptom) => isCause(row, symptom)} />,
          ],
        ]}
      />
      {accepted && <p class="body note">Not compared: {accepted.join(", ")}</p>}
    </Card>
  );
}
