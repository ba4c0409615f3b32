import type { ConnectionStatus, Endpoint, EndpointHealth, Primary, StatusReply } from "../api.gen";
import { Search } from "../components/inputs";
import { Ago, Badge, Card, Empty } from "../components/layout";
import { type Column, Table } from "../components/table";
import { count, label, num } from "../format";
import { conditionOf, distinctPrimaries, isDown } from "../primaries";
import { useParam } from "../router";
import { SwitchButton } from "./service-primary";

type Row = Endpoint & { health?: EndpointHealth; starting?: boolean; refused?: boolean; primary?: Primary };

/** Joins endpoints with their health: primaries first, and then failing ones. Ejected ones are not in the snapshot. */
export function endpointRows({ config, checks, connections, starting_endpoints: starting = [] }: StatusReply) {
  const rows = new Map<string | undefined, Row>(config?.endpoints?.map((e) => [e.id, e]));
  for (const endpoint of starting) {
    rows.set(endpoint.id, { ...endpoint, starting: true });
  }
  for (const endpoint of connections?.refused_endpoints ?? []) {
    rows.set(endpoint.id, { ...endpoint, refused: true });
  }
  for (const primary of distinctPrimaries(connections)) {
    const { endpoint_id: id, endpoint } = primary;
    rows.set(id, { id, ...endpoint, ...rows.get(id), primary });
  }
  for (const health of checks?.endpoints ?? []) {
    const { endpoint_id: id, address, variant, region } = health;
    rows.set(id, { id, address, variant, region, ...rows.get(id), health });
  }
  const byRole = (a: Row, b: Row) => Number(Boolean(b.primary)) - Number(Boolean(a.primary));
  return [...rows.values()].sort((a, b) => byRole(a, b) || num(b.health?.failures) - num(a.health?.failures));
}

function Health({ row, quarantined }: { row: Row; quarantined?: boolean }) {
  const { health, lb_weight, starting, refused, primary } = row;
  if (primary && isDown(primary)) return <Badge tone="bad">Down</Badge>;
  if (conditionOf(primary)) return <Badge tone="warn">Silent</Badge>;
  if (refused) return <Badge tone="bad">Lacks mTLS</Badge>;
  if (health?.out) return <Badge tone="bad">Ejected</Badge>;
  if (quarantined) return <Badge tone="bad">Quarantined</Badge>;
  if (starting) return <Badge tone="neutral">Starting</Badge>;
  if (!lb_weight) return <Badge tone="neutral">Draining</Badge>;
  if (health?.state && health.state !== "STATE_AVAILABLE") return <Badge tone="warn">{label(health.state)}</Badge>;
  return <Badge tone="good">Ready</Badge>;
}

function Role({ row: { id = "", primary }, connections }: { row: Row; connections: ConnectionStatus }) {
  if (primary) return <Badge tone="info">Primary</Badge>;
  const isBalancedOver = connections.balanced && !connections.waiting_endpoints?.includes(id);
  if (isBalancedOver) return <>Balanced</>;
  return <>{connections.replicas?.includes(id) ? "Replica" : "Waiting"}</>;
}

export function Endpoints({ status }: { status: StatusReply }) {
  const [filter, setFilter] = useParam("endpoint");
  const all = endpointRows(status);
  const rows = all.filter((e) =>
    [e.id, e.address, e.variant, e.region, e.zone].join(" ").toLowerCase().includes(filter.toLowerCase()),
  );
  const { connections = {} } = status;
  const hasWeights = !connections.tcp || connections.balanced;
  const when = (shown: unknown, column: Column<Row>) => (shown ? [column] : []);
  return (
    <Card
      title="Endpoints"
      actions={all.length > 0 && <Search name="Filter endpoints" value={filter} onChange={setFilter} />}
    >
      <Table
        rows={rows}
        id={(e) => e.id}
        empty={
          all.length ? (
            <Empty title="No matching endpoints" />
          ) : (
            <Empty title="No endpoints">
              Add one with <code>dona register</code>
            </Empty>
          )
        }
        columns={[
          [
            "Endpoint",
            (e) => (
              <>
                <strong>{e.id}</strong>
                {e.address !== e.id && <p class="note">{e.address}</p>}
              </>
            ),
          ],
          ...when(connections.tcp, ["Role", (e) => <Role row={e} connections={connections} />]),
          [
            "Health",
            (e) => <Health row={e} quarantined={status.config?.quarantined_variants?.includes(e.variant ?? "")} />,
          ],

          ["Variant", (e) => e.variant],
          ["Location", (e) => [e.region, e.zone].filter(Boolean).join(" / ")],
          ...when(status.connections, ["mTLS", (e) => e.address && (e.mtls ? "Yes" : "No")]),
          ...when(hasWeights && !status.traffic?.worker, ["Weight", (e) => count(e.lb_weight), "number"]),
          [
            "Last probe",
            ({ health }) =>
              health && (
                <>
                  <Ago ms={health.checked_unix_ms} />
                  <p class="note">{health.reason}</p>
                </>
              ),
            "wide",
          ],
          ...when(!hasWeights, ["Actions", (e) => <SwitchButton status={status} endpoint={e} />, "end"]),
        ]}
      />
    </Card>
  );
}
