import type { StatusReply } from "../api.gen";
import { Search } from "../components/inputs";
import { Ago, Badge, Card, Empty } from "../components/layout";
import { Table } from "../components/table";
import { flagName, flagType, isSegment, served } from "../flags";
import { count, num, plural, sum } from "../format";
import { useQuery } from "../query";
import { flagLink, serviceLink, useParam } from "../router";
import { usePermissions } from "../session";
import { KillSwitch } from "./flag-switch";

export function Flags({ service, status: { config, exposures = [] } }: { service: string; status: StatusReply }) {
  const [filter, setFilter] = useParam("flag");
  const { change } = usePermissions();
  const details = new Map(useQuery("ListFlags", { service }, 5000).data?.flags?.map((f) => [f.flag, f]));
  const rows = config?.flags
    ?.map((rule) => ({ rule, ...details.get(rule.flag) }))
    .filter((f) =>
      [f.rule.flag, f.info?.description, f.info?.owner].join(" ").toLowerCase().includes(filter.toLowerCase()),
    );
  return (
    <Card
      title="Flags"
      actions={
        <>
          {config?.flags && <Search name="Filter flags" value={filter} onChange={setFilter} />}
          {change &&
            ["flag", "segment"].map((kind) => (
              <a key={kind} class="button" href={`${serviceLink(service)}/new/${kind}`}>
                New {kind}
              </a>
            ))}
        </>
      }
    >
      <Table
        rows={rows}
        id={(f) => f.rule.flag}
        empty={<Empty title={config?.flags ? "No matching flags" : "No flags"} />}
        columns={[
          [
            "Flag",
            ({ rule, info, type_errors }) => (
              <>
                <a href={flagLink(service, rule.flag)}>{flagName(rule.flag)}</a>{" "}
                {num(type_errors) > 0 && <Badge tone="warn">{plural(type_errors, "type error")}</Badge>}
                <p class="note">{info?.description}</p>
              </>
            ),
          ],
          ["Type", (f) => <code>{flagType(f.rule)}</code>],
          ["Serves now", (f) => served(f.rule, !f.rule.disabled, f.unavailable_variants), "wide"],
          ["Last use", (f) => f.last_used_unix_ms && <Ago ms={f.last_used_unix_ms} />],
          [
            "Exposures/min",
            (f) =>
              !isSegment(f.rule.flag) &&
              count(sum(exposures.filter((e) => e.flag === f.rule.flag).map((e) => e.count))),
            "number",
          ],
          [
            "Enabled",
            (f) =>
              !isSegment(f.rule.flag) && (
                <KillSwitch service={service} flag={f.rule} unavailable={f.unavailable_variants} />
              ),
            "end",
          ],
        ]}
      />
    </Card>
  );
}
