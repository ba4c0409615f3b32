import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { decodeBytes, receive } from "../api";
import type { ResidencyConclusion, ResidencyReportRequest } from "../api.gen";
import { onSubmit } from "../components/inputs";
import { Card, Notice } from "../components/layout";
import { bytes, capitalize } from "../format";
import { saveZip } from "../save";
import { Conclusion } from "./residency-conclusion";

const fileName = "residency-report.zip";
const waiting = "Waiting for the callers' latest reports, for up to 20 seconds…";

/** The fields are in UTC, as the auditor's page is. To includes its whole minute. */
function requestOf({ from, to, boundary = "" }: Record<string, string>): ResidencyReportRequest {
  const [start, end] = [from, to].map((text) => (text ? Date.parse(`${text}Z`) / 1000 : undefined));
  if (start && start > Date.now() / 1000) throw new Error("From must not be in the future. The times are in UTC.");
  if (start && end && start > end) throw new Error("From must not be after To.");
  return { from_unix: start?.toString(), to_unix: end ? String(end + 59) : undefined, boundary: boundary.trim() };
}

async function download(request: ResidencyReportRequest, signal: AbortSignal, onProgress: (text: string) => void) {
  const parts: Blob[] = []; // unlike arrays, a browser can keep these on disk
  let received = 0;
  for await (const { stage, fetched_bytes, data, conclusion } of receive("GetResidencyReport", request, signal)) {
    if (conclusion) {
      saveZip(fileName, parts);
      return conclusion;
    }
    const part = new Blob([decodeBytes(data)]);
    parts.push(part);
    received += part.size;
    if (stage === "STAGE_FETCHING") onProgress(`Collecting the signed records: ${bytes(fetched_bytes)}…`);
    if (stage === "STAGE_VERIFYING") onProgress("Verifying the records…");
    if (stage === "STAGE_SENDING") onProgress(`Downloading: ${bytes(received)}…`);
  }
  throw new Error("The download was interrupted. Try again.");
}

type State = { progress?: string; error?: string; conclusion?: ResidencyConclusion; boundary?: string };

export function Download({ boundaries }: { boundaries: string[] }) {
  const [{ progress, error, conclusion, boundary }, setState] = useState<State>({});
  const running = useRef<AbortController | undefined>(undefined);
  const cancel = () => running.current?.abort();
  useLayoutEffect(() => cancel, []);
  const submit = onSubmit(async (fields) => {
    running.current = new AbortController();
    const { signal } = running.current;
    try {
      const request = requestOf(fields);
      setState({ progress: waiting });
      const conclusion = await download(request, signal, (progress) => setState({ progress }));
      setState({ conclusion, boundary: request.boundary });
    } catch (thrown) {
      setState(signal.aborted ? {} : { error: capitalize((thrown as Error).message) });
    }
  });
  return (
    <Card
      title="Auditor's report"
      note="One ZIP file with the auditor's page and its signed records. By default, it covers the time since the boundary began."
    >
      <form class="body stack" onSubmit={submit}>
        <div class="report-fields">
          <label>
            From (UTC)
            <input type="datetime-local" name="from" min="1971-01-01T00:00" max="9999-12-31T23:59" />
          </label>
          <label>
            To (UTC)
            <input type="datetime-local" name="to" min="1971-01-01T00:00" max="9999-12-31T23:59" />
          </label>
          <label>
            Boundary
            <input name="boundary" list="boundaries" placeholder="All boundaries" maxLength={128} autocomplete="off" />
          </label>
          <datalist id="boundaries">
            {boundaries.map((name) => (
              <option key={name} value={name} />
            ))}
          </datalist>
          <button type="submit" class="primary" disabled={Boolean(progress)}>
            Download
          </button>
        </div>
        {error && <Notice tone="bad">{error}</Notice>}
        <div role="status" class="report-status">
          {progress && (
            <Notice
              tone="info"
              action={
                <button type="button" class="link" onClick={cancel}>
                  Cancel
                </button>
              }
            >
              {progress}
            </Notice>
          )}
          {conclusion && (
            <Conclusion name="Downloaded report" conclusion={conclusion}>
              <p class="note">
                Unpack {fileName} into DIR, and open report.html. An auditor checks it with your public key:{" "}
                <code>dona attest verify DIR --key KEY{boundary && ` --boundary ${boundary}`} --html FILE</code>
              </p>
            </Conclusion>
          )}
        </div>
      </form>
    </Card>
  );
}
