import { decodeText } from "../api";
import type { AuditEntry, EvidenceRef } from "../api.gen";
import { entryTitle, evidenceTitle } from "../audit-titles";
import { clock, day, num } from "../format";
import { useQuery } from "../query";
import { flagLink, rolloutLink } from "../router";
import { showDialog } from "./dialog";
import { Facts, Loaded, type Tone } from "./layout";
import { Pictures, splitScreenshots } from "./pictures";

function indent(text: string) {
  if (/[:,[]\s*-?\d{16}/.test(text)) return text; // parsing would round large integers
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return text; // a plugin's evidence can have any format
  }
}

const isRehearsal = (item: EvidenceRef) => item.kind === "query:built-in rehearsal";

function Evidence({ service, item }: { service?: string; item: EvidenceRef }) {
  const query = useQuery("GetEvidence", { service, sha256: item.sha256 }, Infinity);
  const title = `Evidence: ${evidenceTitle(item.kind)}`;
  return (
    <div>
      <h3>{title}</h3>
      <p class="note mono">sha256:{item.sha256}</p>
      <Loaded query={query}>
        {({ data }) => {
          const [text, shots] = isRehearsal(item) ? splitScreenshots(decodeText(data)) : [decodeText(data)];
          return (
            <>
              {shots && <Pictures page={shots.page} stable={shots.stable} canary={shots.canary} />}
              <textarea class="output" readOnly aria-label={title} value={indent(text)} />
            </>
          );
        }}
      </Loaded>
    </div>
  );
}

export function showEntry(entry: AuditEntry) {
  const items = [...(entry.evidence ?? [])].sort((a, b) => Number(isRehearsal(b)) - Number(isRehearsal(a)));
  showDialog(
    `Audit entry ${entry.seq}: ${entryTitle(entry.kind)}`,
    <>
      {items.map((item) => (
        <Evidence key={item.kind} service={entry.service} item={item} />
      ))}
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
