import type { StatusReply } from "../api.gen";
import { Ago, Badge, Card, Notice } from "../components/layout";
import { Table } from "../components/table";
import { capitalize, num, printable } from "../format";
import { troubledPrimaries } from "../primaries";
import { covers } from "../summary";

/** What callers experience, and why. */
export function Experience({ status: { health = {}, rollout, connections } }: { status: StatusReply }) {
  const { summary = "", failing, outage } = health;
  const causes = health.causes?.filter((text) => !covers(rollout?.summary, text)) ?? [];
  // The card of the release reports the same failures, so they get no banner of their own.
  const onCard = Boolean(rollout?.summary?.details) && !outage && causes.length === 0;
  const namesPrimary = troubledPrimaries(connections).length > 0;
  // That headline can end with a command, which must not get a period.
  const sentence = printable(capitalize(summary)) + (namesPrimary ? "" : ".");
  return (
    <>
      {(failing && !onCard) || namesPrimary ? (
        <Notice tone={failing ? "bad" : "warn"}>
          <strong>{sentence}</strong>
        </Notice>
      ) : (
        summary && <p class="note">{sentence}</p>
      )}
      {causes.map((text) => (
        <Notice key={text} tone={failing ? "bad" : "warn"}>
          {text}
        </Notice>
      ))}
    </>
  );
}

export function Callers({ status: { health } }: { status: StatusReply }) {
  if (!health?.callers) return null;
  return (
    <Card title="Callers" note="Those that reported to any host in the last hour.">
      <Table
        rows={health.callers}
        id={(caller) => caller.id ?? ""}
        empty={null}
        columns={[
          [
            "Caller",
            (caller) => (
              <>
                {caller.service ?? caller.id} {caller.outdated && <Badge tone="warn">Stopped or cut off</Badge>}{" "}
                {caller.ignored && <Badge tone="warn">Reports ignored</Badge>}
              </>
            ),
          ],
          ["Host", (caller) => caller.host_id],
          ["Last report", (caller) => <Ago ms={num(caller.last_report_unix) * 1000} />],
        ]}
      />
    </Card>
  );
}
