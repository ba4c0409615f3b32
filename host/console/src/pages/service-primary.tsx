// The parts of a TCP service's page that show and switch its primary.
import { call } from "../api";
import type { Endpoint, PrimarySwitch, ServiceSummary, SharedService, StatusReply } from "../api.gen";
import { confirmAction } from "../components/dialog";
import { Card, Facts, Notice } from "../components/layout";
import { printable } from "../format";
import { distinctPrimaries, primaryName, standbyNames, troubledPrimaries } from "../primaries";
import { usePermissions } from "../session";

/** The host checks the endpoint before it switches. */
const switchTimeoutMs = 30_000;

export function whoMayCall(shared?: SharedService) {
  const { consumers = [], allowed_regions: regions } = shared ?? {};
  const who = !shared || consumers.includes("*") ? "Every service" : consumers.join(", ") || "No other service";
  return regions ? `${who}, in ${regions.join(", ")}` : who;
}

export function protocol({ connections, policy }: StatusReply) {
  if (connections?.balanced) return "TCP, balanced over its endpoints";
  return policy?.primary_by_probe ? "TCP, to the endpoint that passes the probe" : "TCP, to the primary";
}

export function mtlsRule({ connections }: Pick<StatusReply, "connections">) {
  if (!connections) return "Not required";
  if (!connections.plaintext_accepted) return "Required";
  return connections.ports_accept_plaintext ? "Not required on any port" : "Required only by endpoints that have it";
}

export function LastSwitch({ last }: { last: PrimarySwitch }) {
  const { former = [], unfenced = [], pending_primaries: pending, more_unconfirmed_callers: more } = last;
  const fenced = former.filter((id) => !unfenced.some((e) => e.id === id));
  const callers = last.unconfirmed_callers?.join(", ");
  return (
    <Card title="Last switch">
      <div class="body stack">
        {fenced.map((id) => (
          <Notice
            key={id}
            tone="good"
          >{`The former primary ${id} is fenced: it refuses its callers' sessions.`}</Notice>
        ))}
        {unfenced.map(({ id, reason }) => (
          <Notice key={id} tone="warn">{`The former primary ${id} is not fenced, because ${reason}.`}</Notice>
        ))}
        {callers && (
          <Notice tone="bad">
            {`These callers have not confirmed the switch, and may still write to the former primary: ${callers}${more ? ` and ${more} more` : ""}. Stop that database.`}
          </Notice>
        )}
        {pending && (
          <Notice tone="warn">{`The new primary ${pending.join(", ")} has not confirmed the switch yet.`}</Notice>
        )}
      </div>
    </Card>
  );
}

export function Connections({ service, status }: { service: string; status: StatusReply }) {
  const { primaries = [] } = status.connections ?? {};
  const others = primaries.length > 1 && " for callers outside every boundary";
  return (
    <Card title="Connections">
      <Facts
        items={{
          Protocol: protocol(status),
          Primary:
            primaries.length > 0 &&
            primaries.map((primary) => (
              <div key={primary.boundary}>
                {primaryName(primary)}
                {primary.boundary ? ` for callers in boundary ${primary.boundary}` : others}
              </div>
            )),
          Replicas: standbyNames(status.connections).join(", ") || "None",
          Probe: status.connections?.primary_checks?.map(({ endpoint_id: id, passes, reason }) => (
            <div key={id}>{passes ? `${id} passes` : printable(`${id} does not pass: ${reason}`)}</div>
          )),
          mTLS: mtlsRule(status),
          "Who may call": (
            <>
              {whoMayCall(status.shared)}
              {status.shared?.nobody && (
                <p class="note">
                  Admit one with <code>dona share add {service} --consumer SERVICE</code>
                </p>
              )}
            </>
          ),
        }}
      />
    </Card>
  );
}

function switchPrimary({ config = {} }: StatusReply, { id, region = "" }: Endpoint) {
  const { service } = config;
  const boundary = config.boundaries?.by_region?.[region];
  const callers = boundary ? `Callers in boundary ${boundary}` : "Callers";
  confirmAction({
    title: `Make ${id} the primary of ${service}?`,
    effect: `${callers} lose their open sessions, and then connect to ${id}. Dodona promotes nothing, so first promote ${id} in the database.`,
    verb: "Switch",
    danger: true,
    children: <p class="note">The audit log records this with your identity.</p>,
    async run() {
      await call("SetServicePolicy", { service, primary: id }, switchTimeoutMs);
      return `Switched to ${id}. The page shows who has not confirmed it.`;
    },
  });
}

/** Renders nothing unless the endpoint could become a primary by an operator's choice. */
export function SwitchButton({ status, endpoint }: { status: StatusReply; endpoint: Endpoint }) {
  const { change } = usePermissions();
  const { balanced, waiting_endpoints: waiting = [] } = status.connections ?? {};
  const isEligible = endpoint.lb_weight && waiting.includes(endpoint.id ?? "");
  if (!change || balanced || !isEligible) return null;
  return (
    <button type="button" aria-haspopup="dialog" onClick={() => switchPrimary(status, endpoint)}>
      Make primary
    </button>
  );
}

/** One line below a TCP service's name on the overview. */
export function TCPNote({ summary }: { summary: ServiceSummary }) {
  const { connections, shared } = summary;
  const [primaries, replicas] = [distinctPrimaries(connections).map(primaryName), standbyNames(connections)];
  const parts = [
    connections?.balanced ? "TCP, balanced" : `TCP, primary ${primaries.join(", ") || "none"}`,
    connections?.primary_checks && "follows the probe",
    replicas.length > 0 && `replicas ${replicas.join(", ")}`,
    `mTLS ${mtlsRule(summary).toLowerCase()}`,
    `shared with ${whoMayCall(shared).toLowerCase()}`,
  ];
  return <p class="note">{parts.filter(Boolean).join(" · ")}</p>;
}

/** Counts a primary that is no longer registered, because its callers still depend on it. */
export function expectedEndpoints({ endpoints = 0, serving_endpoints: serving = 0, connections }: ServiceSummary) {
  return Math.max(endpoints, serving + troubledPrimaries(connections).length);
}
