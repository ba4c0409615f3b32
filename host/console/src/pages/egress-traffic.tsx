import type { ComponentChildren } from "preact";
import type { GetTrafficResponse, SiteRefusal, TrafficCounts, TrafficRow } from "../api.gen";
import { Search, Select } from "../components/inputs";
import { Badge, Card, Empty, Loaded, Notice, Page, Stat, type Tone } from "../components/layout";
import { Table } from "../components/table";
import { bytes, count, errorRate, millis, none, num, percent, plural, printable } from "../format";
import { useQuery } from "../query";
import { useParam } from "../router";
import { banScope, until } from "./egress-avoided";
import { failureRate, meanLatency, TrafficCharts, transferred } from "./egress-charts";
import { EgressTabs } from "./egress-tabs";

const maxRows = 100;
const pollMs = 10_000;

function latency(counts?: TrafficCounts) {
  const mean = meanLatency(counts);
  return mean === null ? none : millis(mean);
}

/** A percentage with its bar. */
function Share({ value, tone }: { value: number | null; tone: Tone }) {
  if (value === null) return <>{none}</>;
  return (
    <div class="share">
      <div class="bar">
        <i class={tone} style={{ width: `${Math.min(value, 100)}%` }} />
      </div>
      {percent(value)}
    </div>
  );
}

/** Marks a count that may be too low, because the host's table was full. */
const atLeast = (approximate: boolean | undefined, text: string) => (approximate ? `≥ ${text}` : text);

function Refusals({ traffic, site }: { traffic: GetTrafficResponse; site: string }) {
  const more = traffic.more_refusals ? ` ${count(traffic.more_refusals)} more are not shown; filter by site.` : "";
  const proxy = (r: SiteRefusal) => (
    <a href={`#/egress?q=${encodeURIComponent(r.proxy_id ?? "")}`}>{r.address ?? r.proxy_id}</a>
  );
  const now = ({ ban }: SiteRefusal) =>
    ban ? (
      <>
        <Badge tone="warn">Banned {ban.until && until(ban.until)}</Badge>
        <p class="note">{banScope(ban)}</p>
      </>
    ) : (
      <span class="muted">Not banned</span>
    );
  return (
    <Card
      title="Which site refuses which proxies"
      note={`A gateway cannot see the status of an HTTPS response, so those bans appear only if a client reports them.${more}`}
    >
      <Table
        rows={traffic.refusals}
        id={(r) => `${r.site} ${r.proxy_id}`}
        empty={<Empty title={site ? "This site has refused no proxy" : "No site has refused a proxy"} />}
        columns={[
          ["Site", (r) => <strong>{printable(r.site)}</strong>],
          ["Proxy", proxy],
          ["Upstream", (r) => r.upstream],
          ["Now", now],
          ["Latest reason", (r) => printable(r.reason)],
          ["Attempts", (r) => atLeast(r.approximate, count(r.failed_attempts)), "number"],
          ["Bans", (r) => atLeast(r.approximate, count(r.bans)), "number"],
        ]}
      />
    </Card>
  );
}

function Vendors({ rows }: { rows?: TrafficRow[] }) {
  return (
    <Card title="Which vendor fails" note="A request makes one attempt for each proxy that it tries.">
      <Table
        rows={rows?.toSorted((a, b) => (failureRate(b.counts) ?? -1) - (failureRate(a.counts) ?? -1))}
        id={(r) => r.name}
        empty={<Empty title="No upstream was used" />}
        columns={[
          ["Upstream", (r) => <strong>{printable(r.name)}</strong>],
          ["Failed attempts", (r) => <Share value={failureRate(r.counts)} tone="bad" />],
          ["Refused attempts", (r) => errorRate(r.counts?.refused_attempts, r.counts?.attempts), "number"],
          ["Attempts", (r) => count(r.counts?.attempts), "number"],
          ["Bans", (r) => count(r.counts?.bans), "number"],
          ["Requests", (r) => count(r.counts?.requests), "number"],
          ["Bytes", (r) => bytes(transferred(r.counts)), "number"],
          ["Mean latency", (r) => latency(r.counts), "number"],
        ]}
      />
    </Card>
  );
}

type UsageProps = { title: string; note: ComponentChildren; noun: string; rows?: TrafficRow[]; total?: TrafficCounts };

function Usage({ title, note, noun, rows, total }: UsageProps) {
  const share = (r: TrafficRow) => (transferred(total) ? (100 * transferred(r.counts)) / transferred(total) : null);
  return (
    <Card title={title} note={note}>
      <Table
        rows={rows}
        id={(r) => r.name}
        empty={<Empty title={`No matching ${noun.toLowerCase()}`} />}
        columns={[
          [
            noun,
            (r) => (
              <>
                <strong>{printable(r.name)}</strong>
                {r.banned_proxies && <p class="note">Bans {count(r.banned_proxies)} of the proxies now</p>}
              </>
            ),
          ],
          ["Share of bytes", (r) => <Share value={share(r)} tone="info" />],
          ["Bytes", (r) => atLeast(r.approximate, bytes(transferred(r.counts))), "number"],
          ["Requests", (r) => atLeast(r.approximate, count(r.counts?.requests)), "number"],
          ["Rejected", (r) => errorRate(r.counts?.rejected_requests, r.counts?.requests), "number"],
          ["Refused", (r) => errorRate(r.counts?.refused_requests, r.counts?.requests), "number"],
          ["Failed", (r) => errorRate(r.counts?.failed_requests, r.counts?.requests), "number"],
          ["Bans", (r) => count(r.counts?.bans), "number"],
          ["Mean latency", (r) => latency(r.counts), "number"],
        ]}
      />
    </Card>
  );
}

function Report({ traffic, site }: { traffic: GetTrafficResponse; site: string }) {
  const { total = {}, dropped_outcomes: dropped, incomplete_requests: incomplete } = traffic;
  const unserved = (name: string, requests: TrafficCounts["requests"], where: string) => (
    <Stat name={name} value={errorRate(requests, total.requests)} note={`${count(requests)} ${where}`} />
  );
  return (
    <>
      <div class="stats">
        <Stat name="Requests" value={count(total.requests)} note={plural(total.attempts, "attempt")} />
        {unserved("Rejected", total.rejected_requests, "client errors")}
        {unserved("Refused", total.refused_requests, "by the site")}
        {unserved("Failed", total.failed_requests, "in the pool")}
        <Stat name="Bans" value={count(total.bans)} note="Issued in this period" />
        <Stat name="Transferred" value={bytes(transferred(total))} note={`${bytes(total.bytes_up)} of it sent`} />
        <Stat
          name="Dropped"
          value={count(dropped)}
          note="Outcomes not counted"
          tone={num(dropped) ? "warn" : undefined}
        />
      </div>
      {num(dropped) > 0 && (
        <Notice tone="warn">
          {`The totals lack ${plural(dropped, "outcome")}, each at most one request. A gateway's queue was full, or the store lost writes.`}
        </Notice>
      )}
      {num(incomplete) > 0 && (
        <Notice tone="info">
          {`Gateways served ${plural(incomplete, "request")} for which they reported no client, bytes or failure.`}
        </Notice>
      )}
      {traffic.upstreams ? (
        <TrafficCharts traffic={traffic} />
      ) : (
        <Empty icon="egress" title="No traffic in this period" />
      )}
      <Refusals traffic={traffic} site={site} />
      <Vendors rows={traffic.upstreams} />
      <Usage
        title="Who uses the traffic"
        note="A client is a login, or an IP address if the gateway requires none."
        noun="Client"
        rows={traffic.clients}
        total={total}
      />
      <Usage title="Sites" note="The busiest host names." noun="Site" rows={traffic.sites} total={total} />
    </>
  );
}

export function Traffic() {
  const [period, setPeriod] = useParam("period");
  const [site, setSite] = useParam("site");
  const window = period === "day" ? "WINDOW_DAY" : "WINDOW_HOUR";
  const query = useQuery("GetTraffic", { window, site, limit: maxRows }, pollMs);
  return (
    <Page
      title="Egress"
      note="Requests through all gateways, counted when they end."
      actions={
        <>
          <Search name="Exact site name" value={site} onChange={setSite} />
          <Select
            name="Period"
            value={period}
            onChange={setPeriod}
            options={[
              ["", "Last hour"],
              ["day", "Last day"],
            ]}
          />
        </>
      }
    >
      <EgressTabs current="Traffic" />
      {site && (
        <Notice tone="info">{`The refusals and sites are limited to ${site}. The rest covers all sites.`}</Notice>
      )}
      <Loaded query={query}>{(traffic) => <Report traffic={traffic} site={site} />}</Loaded>
    </Page>
  );
}
