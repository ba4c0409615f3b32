import { useLayoutEffect, useRef } from "preact/hooks";
import type { PluginLogLine, PluginStatus } from "../api.gen";
import { showDialog } from "../components/dialog";
import { Ago, Badge, Card, Empty, Loaded, Page, type Tone } from "../components/layout";
import { Table } from "../components/table";
import { clock, label, num, plural } from "../format";
import { useQuery } from "../query";
import { reloadPlugin } from "./alarm-remedies";

const tones: Record<string, Tone> = {
  ready: "good",
  starting: "info",
  backoff: "warn",
  quarantined: "bad",
  rejected: "bad",
};
const fullName = (plugin: PluginStatus) => `${plugin.kind}/${plugin.name}`;

const formatLine = ({ unix_ms, level = "", text = "" }: PluginLogLine) =>
  `${clock(unix_ms)}  ${level.toUpperCase().padEnd(5)}  ${text}`;

function isBeingRead(area: HTMLTextAreaElement) {
  const hasSelection = document.activeElement === area && area.selectionStart !== area.selectionEnd;
  const hiddenBelow = area.scrollHeight - area.scrollTop - area.clientHeight;
  return hasSelection || hiddenBelow > 2; // the heights are rounded
}

/** Follows the end of a log, except while a person reads it. */
function LogLines({ lines }: { lines: PluginLogLine[] }) {
  const ref = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    const area = ref.current;
    if (!area || isBeingRead(area)) return;
    area.value = lines.map(formatLine).join("\n");
    area.scrollTop = area.scrollHeight;
  }, [lines]);
  return (
    <label>
      Last 200 lines. They pause while you select text or scroll up.
      <textarea ref={ref} class="output" readOnly />
    </label>
  );
}

function Logs({ plugin: { kind, name } }: { plugin: PluginStatus }) {
  const query = useQuery("TailPluginLogs", { kind, name, last: 200 });
  return (
    <Loaded query={query}>
      {(lines) =>
        lines.length ? (
          <LogLines lines={lines} />
        ) : (
          <Empty title="No log output">New lines appear here as the plugin writes them.</Empty>
        )
      }
    </Loaded>
  );
}

function Actions({ plugin }: { plugin: PluginStatus }) {
  return (
    <span class="actions">
      {plugin.can_read_logs && (
        <button type="button" onClick={() => showDialog(`Logs of ${fullName(plugin)}`, <Logs plugin={plugin} />)}>
          Logs
        </button>
      )}
      {plugin.can_reload && (
        <button type="button" onClick={() => reloadPlugin(fullName(plugin))}>
          Reload
        </button>
      )}
    </span>
  );
}

function LastError({ plugin: p }: { plugin: PluginStatus }) {
  return (
    <>
      {p.last_error}
      {p.last_error_unix && (
        <p class="note">
          <Ago ms={1000 * num(p.last_error_unix)} />
          {p.failed_calls && ` · ${plural(p.failed_calls, "failed call")}`}
        </p>
      )}
    </>
  );
}

function PluginTable({ rows, host }: { rows: PluginStatus[]; host?: string }) {
  const hostColumn: [string, (p: PluginStatus) => string | undefined] = ["Host", (p) => p.host_id ?? host];
  return (
    <Table
      rows={rows}
      id={(p) => `${fullName(p)}@${p.host_id}`}
      empty={
        <Empty title="No plugins installed">
          To add one, see <code>dona plugin install --help</code>
        </Empty>
      }
      columns={[
        [
          "Plugin",
          (p) => (
            <>
              <strong>{p.name}</strong> <span class="note">{p.kind}</span>
            </>
          ),
        ],
        ...(rows.some((p) => p.source !== "builtin") ? [hostColumn] : []),
        ["Version", (p) => p.version && <span title={p.digest}>{p.version}</span>],
        [
          "State",
          (p) => (
            <>
              <Badge tone={tones[p.state ?? ""] ?? "neutral"}>{label(p.state)}</Badge>{" "}
              {p.reason !== p.last_error && <span class="note">{p.reason}</span>}
            </>
          ),
        ],
        ["Last error", (p) => p.last_error && <LastError plugin={p} />, "wide"],
        ["Actions", (p) => (p.can_read_logs || p.can_reload) && <Actions plugin={p} />, "end"],
      ]}
    />
  );
}

export function Plugins() {
  const query = useQuery("ListPlugins", {});
  const host = useQuery("GetHost", {}, 5000).data?.host_id;
  const all = [...(query.data?.plugins ?? []), ...(query.data?.other_hosts ?? [])].sort(
    (a, b) => Number(a.state === "stopped") - Number(b.state === "stopped") || fullName(a).localeCompare(fullName(b)),
  );
  return (
    <Page title="Plugins" note="Load-balancing strategies, health probes and canary analysis.">
      <Loaded query={query}>
        {() => (
          <>
            <Card title="Installed" note="On all hosts. Admins can read logs and reload on the connected host.">
              <PluginTable host={host} rows={all.filter((p) => p.source !== "builtin")} />
            </Card>
            <Card title="Built in" note="On the connected host.">
              <PluginTable rows={all.filter((p) => p.source === "builtin")} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
