import { decodeBytes, decodeText } from "../api";
import type { AuditEntry, EvidenceRef } from "../api.gen";
import { evidenceTitle } from "../evidence-title";
import { capitalize, count, printable } from "../format";
import { useQuery } from "../query";
import { Badge, Loaded, type Tone } from "./layout";
import { Pictures, splitScreenshots } from "./pictures";
import { Table } from "./table";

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

/** Whether the table of results has the findings of this record, which is JSON. */
const isSummarized = ({ kind }: EvidenceRef) => kind === "checks" || kind === "query:built-in comparison";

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
          const output = <textarea class="output" readOnly aria-label={title} value={shown} />;
          return (
            <>
              {shots && <Pictures page={shots.page} stable={shots.stable} canary={shots.canary} />}
              {isSummarized(item) ? (
                <details>
                  <summary>Show the record</summary>
                  {output}
                </details>
              ) : (
                output
              )}
            </>
          );
        }}
      </Loaded>
    </div>
  );
}

type CheckResult = { name: string; verdict: string; advisory?: boolean; bound?: string; detail?: string };
type Counts = { variant: string; requests: number; errors: number };
type StepResults = { canary?: Counts; stable?: Counts; checks?: CheckResult[] };

function parseResults(data?: string): StepResults {
  try {
    return JSON.parse(decodeText(data)) ?? {};
  } catch {
    return {}; // not loaded yet
  }
}

const verdictTones: Record<string, Tone> = { PASS: "good", BREACH: "bad" };
const isDecisive = ({ verdict, advisory }: CheckResult) => Number(verdict.toUpperCase() === "BREACH" && !advisory);

function Verdict({ check: { verdict, advisory } }: { check: CheckResult }) {
  const name = capitalize(verdict.toLowerCase());
  if (advisory) return <Badge tone="info">{`Advisory: ${name}`}</Badge>;
  return <Badge tone={verdictTones[verdict.toUpperCase()] ?? "warn"}>{name}</Badge>;
}

/** What a transition of a rollout was based on. */
function Results({ results: { canary, stable, checks = [] } }: { results: StepResults }) {
  const counts = [canary, stable].flatMap((side) =>
    side?.requests ? `${side.variant} failed ${count(side.errors)} of ${count(side.requests)} requests` : [],
  );
  return (
    <div>
      {counts.length > 0 && <p>In this step, {counts.join(", and ")}.</p>}
      <Table
        rows={checks.toSorted((a, b) => isDecisive(b) - isDecisive(a))}
        id={(check) => check.name}
        empty={null}
        columns={[
          ["Check", (check) => printable(check.name)],
          ["Result", (check) => <Verdict check={check} />],
          ["Threshold", (check) => printable(check.bound)],
          ["Detail", (check) => printable(check.detail), "wide"],
        ]}
      />
    </div>
  );
}

/** The evidence of an audit entry, beginning with the checks that failed. */
export function EvidenceList({ entry: { service, detail, evidence = [] } }: { entry: AuditEntry }) {
  const sha256 = evidence.find((item) => item.kind === "checks")?.sha256;
  const results = parseResults(useQuery("GetEvidence", sha256 ? { service, sha256 } : null, Infinity).data?.data);
  const { checks = [] } = results;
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
      {checks.length > 0 && <Results results={results} />}
      {evidence
        .toSorted((a, b) => rank(a) - rank(b))
        .map((item) => (
          <Evidence key={item.kind} service={service} item={item} />
        ))}
    </>
  );
}
