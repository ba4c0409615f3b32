import type { HostStatus, ServiceSummary } from "../api.gen";
import { Search } from "../components/inputs";
import { Ago, Badge, Card, Empty, Facts, Loaded, Notice, Page, Stat } from "../components/layout";
import { explanation, liveCanary, RolloutBadge, schedule, transition } from "../components/rollout-state";
import { Split } from "../components/split";
import { Pager, pageSize, Table } from "../components/table";
import { bytes, capitalize, count, decimal, errorRate, num, printable, sum } from "../format";
import { usePagedQuery, useQuery } from "../query";
import { rolloutLink, serviceLink, useParam } from "../router";
import { usePermissions } from "../session";
import { Alarms } from "./overview-alarms";
import { Headlines, useAttention } from "./overview-attention";
import { PoolSummary } from "./overview-pool";
import { expectedEndpoints, TCPNote } from "./service-primary";

function LiveRollout({ summary: { service, traffic, rollout = {} } }: { summary: ServiceSummary }) {
  return (
    <a class="tile" href={rolloutLink(service, rollout.id)}>
      <div class="row">
        <strong class="grow">{service}</strong>
        <RolloutBadge status={rollout} />
      </div>
      <span class="muted">
        {transition(rollout)} · Step {num(rollout.step_index) + 1} of {schedule(rollout).length}
      </span>
      {traffic?.shares && <Split service={service} traffic={traffic} canary={rollout.canary_variant} />}
      {rollout.summary ? (
        <span class="note">{printable(rollout.summary.headline)}</span>
      ) : (
        <span class={rollout.alarm ? "bad" : "note"}>{rollout.alarm ?? explanation(rollout)}</span>
      )}
    </a>
  );
}

function Quarantines({ summary: { service, recent_quarantines: recent = [] } }: { summary: ServiceSummary }) {
  return (
    <ul>
      {recent.map((q) => (
        <li key={q.variant}>
          <a href={q.rollout_id ? rolloutLink(service, q.rollout_id) : serviceLink(service)} title={q.reason}>
            <Badge tone="bad">{q.variant}</Badge>
          </a>{" "}
          <span class="note">
            rolled back <Ago ms={q.since_unix_ms} />
          </span>
        </li>
      ))}
    </ul>
  );
}

function Services({ rows, filtered }: { rows?: ServiceSummary[]; filtered: boolean }) {
  return (
    <Table
      rows={rows}
      id={(s) => s.service}
      empty={
        filtered ? (
          <Empty title="No matching services" />
        ) : (
          <Empty title="No services yet">
            Register an endpoint with <code>dona register web --variant v1 --address HOST:PORT</code>
          </Empty>
        )
      }
      columns={[
        [
          "Service",
          (s) => (
            <>
              <a href={serviceLink(s.service)}>{s.service}</a>
              {s.connections && <TCPNote summary={s} />}
              {s.error && <p class="bad">{s.error}</p>}
            </>
          ),
        ],
        [
          "Endpoints",
          (s) =>
            expectedEndpoints(s) > 0 && (
              <span class={num(s.serving_endpoints) < expectedEndpoints(s) ? "warn" : ""}>
                {count(s.serving_endpoints)} of {count(expectedEndpoints(s))}
              </span>
            ),
          "number",
        ],
        [
          "Requests/s",
          ({ stats }) => stats && decimal(sum(stats.map((v) => num(v.requests) / (v.window_seconds ?? 60)))),
          "number",
        ],
        [
          "Errors",
          ({ stats = [] }) => errorRate(sum(stats.map((v) => v.errors)), sum(stats.map((v) => v.requests))),
          "number",
        ],
        ["Flags", (s) => count(num(s.flags) - num(s.segments)), "number"],
        [
          "Traffic",
          (s) => s.traffic?.shares && <Split service={s.service} traffic={s.traffic} canary={liveCanary(s.rollout)} />,
          "wide",
        ],
        [
          "Last rollout",
          (s) =>
            s.rollout && (
              <a href={rolloutLink(s.service, s.rollout.id)}>
                <RolloutBadge status={s.rollout} />
              </a>
            ),
        ],
        ["Quarantined", (s) => s.recent_quarantines && <Quarantines summary={s} />],
      ]}
    />
  );
}

const isSilent = (peer: string) => peer.includes(", no heartbeat for ");

/** Hosts find each other through the store, so an empty list means nothing during an outage. */
const peers = (host: HostStatus, degraded: boolean) =>
  host.other_hosts ?? (degraded && host.store !== "embedded" ? undefined : []);

function HostCount({ host, degraded }: { host?: HostStatus; degraded: boolean }) {
  const others = host && peers(host, degraded);
  if (!others) return <Stat name="Hosts" value={host && "Unknown"} note="The host or its store is not ready" />;
  const [total, silent] = [others.length + 1, others.filter(isSilent).length];
  if (silent)
    return (
      <Stat name="Hosts" tone="bad" value={`${total - silent} of ${total}`} note={`${silent} without a heartbeat`} />
    );
  return <Stat name="Hosts" value={count(total)} note={`${capitalize(host.store ?? "")} store`} />;
}

function Hosts({ host, degraded }: { host: HostStatus; degraded: boolean }) {
  const capacity = host.store_capacity_bytes ? ` of ${bytes(host.store_capacity_bytes)}` : "";
  return (
    <Facts
      items={{
        "This host": host.host_id,
        Version: host.version,
        "Other hosts":
          host.other_hosts?.map((name) => (
            <div key={name} class={isSilent(name) ? "bad" : ""}>
              {name}
            </div>
          )) ?? (peers(host, degraded) ? "None" : "Unknown"),
        Store: (
          <>
            {capitalize(host.store ?? "")}{" "}
            <Badge tone={degraded ? "bad" : "good"}>{degraded ? "Not ready" : "Ready"}</Badge>
            {host.store_state !== "ready" && <p class="note">{capitalize(host.store_state ?? "")}</p>}
          </>
        ),
        Durability: capitalize(host.durability ?? ""),
        "Store usage": host.store_used_bytes && bytes(host.store_used_bytes) + capacity,
      }}
    />
  );
}

export function Overview() {
  const { cluster } = usePermissions();
  const [query, setQuery] = useParam("q");
  const services = usePagedQuery("ListServiceSummaries", { query }, pageSize);
  const live = usePagedQuery("ListServiceSummaries", { live_only: true }, 4);
  const host = useQuery("GetHost", cluster ? {} : null, 5000);
  const hostAlarms = (host.data?.alarms ?? []).map((text, index) => ({ ...host.data?.typed_alarms?.[index], text }));
  const { urgent, notices, otherAlarms: alarms, error, loading } = useAttention(hostAlarms);
  // API tokens fail during a store outage, which leaves an outdated list of hosts.
  const known = host.data && host.error ? { ...host.data, other_hosts: undefined } : host.data;
  const degraded = host.data?.store_state !== "ready" || [host, services].some((q) => q.error?.transient);
  return (
    <Page title="Overview" note="Services, rollouts and the state of the cluster.">
      {error && !error.transient && (
        <Notice tone="bad">Could not list the services that need attention: {error.message}</Notice>
      )}
      {loading && (
        <p class="note" aria-busy="true">
          Looking for services that need attention…
        </p>
      )}
      <Headlines title="Needs attention" headlines={urgent} />
      <div class="stats">
        <Stat
          name="Services"
          value={services.data && count(services.data.total)}
          note={query ? "Matching the filter" : "Registered or configured"}
        />
        <Stat name="Live rollouts" value={live.data && count(live.data.total)} note="Running, holding or paused" />
        {cluster && (
          <Stat
            name={alarms.length < hostAlarms.length ? "Other alarms" : "Alarms"}
            value={host.data && (degraded && !alarms.length ? "Unknown" : count(alarms.length))}
            tone={alarms.length ? "bad" : undefined}
            note={
              alarms.length
                ? "Attention required"
                : degraded
                  ? "The host or its store is not ready"
                  : "None on this host"
            }
          />
        )}
        {cluster && <HostCount host={known} degraded={degraded} />}
      </div>
      {alarms.length > 0 && <Alarms alarms={alarms} />}
      <Headlines title="Notices" headlines={notices} />
      {cluster && <PoolSummary />}
      <div class={cluster ? "columns" : ""}>
        <Card title="Live rollouts">
          <Loaded query={live}>
            {(data) =>
              data.services ? (
                <div class="tiles">
                  {data.services.map((s) => (
                    <LiveRollout key={s.service} summary={s} />
                  ))}
                </div>
              ) : (
                <Empty title="No rollouts in progress">
                  Start one with <code>dona rollout start</code>
                </Empty>
              )
            }
          </Loaded>
          <Pager paging={live.paging} total={live.data?.total} />
        </Card>
        {cluster && (
          <Card title="Hosts">
            <Loaded query={{ ...host, data: known }}>{(data) => <Hosts host={data} degraded={degraded} />}</Loaded>
          </Card>
        )}
      </div>
      <Card
        title="Services"
        note="Rates cover the last minute, and errors are failures such as 5xx. Quarantines are listed for 24 hours."
        actions={<Search name="Filter services" value={query} onChange={setQuery} />}
      >
        <Loaded query={services}>{(data) => <Services rows={data.services} filtered={query !== ""} />}</Loaded>
        <Pager paging={services.paging} total={services.data?.total} />
      </Card>
    </Page>
  );
}
