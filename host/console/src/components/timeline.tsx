import type { AuditEntry } from "../api.gen";
import { entryTitle } from "../audit-titles";
import { clock, day, num } from "../format";
import { flagLink, rolloutLink } from "../router";
import { showDialog } from "./dialog";
import { EvidenceList } from "./evidence";
import { Facts, type Tone } from "./layout";

export function showEntry(entry: AuditEntry) {
  showDialog(
    `Audit entry ${entry.seq}: ${entryTitle(entry.kind)}`,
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
  if (/rollback|abort|crash|reject|\.quarantine/.test(kind)) return "bad";
  if (/hold|pause|gone|gap|delete|revoke/.test(kind)) return "warn";
  if (kind === "rollout.promote") return "good";
  return kind.startsWith("rollout.") ? "info" : "neutral";
}

function Summary({ entry: { kind, detail = {} } }: { entry: AuditEntry }) {
  if (kind?.startsWith("rollout.") && detail.reason)
    return (
      <p>
        {kind === "rollout.step" && `Moved to ${detail.percent}%: `}
        {detail.reason}
      </p>
    );
  const shown = Object.entries(detail).filter(
    ([key, value]) => value && value !== "[]" && !/^id$|sha256|digest|(from|to|after)_ms$/.test(key),
  );
  return (
    <p class="pairs">
      {shown.map(([key, value]) => (
        <span key={key}>
          <span class="muted">{key}</span> {value}
        </span>
      ))}
    </p>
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
              <strong>{entryTitle(entry.kind)}</strong>
              <span class="note grow actor">
                {entry.kind} · {entry.actor}
              </span>
              {linkRollouts && entry.kind?.startsWith("rollout.") && (
                <a href={rolloutLink(entry.service, entry.detail?.id)}>Rollout</a>
              )}
              {entry.kind?.startsWith("flag.") && entry.detail?.flag && (
                <a href={flagLink(entry.service, entry.detail.flag)}>Flag</a>
              )}
              <button type="button" class="link" onClick={() => showEntry(entry)}>
                {entry.evidence ? "Evidence" : "Details"}
              </button>
            </div>
            <Summary entry={entry} />
          </div>
        </li>
      ))}
    </ol>
  );
}
