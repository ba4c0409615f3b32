import { zipSync } from "fflate";
import { call, decodeBytes, decodeText } from "./api";
import type { AttestationRequest } from "./api.gen";
import { saveZip } from "./save";

const maxReports = 50; // of up to 4 MiB each, all held in memory

/** Saves a ZIP file with the layout of dona attest fetch, and returns a note on omitted entries. */
export async function downloadAttestation(range: AttestationRequest) {
  const files: Record<string, Uint8Array> = {};
  let request = { ...range, nonce: crypto.getRandomValues(new Uint32Array(4)).join("") };
  let omitted: string | undefined;
  for (let page = 1; ; page++) {
    if (page > maxReports)
      throw new Error("This range is too large for a browser. Narrow it, or use dona attest fetch.");
    const reply = await call("GetAttestation", request);
    const name = page === 1 ? "report" : `report-${page}`;
    files[`${name}.json`] = decodeBytes(reply.report_json);
    files[`${name}.sig`] = decodeBytes(reply.signature);
    files["signer.pem"] = decodeBytes(reply.signer_public_key_pem);
    omitted ??= reply.omitted;
    const next = Number(JSON.parse(decodeText(reply.report_json)).next_seq);
    if (!next) break;
    request = { ...request, from_unix: undefined, from_seq: String(next) };
  }
  files.nonce = new TextEncoder().encode(`${request.nonce}\n`);
  saveZip(`attestation-${range.service}.zip`, [zipSync(files, { level: 1 }) as BlobPart]);
  return omitted;
}
