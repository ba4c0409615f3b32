import { Card, Stat } from "../components/layout";
import { count, errorRate, sum } from "../format";
import { useQuery } from "../query";
import { MemberStat, useMembers } from "./egress-members";

const pollMs = 10_000;

/** Shows nothing unless a pool is configured. */
export function PoolSummary() {
  const upstreams = useQuery("GetAvailability", {}, pollMs).data?.upstreams ?? [];
  const members = useMembers(upstreams.length > 0);
  const traffic = useQuery("GetTraffic", upstreams.length ? { limit: 1 } : null, pollMs).data;
  if (!upstreams.length) return null;
  const enabled = upstreams.filter((u) => u.enabled);
  const available = sum(enabled.map((u) => u.by_state?.AVAILABLE));
  const banned = sum(enabled.map((u) => u.banned));
  const states = ["NEW", "AVAILABLE", "SUSPECT", "UNHEALTHY"];
  const total = sum(upstreams.flatMap((u) => states.map((state) => u.by_state?.[state])));
  const counts = traffic?.total ?? {};
  const unserved = {
    rejected: counts.rejected_requests,
    refused: counts.refused_requests,
    failed: counts.failed_requests,
  };
  const shares = Object.entries(unserved).flatMap(([name, n]) =>
    n ? [`${errorRate(n, counts.requests)} ${name}`] : [],
  );
  return (
    <Card title="Proxy pool" actions={<a href="#/egress">Show the pool</a>}>
      <div class="stats inset">
        <Stat
          name="Available proxies"
          value={`${count(available)} of ${count(total)}`}
          note={banned ? `${count(banned)} of them banned at a site` : "In enabled upstreams"}
          tone={available ? undefined : "bad"}
        />
        <MemberStat members={members.data} kind="KIND_GATEWAY" />
        <MemberStat members={members.data} kind="KIND_CHECKER" />
        {traffic && (
          <Stat name="Requests" value={count(counts.requests)} note={["In the last hour", ...shares].join("; ")} />
        )}
      </div>
    </Card>
  );
}
