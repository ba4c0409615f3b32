import type { ComponentChildren } from "preact";
import type { RolloutStatus, StatusReply } from "../api.gen";
import { Badge, Card, Empty, Facts, Loaded, Notice, Page, type Tone } from "../components/layout";
import { isLive } from "../components/rollout-state";
import { describeShares, shareOf } from "../components/split";
import { Table } from "../components/table";
import { Version } from "../components/version";
import { count, decimal, errorRate, latency, num, plural, share } from "../format";
import { useQuery } from "../query";
import { rolloutLink } from "../router";
import { covers } from "../summary";
import { versionColors } from "../version-colors";
import { ReleaseActions } from "./rollout-actions";
import { StartButton } from "./rollout-start";
import { Callers, Experience } from "./service-callers";
import { Endpoints, endpointRows } from "./service-endpoints";
import { Explain } from "./service-explain";
import { Flags } from "./service-flags";
import { History } from "./service-history";
import { Connections, LastSwitch, mtlsRule, whoMayCall } from "./service-primary";
import { SummaryCard } from "./summary-card";

function Release({ rollout }: { rollout: RolloutStatus }) {
  const link = (
    <a href={rolloutLink(rollout.service, rollout.id)}>{isLive(rollout) ? "Open rollout" : "Open report"}</a>
  );
  return <SummaryCard status={rollout} current link={link} />;
}

/** The alarms and warnings that the summary does not stand for. */
function Notices({ status: { rollout, warnings = [], checks, watchers, health } }: { status: StatusReply }) {
  const rejected = watchers?.rejected?.map((r) => `A client rejected version ${r.version}: ${r.rejected_reason}`) ?? [];
  const notices = (tone: Tone, texts: (string | undefined)[]) =>
    [...new Set(texts)].map(
      (text) =>
        text &&
        !covers(rollout?.summary, text) && (
          <Notice key={text} tone={tone}>
            {text}
          </Notice>
        ),
    );
  return (
    <>
      {notices("bad", [rollout?.alarm, checks?.alarm, ...(health?.alarms ?? [])])}
      {notices("warn", [...warnings, ...rejected])}
    </>
  );
}

function variantNames({ config = {}, traffic, stats = [] }: StatusReply) {
  const { endpoints = [], quarantined_variants: quarantined = [] } = config;
  const names = [...endpoints, ...(traffic?.shares ?? []), ...stats].map((item) => item.variant ?? "");
  return [...new Set([...names, ...quarantined])].sort();
}

function Variants({ service, status }: { service: string; status: StatusReply }) {
  const { endpoints = [], quarantined_variants: quarantined = [] } = status.config ?? {};
  const { shares = [], boundaries = [] } = status.traffic ?? {};
  const exceptions = boundaries.map((boundary) => ` Traffic in ${boundary.name}: ${describeShares(boundary.shares)}.`);
  const rows = variantNames(status).map((name) => ({ name, ...status.stats?.find((s) => s.variant === name) }));
  const weighted = shares.map((item) => item.variant);
  // Only the versions that share the traffic must differ. The others can be many.
  const colorOf = (name: string) => versionColors(service, weighted.includes(name) ? weighted : [name])(name);
  return (
    <Card title="Variants" note={`Rates and latencies cover the last minute.${exceptions.join("")}`}>
      <Table
        rows={rows}
        id={(v) => v.name}
        empty={<Empty title="No variants">Variants appear when endpoints register.</Empty>}
        columns={[
          [
            "Variant",
            (v) => (
              <>
                <strong>
                  <Version name={v.name} color={colorOf(v.name)} />
                </strong>{" "}
                {quarantined.includes(v.name) && <Badge tone="bad">Quarantined</Badge>}
              </>
            ),
          ],
          ["Traffic", (v) => shares.length > 0 && share(shareOf(status.traffic, v.name)), "number"],
          ["Endpoints", (v) => count(endpoints.filter((e) => e.variant === v.name).length), "number"],
          ["Requests/s", (v) => decimal(num(v.requests) / (v.window_seconds ?? 60)), "number"],
          ["Errors", (v) => errorRate(v.errors, v.requests), "number"],
          ["p50", (v) => latency(v.p50_us), "number"],
          ["p99", (v) => latency(v.p99_us), "number"],
        ]}
      />
    </Card>
  );
}

function Configuration({ status }: { status: StatusReply }) {
  const { policy = {}, watchers = {}, ingresses, shared, connections } = status;
  const { tcp, balanced } = connections ?? {};
  return (
    <Card title="Configuration">
      <Facts
        items={{
          Clients: watchers.connected
            ? `${count(watchers.on_current_version)} of ${count(watchers.connected)} up to date on this host`
            : "None on this host",
          "Of those, xDS": watchers.xds_clients && count(watchers.xds_clients),
          Residency: policy.residency?.allowed_regions?.join(", ") ?? "Any region",
          Strategy: (!tcp || balanced) && (policy.strategy ?? "Default"),
          "Health probe": policy.probe ?? "None",
          Ingress: ingresses?.map((rule) => `${rule.host}${rule.path_prefix ?? ""}`).join(", "),
          mTLS: !tcp && mtlsRule(status),
          "Who may call": !tcp && whoMayCall(shared),
        }}
      />
    </Card>
  );
}

/** The panels below the release. Empty ones come last, so a service that only has flags starts with those. */
function Panels({ service, status }: { service: string; status: StatusReply }) {
  const variants = (
    <div key="variants" class="columns">
      <Variants service={service} status={status} />
      <Configuration status={status} />
    </div>
  );
  const endpoints = <Endpoints key="endpoints" status={status} />;
  const connections = (
    <div key="connections" class="columns">
      <Connections service={service} status={status} />
      <Configuration status={status} />
    </div>
  );
  if (status.connections?.tcp)
    return (
      <>
        {endpoints}
        {status.connections.last_switch && <LastSwitch last={status.connections.last_switch} />}
        {connections}
        <Callers status={status} />
        <Flags service={service} status={status} />
        <Explain service={service} />
      </>
    );
  if (status.traffic?.worker)
    return (
      <>
        <History service={service} latest={status.rollout} />
        {endpoints}
        <Flags service={service} status={status} />
      </>
    );
  const panels: [panel: ComponentChildren, hasContent: boolean][] = [
    [<History key="history" service={service} latest={status.rollout} />, Boolean(status.rollout)],
    [variants, variantNames(status).length > 0],
    [<Flags key="flags" service={service} status={status} />, Boolean(status.config?.flags)],
    [endpoints, endpointRows(status).length > 0],
    [<Callers key="callers" status={status} />, true],
    [<Explain key="explain" service={service} />, true],
  ];
  return <>{panels.toSorted(([, a], [, b]) => Number(b) - Number(a)).map(([panel]) => panel)}</>;
}

export function Service({ service }: { service: string }) {
  const query = useQuery("GetStatus", { service });
  const status = query.data;
  const config = status?.config;
  const tcp = status?.connections?.tcp;
  return (
    <Page
      title={service}
      badge={tcp && <Badge tone="neutral">TCP</Badge>}
      parents={[["Overview", "#/"]]}
      note={config && `${plural(config.endpoints?.length, "endpoint")} · Configuration version ${config.version}`}
      actions={
        <>
          <a class="button" href={`#/audit?service=${service}`}>
            Audit log
          </a>
          {status && !tcp && <StartButton service={service} />}
        </>
      }
    >
      <Loaded query={query}>
        {(status) => (
          <>
            <Experience status={status} />
            {status.rollout && !tcp && <Release rollout={status.rollout} />}
            <Notices status={status} />
            {!status.rollout && !tcp && (
              <div class="row choices">
                <ReleaseActions service={service} />
              </div>
            )}
            <Panels service={service} status={status} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
