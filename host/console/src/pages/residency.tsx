import type { CallFlow, ListRecentFlowsReply, ResidencyGap, ResidencyTerm } from "../api.gen";
import { FlowPicture } from "../components/flow-picture";
import { Badge, Card, Empty, Loaded, Notice, Page, type Tone } from "../components/layout";
import { Table } from "../components/table";
import { clockUTC, count, num, printable } from "../format";
import { useQuery } from "../query";
import { serviceLink } from "../router";
import { MissingCallers } from "./residency-callers";
import { Conclusion } from "./residency-conclusion";
import { Download } from "./residency-download";

const badges: Record<string, Tone> = { left: "bad", excepted: "info", unproven: "warn", stayed: "good" };
const termOf = (terms: ResidencyTerm[], name?: string) => terms.find((term) => term.name === name) ?? { label: name };

function Terms({ terms }: { terms: ResidencyTerm[] }) {
  if (!terms.length) return null;
  return (
    <dl class="terms note">
      {terms.map(({ name, label, meaning, tone = "none" }) => (
        <div key={name} class={`tone-${tone}`}>
          <dt>{label}</dt>
          <dd>{meaning}</dd>
        </div>
      ))}
    </dl>
  );
}

function Calls({ flows, statuses }: { flows: CallFlow[]; statuses: ResidencyTerm[] }) {
  return (
    <Card title="Calls">
      <Table
        rows={flows}
        id={({ count, failed, open, ...route }) => JSON.stringify(route)}
        empty={<Empty title="No calls were reported" />}
        columns={[
          ["Caller", (flow) => flow.caller],
          ["Service", (flow) => <a href={serviceLink(flow.service)}>{flow.service}</a>],
          ["From", (flow) => flow.caller_region],
          ["To", (flow) => flow.endpoint_region],
          ["Calls", (flow) => count(flow.count) + (flow.open ? ` (${count(flow.open)} open)` : ""), "number"],
          ["Failed", (flow) => count(flow.failed), "number"],
          [
            "Result",
            (flow) => {
              const { tone = "", label } = termOf(statuses, flow.status);
              return <Badge tone={badges[tone] ?? "neutral"}>{label}</Badge>;
            },
          ],
        ]}
      />
      <Terms terms={statuses} />
    </Card>
  );
}

function Gaps({ gaps, reasons }: { gaps: ResidencyGap[]; reasons: ResidencyTerm[] }) {
  const counted = (gap: ResidencyGap) => {
    const { unit } = termOf(reasons, gap.reason);
    return unit && gap.count && `${unit}: ${count(gap.count)}`;
  };
  return (
    <Card title="Gaps" note="What the records cannot show.">
      <Table
        rows={gaps}
        id={({ count, longest_ms, to_ms, ...gap }) => JSON.stringify(gap)}
        empty={null}
        columns={[
          ["Gap", (gap) => termOf(reasons, gap.reason).label],
          ["Concerns", (gap) => printable(gap.subject), "wide"],
          ["When (UTC)", (gap) => `${clockUTC(gap.from_ms)} to ${gap.open ? "now" : clockUTC(gap.to_ms)}`],
          ["Count", counted],
          ["Effect", (gap) => <Badge tone={gap.risk === "uncounted" ? "neutral" : "warn"}>{gap.effect}</Badge>],
        ]}
      />
      <Terms terms={reasons} />
    </Card>
  );
}

function Recent({ reply }: { reply: ListRecentFlowsReply }) {
  const { regions = [], flows = [], gaps, statuses = [], reasons = [], conclusion, picture, incomplete } = reply;
  const period = [reply.from_unix, reply.to_unix].map((seconds) => clockUTC(num(seconds) * 1000)).join(" to ");
  const boundaries = [...new Set(regions.flatMap((region) => region.boundary ?? []))];
  const used = regions.length > 0 || flows.length > 0;
  return (
    <>
      {used && conclusion && (
        <Conclusion name="Conclusion" conclusion={conclusion}>
          <p class="note">
            This covers only {period} UTC, and is not signed. For another period, download the auditor's report.
          </p>
        </Conclusion>
      )}
      {!regions.length && (
        <div class="card">
          <Empty icon="residency" title="No regions are defined">
            No boundary restricts calls until you run <code>dona region set NAME --boundary NAME</code>
          </Empty>
        </div>
      )}
      {incomplete && (
        <Notice tone="warn">
          This page omits some recent calls or gaps, because there are too many or their entries are archived or
          corrupt. The auditor's report has all that can be read.
        </Notice>
      )}
      <MissingCallers />
      {picture?.drawings && (
        <Card title="Calls between regions">
          <FlowPicture picture={picture} />
        </Card>
      )}
      {used && gaps && <Gaps gaps={gaps} reasons={reasons} />}
      <Download boundaries={boundaries} />
      {used && <Calls flows={flows} statuses={statuses} />}
    </>
  );
}

export function Residency() {
  const recent = useQuery("ListRecentFlows", {}, 10_000);
  return (
    <Page title="Residency" note="Where recent calls went, and whether they stayed inside their boundary.">
      <Loaded query={recent}>{(reply) => <Recent reply={reply} />}</Loaded>
    </Page>
  );
}
