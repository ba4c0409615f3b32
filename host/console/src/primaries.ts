// Describes the endpoints that the callers of a TCP service use.
import type { ConnectionStatus, Primary } from "./api.gen";

const conditions: Partial<Record<NonNullable<Primary["state"]>, string>> = {
  STATE_DOWN: "down",
  STATE_SILENT: "silent",
  STATE_SILENT_SERVING: "silent",
};

/** One word for a primary that is not known to be available. */
export const conditionOf = (primary?: Primary) => primary?.state && conditions[primary.state];

export const isDown = (primary: Primary) => primary.state === "STATE_DOWN";

/** Each primary once, although several groups of callers can use it. */
export function distinctPrimaries({ primaries = [] }: ConnectionStatus = {}) {
  return [...new Map(primaries.filter((p) => p.endpoint_id).map((p) => [p.endpoint_id, p])).values()];
}

/** The primaries that are not known to be available, those that are down first. */
export const troubledPrimaries = (connections?: ConnectionStatus) =>
  distinctPrimaries(connections)
    .filter(conditionOf)
    .sort((a, b) => Number(isDown(b)) - Number(isDown(a)));

export const primaryWithID = (connections: ConnectionStatus | undefined, id?: string) =>
  distinctPrimaries(connections).find((primary) => primary.endpoint_id === id);

export function primaryName(primary: Primary) {
  const condition = conditionOf(primary);
  return `${primary.endpoint_id ?? "none"}${condition ? ` (${condition})` : ""}`;
}

/** The endpoints that get no connections. One that is not registered as a replica is marked. */
export function standbyNames(connections: ConnectionStatus = {}) {
  const { replicas = [], waiting_endpoints: waiting = [] } = connections;
  const others = waiting.filter((id) => !replicas.includes(id)).map((id) => `${id} (waiting)`);
  return [...replicas.filter((id) => !primaryWithID(connections, id)), ...others];
}
