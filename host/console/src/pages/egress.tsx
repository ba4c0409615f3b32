import type { ProxyStatusUse, UpstreamAvailability } from "../api.gen";
import { showDialog } from "../components/dialog";
import { Search, Select } from "../components/inputs";
import { Ago, Badge, Card, Empty, Loaded, Notice, Page, Stat } from "../components/layout";
import { Pager, pageSize, Table } from "../components/table";
import { count, plural, printable, sum } from "../format";
import { usePagedQuery, useQuery } from "../query";
import { useParam } from "../router";
import { Avoidances } from "./egress-avoided";
import { MemberStat, Members, useMembers } from "./egress-members";
import { EgressTabs } from "./egress-tabs";
import { AvailableStat, UseBadge, UseBar, uses } from "./egress-use";

const pollMs = 5000;

function UpstreamState({ upstream }: { upstream: UpstreamAvailability }) {
  if (!upstream.enabled) return <Badge tone="neutral">Disabled</Badge>;
  if (upstream.brake) return <Badge tone="warn">Ejection limited</Badge>;
  return upstream.source?.problems ? <Badge tone="bad">Source error</Badge> : <Badge tone="good">Enabled</Badge>;
}

function Upstreams({ rows }: { rows?: UpstreamAvailability[] }) {
  const showRejected = (u: UpstreamAvailability) =>
    showDialog(
      `Rejected lines of ${u.upstream}`,
      <label>
        Up to 100 lines
        <textarea class="output" readOnly value={u.source?.rejected_lines?.join("\n")} />
      </label>,
    );
  return (
    <Table
      rows={rows}
      id={(u) => u.upstream}
      empty={<Empty title="No upstreams" />}
      columns={[
        [
          "Upstream",
          (u) => (
            <>
              <strong>{u.upstream}</strong> {u.shared && <span class="note">shared</span>}
            </>
          ),
        ],
        ["State", (u) => <UpstreamState upstream={u} />],
        ["Proxies", (u) => <UseBar counts={u.counts} />, "wide"],
        ["Source read", (u) => u.source?.read_at && <Ago ms={Date.parse(u.source.read_at)} />],
        ["Accepted", (u) => u.source && count(u.source.accepted), "number"],
        [
          "Rejected",
          (u) =>
            u.source?.rejected && (
              <button type="button" class="link" onClick={() => showRejected(u)}>
                {plural(u.source.rejected, "line")}
              </button>
            ),
          "number",
        ],
      ]}
    />
  );
}

function Proxies({ upstreams }: { upstreams: UpstreamAvailability[] }) {
  const [query, setQuery] = useParam("q");
  const [upstream, setUpstream] = useParam("upstream");
  const [state, setState] = useParam("state");
  const use = Object.hasOwn(uses, state) ? (`USE_${state}` as ProxyStatusUse) : undefined;
  const page = usePagedQuery("ListProxies", { query, upstream, use }, pageSize, pollMs);
  // The host counts matches only for a search.
  const listed = upstreams.filter((u) => !upstream || u.upstream === upstream);
  const total = query || use ? page.data?.total : sum(listed.flatMap((u) => Object.values(u.by_state ?? {})));
  return (
    <Card
      title="Proxies"
      actions={
        <>
          <Select
            name="Upstream"
            value={upstream}
            onChange={setUpstream}
            options={[["", "All upstreams"], ...upstreams.map((u) => [u.upstream ?? ""])]}
          />
          <Select
            name="State"
            value={state}
            onChange={setState}
            options={[["", "All states"], ...Object.entries(uses).map(([key, [name]]) => [key, name])]}
          />
          <Search name="Filter proxies" value={query} onChange={setQuery} />
        </>
      }
    >
      <Loaded query={page}>
        {({ proxies }) => (
          <Table
            rows={proxies?.map((p) => ({ ...p.proxy, ...p }))}
            id={(p) => p.proxy_id}
            empty={<Empty title="No matching proxies" />}
            columns={[
              [
                "Proxy",
                (p) => (
                  <>
                    <strong>
                      {p.host?.includes(":") ? `[${p.host}]` : p.host}:{p.port}
                    </strong>{" "}
                    <span class="note">{p.protocol?.replace("PROTOCOL_", "")}</span>
                    <p class="note">{p.proxy_id}</p>
                  </>
                ),
              ],
              [
                "State",
                (p) => (
                  <>
                    <UseBadge proxy={p} />
                    <Avoidances avoided={p.avoided} />
                  </>
                ),
                "wide",
              ],
              ["Upstream", (p) => p.upstream],
              ["Gateway", (p) => p.owner_worker_id],
              ["Exit IP", (p) => p.egress_ip],
              ["Active", (p) => count(p.active), "number"],
              [
                "Last check",
                (p) =>
                  (p.last_checked_at || p.last_error) && (
                    <>
                      <Ago ms={Date.parse(p.last_checked_at ?? "")} />
                      <p class="note">{p.last_error}</p>
                    </>
                  ),
                "wide",
              ],
            ]}
          />
        )}
      </Loaded>
      <Pager paging={page.paging} total={total} />
    </Card>
  );
}

function warnings(u: UpstreamAvailability): string[] {
  const excluded = Object.entries(u.excluded ?? {}).map(
    ([routing, n]) =>
      `${count(n)} of ${count(u.by_state?.AVAILABLE)} healthy proxies excluded from routing ${routing} by its URL check`,
  );
  const denied = Object.entries(u.denied_by_site ?? {}).map(
    ([site, n]) =>
      `${count(n)} of ${count(u.by_state?.AVAILABLE)} healthy proxies not used for ${printable(site)}, whose URL check fails`,
  );
  const sites = Object.entries(u.banned_by_site ?? {}).sort(([, a], [, b]) => b - a);
  const bySite = sites.map(([site, n]) => `${printable(site)} (${count(n)})`).join(", ");
  const banned = `${count(u.banned)} of ${count(u.by_state?.AVAILABLE)} healthy proxies banned${bySite && ` by ${bySite}`}`;
  return [...(u.banned ? [banned] : []), ...excluded, ...denied, ...(u.alarms ?? [])];
}

export function Egress() {
  const pool = useQuery("GetAvailability", {}, pollMs);
  const members = useMembers(true);
  const upstreams = pool.data?.upstreams ?? [];
  const counts = pool.data?.counts;
  const heading = { title: "Egress", note: "Proxy pools and the gateways that use them." };
  if (pool.data && !upstreams.length) {
    return (
      <Page {...heading}>
        <Empty icon="egress" title="No proxy pool yet">
          Publish one with <code>dona pool config publish pool.yaml</code>
        </Empty>
        {Boolean(members.data?.length) && <Members query={members} />}
      </Page>
    );
  }
  return (
    <Page {...heading}>
      <EgressTabs current="Pool" />
      <div class="stats">
        <AvailableStat name="Available proxies" counts={counts} />
        <Stat name="Failing" value={counts && count(counts.failing)} note="Suspect or unhealthy" />
        <MemberStat members={members.data} kind="KIND_GATEWAY" />
        <MemberStat members={members.data} kind="KIND_CHECKER" />
      </div>
      {upstreams.map(
        (u) =>
          u.source?.problems && (
            <Notice key={u.upstream} tone="bad">
              <strong>{u.upstream}:</strong> {u.source.problems.join("; ")}
            </Notice>
          ),
      )}
      {upstreams.flatMap((u) =>
        warnings(u).map((text) => (
          <Notice key={`${u.upstream} ${text}`} tone="warn">
            <strong>{u.upstream}:</strong> {text}
          </Notice>
        )),
      )}
      <Card title="Upstreams">
        <Loaded query={pool}>{() => <Upstreams rows={upstreams} />}</Loaded>
      </Card>
      <Members query={members} />
      <Proxies upstreams={upstreams} />
    </Page>
  );
}
