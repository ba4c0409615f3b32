import { decodeBytes, decodeText } from "../api";
import type { AuditEntry, EvidenceRef } from "../api.gen";
import { evidenceTitle } from "../audit-titles";
import { printable } from "../format";
import { useQuery } from "../query";
import { Loaded } from "./layout";
import { Pictures, splitScreenshots } from "./pictures";

function indent(text: string) {
  if (/[:,[]\s*-?\d{16}/.test(text)) return text; // parsing would round large integers
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return text; // a plugin's evidence can have any format
  }
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: it matches a terminal's colors and cursor movements
const controlSequence = /\x1b\[[0-?]*[ -/]*[@-~]|\r(?=\n)/g;

/** Tolerates some invalid UTF-8, as in text that is Latin-1 or was cut at a size limit. */
const isBinary = (text: string) => text.includes("\0") || text.split("\uFFFD").length - 1 > text.length / 10;

const isRehearsal = (item: EvidenceRef) => item.kind === "query:built-in rehearsal";

function Evidence({ service, item }: { service?: string; item: EvidenceRef }) {
  const query = useQuery("GetEvidence", { service, sha256: item.sha256 }, Infinity);
  const title = `Evidence: ${evidenceTitle(item.kind)}`;
  return (
    <div>
      <h3>{title}</h3>
      <p class="note mono">sha256:{item.sha256}</p>
      <Loaded query={query}>
        {({ data = "" }) => {
          const [text, shots] = isRehearsal(item) ? splitScreenshots(decodeText(data)) : [decodeText(data)];
          const isScript = text.startsWith("command "); // its output is worth reading despite a stray byte
          if (isBinary(text) && !isScript)
            return (
              <p>
                {decodeBytes(data).length} bytes of binary data. To save them, use{" "}
                <code>dona attest fetch --evidence</code>.
              </p>
            );
          const shown = printable(indent(text).replace(controlSequence, "").replaceAll("\r", "\n"));
          return (
            <>
              {shots && <Pictures page={shots.page} stable={shots.stable} canary={shots.canary} />}
              <textarea class="output" readOnly aria-label={title} value={shown} />
            </>
          );
        }}
      </Loaded>
    </div>
  );
}

type CheckResult = { name: string; verdict: string; advisory?: boolean };

function parseChecks(data?: string): CheckResult[] {
  try {
    return JSON.parse(decodeText(data)).checks ?? [];
  } catch {
    return []; // not loaded yet
  }
}

/** The evidence of an audit entry, beginning with the checks that failed. */
export function EvidenceList({ entry: { service, detail, evidence = [] } }: { entry: AuditEntry }) {
  const sha256 = evidence.find((item) => item.kind === "checks")?.sha256;
  const checks = parseChecks(useQuery("GetEvidence", sha256 ? { service, sha256 } : null, Infinity).data?.data);
  const rank = (item: EvidenceRef) => {
    const check = checks.find(({ name }) => item.kind === `query:${name}`);
    const verdict = check?.verdict.toUpperCase();
    const decided = item.kind === `query:${detail?.check}`;
    const breached = verdict === "BREACH";
    return [decided, breached && !check?.advisory, breached, verdict === "MISSING", isRehearsal(item), true].indexOf(
      true,
    );
  };
  return (
    <>
      {evidence
        .toSorted((a, b) => rank(a) - rank(b))
        .map((item) => (
          <Evidence key={item.kind} service={service} item={item} />
        ))}
    </>
  );
}
