import type { Endpoint, EndpointHealth, StatusReply } from "../api.gen";
import { Search } from "../components/inputs";
import { Ago, Badge, Card, Empty } from "../components/layout";
import { Table } from "../components/table";
import { count, label, num } from "../format";
import { useParam } from "../router";

type Row = Endpoint & { health?: EndpointHealth; starting?: boolean };

/** Joins endpoints with their health, failing ones first. Ejected ones are not in the snapshot. */
export function endpointRows({ config, checks, starting_endpoints: starting = [] }: StatusReply) {
  const rows = new Map<string | undefined, Row>(config?.endpoints?.map((e) => [e.id, e]));
  for (const endpoint of starting) {
    rows.set(endpoint.id, { ...endpoint, starting: true });
  }
  for (const health of checks?.endpoints ?? []) {
    const { endpoint_id: id, address, variant, region } = health;
    rows.set(id, { id, address, variant, region, ...rows.get(id), health });
  }
  return [...rows.values()].sort((a, b) => num(b.health?.failures) - num(a.health?.failures));
}

function Health({ row: { health, lb_weight, starting }, quarantined }: { row: Row; quarantined?: boolean }) {
  if (health?.out) return <Badge tone="bad">Ejected</Badge>;
  if (quarantined) return <Badge tone="bad">Quarantined</Badge>;
  if (starting) return <Badge tone="neutral">Starting</Badge>;
  if (!lb_weight) return <Badge tone="neutral">Draining</Badge>;
  if (health?.state && health.state !== "STATE_AVAILABLE") return <Badge tone="warn">{label(health.state)}</Badge>;
  return <Badge tone="good">Ready</Badge>;
}

export function Endpoints({ status }: { status: StatusReply }) {
  const [filter, setFilter] = useParam("endpoint");
  const all = endpointRows(status);
  const rows = all.filter((e) =>
    [e.id, e.address, e.variant, e.region, e.zone].join(" ").toLowerCase().includes(filter.toLowerCase()),
  );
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
          [
            "Health",
            (e) => <Health row={e} quarantined={status.config?.quarantined_variants?.includes(e.variant ?? "")} />,
          ],

          ["Variant", (e) => e.variant],
          ["Location", (e) => [e.region, e.zone].filter(Boolean).join(" / ")],
          ["Weight", (e) => count(e.lb_weight), "number"],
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
        ]}
      />
    </Card>
  );
}
