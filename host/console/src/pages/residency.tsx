import type { CallFlow, ListRecentFlowsReply, ResidencyGap } from "../api.gen";
import { FlowPicture } from "../components/flow-picture";
import { Badge, Card, Empty, Loaded, Notice, Page, type Tone } from "../components/layout";
import { Table } from "../components/table";
import { gapKinds, severity, statusOf } from "../flow-picture";
import { clock, count, duration, num, plural, sum } from "../format";
import { useQuery } from "../query";
import { serviceLink } from "../router";

const badges: Record<string, Tone> = { left: "bad", excepted: "info", unproven: "warn", stayed: "good" };

function Calls({ flows }: { flows: CallFlow[] }) {
  const rank = (flow: CallFlow) => severity(statusOf(flow).tone);
  return (
    <Table
      rows={flows.toSorted((a, b) => rank(a) - rank(b))}
      id={({ count, failed, ...route }) => JSON.stringify(route)}
      empty={<Empty title="No calls were reported">That does not show that nothing left a boundary.</Empty>}
      columns={[
        ["Caller", (flow) => flow.caller],
        ["Service", (flow) => <a href={serviceLink(flow.service)}>{flow.service}</a>],
        ["From", (flow) => flow.caller_region],
        ["To", (flow) => flow.endpoint_region],
        ["Calls", (flow) => count(flow.count), "number"],
        ["Failed", (flow) => count(flow.failed), "number"],
        [
          "Result",
          (flow) => {
            const { tone, label, meaning } = statusOf(flow);
            return (
              <span title={meaning}>
                <Badge tone={badges[tone] ?? "neutral"}>{label}</Badge>
              </span>
            );
          },
        ],
      ]}
    />
  );
}

function Gaps({ gaps }: { gaps: ResidencyGap[] }) {
  const kindOf = (gap: ResidencyGap) => gapKinds.find((kind) => kind.reason === gap.reason);
  return (
    <Table
      rows={gaps}
      id={(gap) => `${gap.reason} ${gap.caller} ${gap.caller_region}`}
      empty={null}
      columns={[
        ["Gap", (gap) => <span title={kindOf(gap)?.meaning}>{kindOf(gap)?.title ?? gap.reason}</span>],
        ["Caller", (gap) => gap.caller],
        ["Region", (gap) => gap.caller_region],
        ["Count", (gap) => kindOf(gap)?.unit && count(gap.count), "number"],
        ["Longest", (gap) => gap.longest_ms && duration(num(gap.longest_ms)), "number"],
      ]}
    />
  );
}

function Recent({ reply }: { reply: ListRecentFlowsReply }) {
  const { regions = [], flows = [], gaps, incomplete } = reply;
  if (!regions.length && !flows.length)
    return (
      <div class="card">
        <Empty icon="residency" title="No regions are defined">
          Calls are counted by region once you run <code>dona region set NAME --boundary NAME</code>
        </Empty>
      </div>
    );
  const crossings = sum(flows.filter((flow) => flow.result === "crossing").map((flow) => flow.count));
  const period = [reply.from_unix, reply.to_unix].map((seconds) => clock(num(seconds) * 1000)).join(" to ");
  return (
    <>
      {crossings > 0 && (
        <Notice tone="bad">{`${plural(crossings, "call")} left a boundary without an exception.`}</Notice>
      )}
      {incomplete && (
        <Notice tone="warn">
          Some recent calls are missing, because there are too many or their entries are archived or corrupt.
        </Notice>
      )}
      <Card title="Calls between regions" note={`Reported from ${period}. Totals are a minimum.`}>
        <FlowPicture flows={flows} regions={regions} />
      </Card>
      {gaps && (
        <Card title="Gaps" note="Calls may be missing from the totals, or may not have followed the rules.">
          <Gaps gaps={gaps} />
        </Card>
      )}
      <Card
        title="Calls"
        note={
          <>
            These figures are not signed. For an auditor's report, run <code>dona attest fetch --all --out DIR</code>
          </>
        }
      >
        <Calls flows={flows} />
      </Card>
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
