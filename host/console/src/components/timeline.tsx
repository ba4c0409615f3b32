import type { AuditEntry, AuditRow, AuditText } from "../api.gen";
import { clock, day, num, printable } from "../format";
import { flagLink, rolloutLink } from "../router";
import { showDialog } from "./dialog";
import { EvidenceList } from "./evidence";
import { Facts, type Tone } from "./layout";
import { Table } from "./table";

export function showEntry(entry: AuditEntry) {
  showDialog(
    `Audit entry ${entry.seq}: ${entry.text?.title}`,
    <>
      <EvidenceList entry={entry} />
      <Facts
        items={{
          kind: entry.kind,
          time: new Date(num(entry.time_ms)).toISOString(),
          actor: entry.actor,
          ...entry.detail,
        }}
      />
    </>,
  );
}

function tone(kind: string): Tone {
  if (/rollback|abort|crash|reject|fail|\.quarantine/.test(kind)) return "bad";
  if (/hold|pause|gone|gap|delete|revoke/.test(kind)) return "warn";
  if (kind === "rollout.promote") return "good";
  return kind.startsWith("rollout.") ? "info" : "neutral";
}

function Summary({ text: { summary, facts, columns = [], rows = [] } = {} }: { text?: AuditText }) {
  const isNumber = (i: number) => rows.every(({ cells }) => /^\d*$/.test(cells?.[i] ?? ""));
  return (
    <>
      {summary && <p>{printable(summary)}</p>}
      {facts && (
        <p class="pairs">
          {facts.map(({ name, value }) => (
            <span key={name}>
              <span class="muted">{name}</span> {printable(value)}
            </span>
          ))}
        </p>
      )}
      <Table
        rows={rows.map(({ cells }, index) => ({ cells, index }))}
        id={(row) => String(row.index)}
        empty={null}
        columns={columns.map((name, i) => [
          name,
          (row: AuditRow) => row.cells?.[i],
          isNumber(i) ? "number" : undefined,
        ])}
      />
    </>
  );
}

export function Timeline({ entries, linkRollouts }: { entries: AuditEntry[]; linkRollouts?: boolean }) {
  return (
    <ol class="timeline">
      {entries.map((entry) => (
        <li key={entry.seq}>
          <time class="note">
            <b>{clock(entry.time_ms)}</b>
            {day(entry.time_ms)}
          </time>
          <i class={tone(entry.kind ?? "")} />
          <div>
            <div class="row">
              <strong>{entry.text?.title}</strong>
              <span class="note grow actor">
                {entry.kind} · {entry.actor}
              </span>
              {linkRollouts && entry.kind?.startsWith("rollout.") && (
                <a href={rolloutLink(entry.service, entry.detail?.id)}>Rollout</a>
              )}
              {entry.kind !== "flag.exposure" && entry.detail?.flag && (
                <a href={flagLink(entry.service, entry.detail.flag)}>Flag</a>
              )}
              <button type="button" class="link" onClick={() => showEntry(entry)}>
                {entry.evidence ? "Evidence" : "Details"}
              </button>
            </div>
            <Summary text={entry.text} />
          </div>
        </li>
      ))}
    </ol>
  );
}
