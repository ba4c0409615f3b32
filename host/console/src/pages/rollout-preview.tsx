import { useEffect, useState } from "preact/hooks";
import { call } from "../api";
import type { Preview, RolloutStatus } from "../api.gen";
import { showDialog } from "../components/dialog";
import { Notice } from "../components/layout";

export function showPreview(status: RolloutStatus) {
  showDialog(`Preview ${status.service} ${status.canary_variant}`, <PreviewLoader status={status} />);
}

function PreviewLoader({ status: { service, canary_variant: variant } }: { status: RolloutStatus }) {
  const [result, setResult] = useState<Preview | Error>();
  // Each call is audited, so this does not poll.
  useEffect(() => {
    call("CreatePreview", { service, variant }).then(setResult, setResult);
  }, [service, variant]);
  if (result instanceof Error) return <Notice tone="bad">{result.message}</Notice>;
  return result ? <PreviewLinks preview={result} /> : <p class="muted">Creating the link…</p>;
}

function PreviewLinks({ preview: { variant, token, site: known = "", older_callers: older } }: { preview: Preview }) {
  const [address, setAddress] = useState(known);
  const site = address.trim().replace(/\/+$/, "");
  const link = `${site}/_dona/preview#${token}`;
  return (
    <div class="stack">
      <p class="muted">
        Anyone with this link or header reaches only {variant}, until the rollout ends. Their requests use your real
        data, but do not count for the verdict.
      </p>
      {Boolean(older) && (
        <Notice tone="warn">
          Some callers of this service do not support previews. If one is a proxy, you may get the stable version.
        </Notice>
      )}
      <label>
        Address of the site
        <input
          type="url"
          placeholder="https://example.com"
          value={address}
          onInput={(event) => setAddress(event.currentTarget.value)}
        />
      </label>
      {/^https?:\/\/[^\s?#@]+$/.test(site) ? (
        <>
          <Copyable name="Link" value={link} />
          <p>
            <a href={link} target="_blank" rel="noreferrer">
              Open the preview
            </a>
            {" · "}
            <a href={`${site}/?dona_preview=exit`} target="_blank" rel="noreferrer">
              Leave the preview
            </a>
          </p>
        </>
      ) : (
        <p class="note">To get the link, enter the address that your visitors use, with http:// or https://.</p>
      )}
      <Copyable name="Header for tests" value={`Dona-Preview: ${token}`} />
    </div>
  );
}

function Copyable({ name, value }: { name: string; value: string }) {
  return (
    <label>
      {name}
      <input readOnly value={value} onFocus={(event) => event.currentTarget.select()} />
    </label>
  );
}
