import type { Cohort, ComparedTraffic, Comparison, RolloutStatus } from "../api.gen";
import { Badge, Card, Empty } from "../components/layout";
import { Table } from "../components/table";
import { count, errorRate, latency, num, plural } from "../format";

type Row = ComparedTraffic & { name?: string };

function Observed({ cohort = {}, isWorse }: { cohort?: Cohort; isWorse?: (symptom?: string) => boolean }) {
  const { requests, clients, sticky_clients: sticky, p50_us: p50, p90_us: p90, symptoms = [] } = cohort;
  return (
    <div>
      {plural(requests, "request")}{" "}
      <span class="note">
        {sticky && ` · ${plural(clients, "visitor")}`}
        {p50 && ` · p50 ${latency(p50)} · p90 ${latency(p90)}`}
      </span>
      {symptoms.map((s) => (
        <div key={s.symptom}>
          <Badge tone={isWorse?.(s.symptom) ? "bad" : "neutral"}>{s.symptom ?? ""}</Badge> {count(s.requests)} (
          {errorRate(s.requests, requests)}){sticky && <span class="note"> · {plural(s.clients?.[0], "visitor")}</span>}
        </div>
      ))}
    </div>
  );
}

/** What callers saw of stable and of the canary, in all and on the busiest routes. */
export function RolloutComparison({ comparison, status }: { comparison: Comparison; status: RolloutStatus }) {
  const { all, unidentified, routes = [], accepted } = comparison;
  const rows: Row[] = [{ ...all, name: "All routes" }, { ...unidentified, name: "xDS and older callers" }, ...routes];
  const isWorse = (row: Row) => (symptom?: string) =>
    status.difference === (row.route ? `${symptom}:${row.route}` : symptom);
  return (
    <Card title="Comparison">
      <Table
        rows={rows.filter((row) => num(row.stable?.requests) + num(row.canary?.requests) > 0)}
        id={(row) => row.name ?? row.route}
        empty={<Empty title="Nothing to compare">No caller has reported a request during this rollout.</Empty>}
        columns={[
          ["Traffic", (row) => (row.name ? <strong>{row.name}</strong> : <code>{row.route}</code>)],
          [`${status.stable_variant} (stable)`, (row) => <Observed cohort={row.stable} />],
          [`${status.canary_variant} (canary)`, (row) => <Observed cohort={row.canary} isWorse={isWorse(row)} />],
        ]}
      />
      {accepted && <p class="body note">Not compared: {accepted.join(", ")}</p>}
    </Card>
  );
}
