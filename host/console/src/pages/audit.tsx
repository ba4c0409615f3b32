import { useState } from "preact/hooks";
import type { ListAuditEntriesRequest } from "../api.gen";
import { downloadAttestation } from "../attestation";
import { confirmAction } from "../components/dialog";
import { Search, Select } from "../components/inputs";
import { Card, Empty, Loaded, Notice, Page } from "../components/layout";
import { Pager, pageSize } from "../components/table";
import { Timeline } from "../components/timeline";
import { count, num } from "../format";
import { usePagedQuery, useQuery } from "../query";
import { useParam } from "../router";
import { usePermissions } from "../session";
import { useTimeLimit } from "./audit-range";

const clusterLogs = new Map([
  ["@host", "Hosts and access"],
  ["@pool", "Proxy pool"],
  ["@totals", "Daily totals"],
]);

function kindOptions(log: string) {
  if (log === "@totals")
    return [
      ["total.flows", "Calls"],
      ["total.gaps", "Gaps"],
      ["total.change", "Changes of the rules"],
    ];
  if (log === "@pool")
    return [
      ["pool.config,pool.routing,pool.upstream", "Configuration"],
      ["pool.import,pool.proxy,pool.drain", "Proxies"],
      ["pool.extract", "Extractions"],
      ["pool.forget", "Gateways and checkers"],
    ];
  if (log === "@host")
    return [
      ["plugin.,check.", "Plugins"],
      ["apitoken.,token.,svid.,ca.", "Credentials"],
      ["region.,boundary.,residency.,caller.", "Residency"],
      ["store.,audit.,attestation.,log.,clock.", "Store and audit"],
    ];
  return [
    ["rollout.,weights.,quarantine.,variant.,difference.,tests.,preview.", "Rollouts"],
    ["flag.set,flag.delete,flag.history.", "Flag changes"],
    ["policy.,ingress.,shared.,service.,plaintext.,primary.", "Configuration"],
    ["artifact.,release.,deployment.", "Deployments"],
    ["endpoint.", "Endpoints"],
    ["call.,flag.exposure,xds.,stats.,residency.", "Traffic"],
  ];
}

function confirmDownload({ service, from_unix_ms: from, to_unix_ms: to }: ListAuditEntriesRequest) {
  const seconds = (ms?: string) => ms && String(Math.floor(num(ms) / 1000));
  const limit = (word: string, ms?: string) => ms && ` ${word} ${new Date(num(ms)).toLocaleString()}`;
  confirmAction({
    title: `Download the attestation of ${service}?`,
    verb: "Download",
    effect: (
      <>
        The signed report covers every event in this log{limit("from", from)}
        {limit("to", to)}. Unzip it and verify it with <code>dona attest verify DIR --key KEY</code>
      </>
    ),
    async run() {
      const omitted = await downloadAttestation({ service, from_unix: seconds(from), to_unix: seconds(to) });
      if (omitted) throw new Error(`The downloaded report is incomplete: ${omitted}`);
      return "Attestation downloaded";
    },
  });
}

function Log({ service }: { service: string }) {
  const [kinds, setKinds] = useParam("kinds");
  const [query, setQuery] = useParam("q");
  const from = useTimeLimit("from", "From");
  const to = useTimeLimit("to", "To");
  const request = {
    service,
    query,
    kinds: kinds.split(",").filter(Boolean),
    from_unix_ms: from.ms?.toString(),
    to_unix_ms: to.ms === undefined ? undefined : String(to.ms + 59_999),
  };
  const page = usePagedQuery("ListAuditEntries", request, pageSize, 5000);
  const problem = from.problem ?? to.problem ?? (page.error?.code === "invalid_argument" && page.error.message);
  const archived = page.data?.archived_entries;
  return (
    <Card
      title={clusterLogs.get(service) ?? service}
      note={archived && `Archived entries (${count(archived)}) appear only in the attestation.`}
      actions={
        <button type="button" disabled={Boolean(problem)} onClick={() => confirmDownload(request)}>
          Download attestation
        </button>
      }
    >
      <div class="body row filters">
        <Search name="Search events" value={query} onChange={setQuery} />
        <Select
          name="Event type"
          value={kinds}
          onChange={setKinds}
          options={[["", "All events"], ...kindOptions(service)]}
        />
        <div class="row">
          {from.input}
          {to.input}
        </div>
      </div>
      {problem ? (
        <div class="body">
          <Notice tone="bad">{problem}</Notice>
        </div>
      ) : (
        <>
          <Loaded query={page}>
            {({ entries }) =>
              entries ? (
                <Timeline entries={entries} linkRollouts />
              ) : (
                <Empty title="No matching events">
                  {page.paging.next && "Select Next to search older entries. "}
                  {query && "The search does not cover the time of an entry. Use From and To to select a period."}
                </Empty>
              )
            }
          </Loaded>
          <Pager paging={page.paging} />
        </>
      )}
    </Card>
  );
}

export function Audit() {
  const { cluster } = usePermissions();
  const [chosen] = useParam("service");
  const [query, setQuery] = useState("");
  const services = useQuery("ListServiceSummaries", { query, page_size: 10 }, 30_000).data;
  // A deleted service is not listed, but still has a log.
  const names = services?.services?.map((s) => s.service ?? "") ?? (services && query ? [query] : []);
  const more = num(services?.total) - names.length;
  const log = chosen || (cluster ? "@host" : "");
  const link = (name: string) => (
    <a key={name} href={`#/audit?service=${encodeURIComponent(name)}`} aria-current={name === log ? "page" : undefined}>
      {clusterLogs.get(name) ?? name}
    </a>
  );
  return (
    <Page title="Audit" note="A tamper-evident record of changes and decisions.">
      <div class="with-menu">
        <nav class="menu" aria-label="Audit logs">
          {cluster && [...clusterLogs.keys()].map(link)}
          <Search name="Find a service" value={query} onChange={setQuery} />
          {names.map(link)}
          {more > 0 && <span class="note">and {count(more)} more</span>}
        </nav>
        {log ? (
          <Log key={log} service={log} />
        ) : (
          <div class="card">
            <Empty icon="audit" title="Choose a service" />
          </div>
        )}
      </div>
    </Page>
  );
}
