import { useState } from "preact/hooks";
import type { RolloutDetail, RolloutStatus } from "../api.gen";
import { Ago, Card, Empty, Loaded, ShowAll } from "../components/layout";
import { RolloutBadge } from "../components/rollout-state";
import { Table } from "../components/table";
import { Transition } from "../components/version";
import { printable } from "../format";
import { useQuery } from "../query";
import { rolloutLink } from "../router";

const shownAtFirst = 5;

function Rollouts({ service, rows }: { service: string; rows: RolloutDetail[] }) {
  return (
    <Table
      rows={rows}
      id={({ status }) => status?.id}
      empty={
        <Empty title="No rollouts yet">
          Start one with <code>dona rollout start</code>
        </Empty>
      }
      columns={[
        [
          "Rollout",
          ({ status = {} }) => (
            <a href={rolloutLink(service, status.id)}>
              <Transition status={status} />
            </a>
          ),
        ],
        ["State", ({ status = {} }) => <RolloutBadge status={status} />],
        ["Summary", ({ status }) => printable(status?.outcome ?? status?.summary?.headline), "wide"],
        ["Started", (rollout) => <Ago ms={rollout.started_unix_ms} />, "number"],
      ]}
    />
  );
}

/** The service's rollouts, newest first. The page polls the latest more often, so its row agrees with the summary. */
export function History({ service, latest }: { service: string; latest?: RolloutStatus }) {
  const query = useQuery("ListRollouts", { service }, 5000);
  const [expanded, setExpanded] = useState(false);
  const all = (query.data?.rollouts ?? []).map((row) =>
    row.status?.id === latest?.id ? { ...row, status: latest } : row,
  );
  const shown = expanded ? all : all.slice(0, shownAtFirst);
  return (
    <Card
      title="Rollouts"
      actions={shown.length < all.length && <ShowAll total={all.length} onClick={() => setExpanded(true)} />}
    >
      <Loaded query={query}>{() => <Rollouts service={service} rows={shown} />}</Loaded>
    </Card>
  );
}
