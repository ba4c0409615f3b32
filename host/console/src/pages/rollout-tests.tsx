import type { RolloutStatus } from "../api.gen";
import { Definition } from "../components/definition";
import { Badge, Card, type Tone } from "../components/layout";
import { Table } from "../components/table";
import { count, printable, sum } from "../format";

type Row = { name: string; result: string; tone: Tone };

const rowsOf = (result: string, tone: Tone, names: string[] = []): Row[] =>
  names.map((name) => ({ name, result, tone }));

/** Lists the release's own tests that did not pass on both versions, with the one message that the host has. */
export function RolloutTests({ status: { tests = {} } }: { status: RolloutStatus }) {
  const stopping = [
    ...rowsOf("Regressed", "bad", tests.regressions),
    ...rowsOf("Fails, and did not run on stable", "bad", tests.unmatched),
  ];
  const rows = [
    ...stopping.flatMap((row) => (tests.accepted?.includes(row.name) ? rowsOf("Accepted", "info", [row.name]) : row)),
    ...rowsOf("Fails on both", "warn", tests.failing),
    ...rowsOf("Flaky", "info", tests.flaky),
    ...rowsOf("Ambiguous name", "warn", tests.ambiguous),
    ...rowsOf("Skipped", "neutral", tests.skipped),
  ];
  if (!rows.length && !tests.message) return null;
  const totals = [
    tests.regression_count,
    tests.failing_count,
    tests.flaky_count,
    tests.unmatched_count,
    tests.ambiguous_count,
    tests.skipped_count,
  ];
  const unlisted = sum(totals.map((total) => total ?? 0)) - rows.length;
  const omitted = unlisted > 0 ? ` Not listed: ${count(unlisted)}.` : "";
  return (
    <Card
      title="Tests"
      note={`A test that never passes on the canary stops the release, unless it also fails on stable. The instance that ran the tests has their reports.${omitted}`}
    >
      {tests.message && (
        <div class="body">
          <h3>{tests.message_test ? `First failure: ${printable(tests.message_test)}` : "Output"}</h3>
          <Definition text={printable(tests.message)} />
        </div>
      )}
      <Table
        rows={rows}
        id={(row) => row.name}
        empty={null}
        columns={[
          ["Result", (row) => <Badge tone={row.tone}>{row.result}</Badge>],
          ["Test", (row) => printable(row.name), "wide"],
        ]}
      />
      {tests.skip_reason && <p class="body note">First reason for skipping: {printable(tests.skip_reason)}</p>}
    </Card>
  );
}
