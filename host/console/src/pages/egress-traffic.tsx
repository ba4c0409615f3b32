import type { ComponentChildren } from "preact";
import type { GetTrafficResponse, SiteRefusal, TrafficCounts, TrafficRow } from "../api.gen";
import { Search, Select } from "../components/inputs";
import { Badge, Card, Empty, Loaded, Notice, Page, Stat, type Tone } from "../components/layout";
import { type Column, Table } from "../components/table";
import { bytes, count, errorRate, millis, type Numeric, none, num, percent, plural, printable } from "../format";
import { useQuery } from "../query";
import { useParam } from "../router";
import { banScope, until } from "./egress-avoided";
import { meanLatency, TrafficCharts, transferred } from "./egress-charts";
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

const placeholders: Record<string, string> = {
  "(other)": "All that are not listed",
  "(hidden)": "This host stores no names",
};

/** The first column, which explains the names that stand for no single upstream, site or client. */
function nameColumn(noun: string, meanings: Record<string, string>): Column<TrafficRow> {
  const notes = new Map(Object.entries({ ...placeholders, ...meanings }));
  const cell = ({ name = "", banned_proxies: banned }: TrafficRow) => (
    <>
      <strong>{printable(name)}</strong>
      {notes.has(name) && <p class="note">{notes.get(name)}</p>}
      {banned && <p class="note">Bans {count(banned)} of the proxies now</p>}
    </>
  );
  return [noun, cell, undefined, (r) => r.name ?? ""];
}

type Measure = (counts: TrafficCounts) => Numeric;
const measure = (r: TrafficRow, of: Measure) => num(of(r.counts ?? {}));
const rate = (r: TrafficRow, part: Measure, whole: Measure) =>
  measure(r, whole) ? (100 * measure(r, part)) / measure(r, whole) : null;
const attempts: Measure = (c) => c.attempts;
const requests: Measure = (c) => c.requests;

function countColumn(name: string, of: Measure, format: (value: number) => string = count): Column<TrafficRow> {
  return [name, (r) => atLeast(r.approximate, format(measure(r, of))), "number", (r) => measure(r, of)];
}

function rateColumn(name: string, part: Measure, whole: Measure): Column<TrafficRow> {
  return [name, (r) => errorRate(measure(r, part), measure(r, whole)), "number", (r) => rate(r, part, whole) ?? -1];
}

const latencyColumn: Column<TrafficRow> = [
  "Mean latency",
  (r) => latency(r.counts),
  "number",
  (r) => meanLatency(r.counts) ?? -1,
];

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
        sortedBy="Now"
        id={(r) => `${r.site} ${r.proxy_id}`}
        empty={<Empty title={site ? "No matching site has refused a proxy" : "No site has refused a proxy"} />}
        columns={[
          ["Site", (r) => <strong>{printable(r.site)}</strong>, undefined, (r) => r.site ?? ""],
          ["Proxy", proxy],
          ["Upstream", (r) => r.upstream, undefined, (r) => r.upstream ?? ""],
          ["Now", now, undefined, (r) => Number(Boolean(r.ban))],
          ["Latest reason", (r) => printable(r.reason)],
          [
            "Refused or failed",
            (r) => atLeast(r.approximate, count(r.failed_attempts)),
            "number",
            (r) => num(r.failed_attempts),
          ],
          ["Bans", (r) => atLeast(r.approximate, count(r.bans)), "number", (r) => num(r.bans)],
        ]}
      />
    </Card>
  );
}

function Vendors({ rows }: { rows?: TrafficRow[] }) {
  const unsuccessful = (r: TrafficRow) => rate(r, (c) => num(c.refused_attempts) + num(c.failed_attempts), attempts);
  return (
    <Card
      title="Which vendor fails"
      note="A request makes one attempt for each proxy that it tries. Percentages are of the attempts."
    >
      <Table
        rows={rows}
        sortedBy="Refused or failed"
        id={(r) => r.name}
        empty={<Empty title="No upstream was used" />}
        columns={[
          nameColumn("Upstream", {
            "(none)": "Requests that used no proxy",
            "(unknown)": "Proxies that have been deleted",
          }),
          [
            "Refused or failed",
            (r) => <Share value={unsuccessful(r)} tone="bad" />,
            undefined,
            (r) => unsuccessful(r) ?? -1,
          ],
          rateColumn("Refused by a site", (c) => c.refused_attempts, attempts),
          rateColumn("Failed", (c) => c.failed_attempts, attempts),
          countColumn("Attempts", attempts),
          countColumn("Bans", (c) => c.bans),
          countColumn("Requests", requests),
          countColumn("Bytes", transferred, bytes),
          latencyColumn,
        ]}
      />
    </Card>
  );
}

type UsageProps = {
  title: string;
  note: ComponentChildren;
  noun: string;
  meanings: Record<string, string>;
  rows?: TrafficRow[];
  total?: TrafficCounts;
};

function Usage({ title, note, noun, meanings, rows, total }: UsageProps) {
  const share = (r: TrafficRow) => rate(r, transferred, () => transferred(total));
  return (
    <Card title={title} note={note}>
      <Table
        rows={rows}
        sortedBy="Requests"
        id={(r) => r.name}
        empty={<Empty title={`No matching ${noun.toLowerCase()}`} />}
        columns={[
          nameColumn(noun, meanings),
          ["Share of bytes", (r) => <Share value={share(r)} tone="info" />],
          countColumn("Bytes", transferred, bytes),
          countColumn("Requests", requests),
          rateColumn("Rejected", (c) => c.rejected_requests, requests),
          rateColumn("Refused", (c) => c.refused_requests, requests),
          rateColumn("Failed", (c) => c.failed_requests, requests),
          countColumn("Bans", (c) => c.bans),
          latencyColumn,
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
        {unserved("Rejected", total.rejected_requests, "by a client's mistake")}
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
        meanings={{ "(none)": "Requests without a valid login", "(unknown)": "Their gateway reports no clients" }}
      />
      <Usage
        title="Sites"
        note="The busiest host names."
        noun="Site"
        rows={traffic.sites}
        total={total}
        meanings={{ "(none)": "Ban reports, and requests without a valid login or target" }}
      />
    </>
  );
}

export function Traffic() {
  const [period, setPeriod] = useParam("period");
  const [site, setSite] = useParam("site");
  const window = period === "day" ? "WINDOW_DAY" : "WINDOW_HOUR";
  const query = useQuery("GetTraffic", { window, query: site, limit: maxRows }, pollMs);
  return (
    <Page
      title="Egress"
      note="Requests through all gateways, counted when they end."
      actions={
        <>
          <Search name="Filter sites" value={site} onChange={setSite} />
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
        <Notice tone="info">{`The refusals and sites are limited to the host names that match ${site}. The rest covers all sites.`}</Notice>
      )}
      <Loaded query={query}>{(traffic) => <Report traffic={traffic} site={site} />}</Loaded>
    </Page>
  );
}
