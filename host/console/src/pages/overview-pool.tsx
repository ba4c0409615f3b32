import { Card, Stat } from "../components/layout";
import { count, errorRate } from "../format";
import { useQuery } from "../query";
import { MemberStat, useMembers } from "./egress-members";
import { AvailableStat } from "./egress-use";

const pollMs = 10_000;

/** Shows nothing unless a pool is configured. */
export function PoolSummary() {
  const pool = useQuery("GetAvailability", {}, pollMs).data;
  const upstreams = pool?.upstreams ?? [];
  const members = useMembers(upstreams.length > 0);
  const traffic = useQuery("GetTraffic", upstreams.length ? { limit: 1 } : null, pollMs).data;
  if (!upstreams.length) return null;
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
        <AvailableStat name="Available proxies" counts={pool?.counts} />
        <MemberStat members={members.data} kind="KIND_GATEWAY" />
        <MemberStat members={members.data} kind="KIND_CHECKER" />
        {traffic && (
          <Stat name="Requests" value={count(counts.requests)} note={["In the last hour", ...shares].join("; ")} />
        )}
      </div>
    </Card>
  );
}
