import { call } from "../api";
import type { Member, MemberKind, WorkerStatus } from "../api.gen";
import { Ago, Badge, Card, Empty, Loaded, Notice, Stat, type Tone } from "../components/layout";
import { type Column, Table } from "../components/table";
import { count, label, printable } from "../format";
import { type Query, usePolling } from "../query";
import { forgetMembers } from "./alarm-remedies";

type Row = Member & { worker?: WorkerStatus };

const maxNotices = 5;
const tones: Record<string, Tone> = { STATE_RUNNING: "good", STATE_SILENT: "warn", STATE_MISSING: "bad" };

async function listMembers(): Promise<Row[]> {
  const [{ workers = [] }, { members = [] }] = await Promise.all([
    call("ListWorkers", {}, 15_000),
    call("ListMembers", {}, 15_000),
  ]);
  const byId = new Map(workers.map((worker) => [worker.worker_id, worker]));
  return members.map((m) => ({ ...m, worker: m.kind === "KIND_GATEWAY" ? byId.get(m.id) : undefined }));
}

export const useMembers = (enabled: boolean) => usePolling(enabled ? "members" : null, listMembers, 5000);

export function MemberStat({ members, kind }: { members?: Row[]; kind: MemberKind }) {
  const name = kind === "KIND_GATEWAY" ? "Gateways" : "Checkers";
  if (!members) return <Stat name={name} />;
  const expected = members.filter((m) => m.kind === kind && m.state !== "STATE_STOPPED");
  const running = expected.filter((m) => m.state === "STATE_RUNNING").length;
  const missing = expected.filter((m) => m.state === "STATE_MISSING").length;
  if (running < expected.length) {
    const note = missing ? `${count(missing)} missing` : `${count(expected.length - running)} silent`;
    return <Stat name={name} value={`${running} of ${expected.length}`} note={note} tone={missing ? "bad" : "warn"} />;
  }
  const without = kind === "KIND_CHECKER" ? "The hosts run the checks" : "None is running";
  return <Stat name={name} value={count(running)} note={running ? "Running" : without} />;
}

function State({ row: { state, worker } }: { row: Row }) {
  if (worker?.fenced && worker.connected) return <Badge tone="warn">Fenced</Badge>;
  return <Badge tone={tones[state ?? ""] ?? "neutral"}>{label(state)}</Badge>;
}

const actionColumn: Column<Row> = [
  "Action",
  ({ id = "", can_forget }) =>
    can_forget && (
      <button type="button" onClick={() => forgetMembers([id])}>
        Forget
      </button>
    ),
  "end",
];

export function Members({ query }: { query: Query<Row[]> }) {
  const isMissing = (m: Row) => m.state === "STATE_MISSING";
  const rows = query.data?.toSorted((a, b) => Number(isMissing(b)) - Number(isMissing(a)));
  return (
    <>
      {rows
        ?.filter(isMissing)
        .slice(0, maxNotices)
        .map((m) => (
          <Notice key={`${m.kind} ${m.id}`} tone="bad">
            <strong>{m.id}</strong> has disappeared without shutting down. Restart it, or{" "}
            {m.can_forget ? (
              "forget it below."
            ) : (
              <>
                have an admin run <code>dona pool forget {m.id}</code>
              </>
            )}
          </Notice>
        ))}
      <Card title="Gateways and checkers">
        <Loaded query={query}>
          {() => (
            <Table
              rows={rows}
              id={(m) => `${m.kind} ${m.id}`}
              empty={
                <Empty title="No gateways">
                  Start one with <code>proxy-gateway</code>
                </Empty>
              }
              columns={[
                [
                  "Member",
                  (m) => (
                    <>
                      <strong>{m.id}</strong> <span class="note">{m.kind?.replace("KIND_", "").toLowerCase()}</span>
                    </>
                  ),
                ],
                ["State", (m) => <State row={m} />],
                ["Version", (m) => printable(m.version)],
                ["Zone", (m) => m.zone],
                ["Last seen", (m) => m.seen_at && <Ago ms={Date.parse(m.seen_at)} />],
                ["Owned proxies", ({ worker }) => worker && count(worker.owned_proxies), "number"],
                ["Draining", ({ worker }) => worker && count(worker.draining_proxies), "number"],
                ["Snapshot", ({ worker }) => worker?.acknowledged_version, "number"],
                ...(rows?.some((m) => m.can_forget) ? [actionColumn] : []),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}
