import type { MissingCaller } from "../api.gen";
import { Ago, Badge, Card, Notice } from "../components/layout";
import { Pager, pageSize, Table } from "../components/table";
import { num, plural, printable, sum } from "../format";
import { usePagedQuery } from "../query";
import { usePermissions } from "../session";
import { forgetCallers } from "./alarm-remedies";

const placeOf = (caller: MissingCaller) => printable(caller.pod ?? caller.machine ?? caller.address);

function Gap({ caller: { risk, boundary } }: { caller: MissingCaller }) {
  if (risk === "uncounted") return <Badge tone="neutral">No call can leave</Badge>;
  const how = risk === "exception" ? " under an exception" : "";
  return <Badge tone="warn">{`Calls may leave ${boundary ?? "a boundary"}${how}`}</Badge>;
}

function forget(callers: MissingCaller[]) {
  const total = sum(callers.map((caller) => caller.count ?? 1));
  const [first] = callers;
  const title = total === 1 && first ? `Forget the caller on ${placeOf(first)}?` : `Forget ${plural(total, "caller")}?`;
  forgetCallers(
    callers.map((caller) => caller.id ?? ""),
    title,
  );
}

export function MissingCallers() {
  const { admin } = usePermissions();
  const { data, error, paging } = usePagedQuery("ListMissingCallers", {}, pageSize, 10_000);
  if (error && !data) return <Notice tone="warn">{`Could not list the missing callers: ${error.message}`}</Notice>;
  const callers = data?.callers ?? [];
  if (!callers.length && !paging.previous) return null;
  return (
    <Card
      title="Missing callers"
      note="They stopped reporting without a final report, and may still follow their last rules. Each is a gap until it returns, ends, or an admin forgets it."
      actions={
        admin &&
        callers.length > 1 && (
          <button type="button" onClick={() => forget(callers)}>
            Forget these {callers.length}
          </button>
        )
      }
    >
      <Table
        rows={callers}
        id={(caller) => caller.id}
        empty={null}
        columns={[
          ["Caller", ({ caller = "unnamed", count }) => (num(count) > 1 ? `${caller} (${count} callers)` : caller)],
          ["Runs on", placeOf],
          ["Region", (caller) => caller.region],
          ["Last report", (caller) => <Ago ms={caller.since_unix_ms} />],
          ["Gap", (caller) => <Gap caller={caller} />],
          [
            "Action",
            (caller) =>
              admin && (
                <button type="button" onClick={() => forget([caller])}>
                  Forget
                </button>
              ),
            "end",
          ],
        ]}
      />
      <Pager paging={paging} total={data?.total} />
    </Card>
  );
}
