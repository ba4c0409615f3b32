// Lays out the picture of calls between regions as the auditor's page does. The original, with its
// explanations, is picture.go beside terms.json, and a browser test compares the two.
import terms from "../../audit/residencyreport/terms.json";
import type { CallFlow, Region } from "./api.gen";
import { count, num } from "./format";

const maxRows = 12;
const maxRowLines = 24;
const maxLines = 48;
const maxLabel = 22;
const portHeight = 20;
const bandHeading = 28;
const spacing = 8;
const pictureStart = 24;
const bandNone = "~1";
const bandUnknown = "~2";

type Status = (typeof terms.statuses)[number];
type Place = { band: string; region: string };
type Edge = { from: Place; to: Place; severity: number; calls: number };

export const { tones, gaps: gapKinds } = terms;
export const severity = (tone: string) => tones.findIndex((t) => t.name === tone);

export function statusOf(flow: CallFlow) {
  const matches = (allowed?: string[], value = "") => allowed?.includes(value) ?? true;
  return terms.statuses.find(
    (s) =>
      matches(s.results, flow.result) &&
      matches(s.caller_sources, flow.caller_source) &&
      matches(s.endpoint_sources, flow.endpoint_source),
  ) as Status; // the last one matches everything
}

const key = (place: Place) => `${place.band} ${place.region}`;
const compare = (a: Place, b: Place) => Number(key(a) > key(b)) - Number(key(a) < key(b));
const position = (a: Edge, b: Edge) => compare(a.from, b.from) || compare(a.to, b.to) || b.severity - a.severity;
const distinct = (places: Place[]) => [...new Map(places.map((place) => [key(place), place])).values()].sort(compare);
const shorten = (name: string) =>
  name.length <= maxLabel ? name : `${name.slice(0, maxLabel / 2)}…${name.slice(1 - maxLabel / 2)}`;

function edgeOf(flow: CallFlow, regions: Region[]): Edge {
  const unknown = { band: bandUnknown, region: "" };
  const from =
    flow.result === "unplaced" ? unknown : { band: flow.boundary ?? bandNone, region: flow.caller_region ?? "" };
  const region = flow.endpoint_region ?? "";
  let to = { band: regions.find((r) => r.name === region)?.boundary ?? bandNone, region };
  if (!region || flow.result === "unlocated" || flow.endpoint_source === "conflict") to = unknown;
  else if (flow.result === "inside" || from.region === region) to.band = from.band;
  else if (to.band === flow.boundary) to.band = bandNone;
  return { from, to, severity: severity(statusOf(flow).tone), calls: num(flow.count) };
}

function sumEdges(edges: Edge[]) {
  const sums = new Map<string, Edge>();
  for (const edge of edges) {
    const id = `${key(edge.from)} ${key(edge.to)} ${edge.severity}`;
    sums.set(id, { ...edge, calls: edge.calls + (sums.get(id)?.calls ?? 0) });
  }
  return [...sums.values()];
}

function bandOf(name: string, y: number) {
  if (name === bandNone) return { label: "In no boundary", class: "open", y, height: 0 };
  if (name === bandUnknown) return { label: "Location unknown", class: "open", y, height: 0 };
  return { label: `Boundary ${shorten(name)}`, class: "closed", y, height: 0 };
}

function layOut(places: Place[], edges: Edge[]) {
  const bands: ReturnType<typeof bandOf>[] = [];
  const starts = new Map<Edge, number>();
  const ends = new Map<Edge, number>();
  let y = pictureStart - spacing;
  const rows = places.map((at, i) => {
    if (at.band !== places[i - 1]?.band) {
      bands.push(bandOf(at.band, y + spacing));
      y += spacing + bandHeading;
    }
    const outgoing = edges.filter((edge) => key(edge.from) === key(at));
    const incoming = edges.filter((edge) => key(edge.to) === key(at));
    const height = Math.max(outgoing.length, incoming.length, 1) * portHeight + 2 * spacing;
    const port = (j: number, all: Edge[]) => y + height / 2 + ((2 * j + 1 - all.length) * portHeight) / 2;
    for (const [j, edge] of outgoing.entries()) starts.set(edge, port(j, outgoing));
    for (const [j, edge] of incoming.entries()) ends.set(edge, port(j, incoming));
    const title = at.region || "region unknown";
    const row = { label: shorten(title), title, y, height, textY: y + height / 2 + 5 };
    y += height + spacing;
    const band = bands.at(-1);
    if (band) band.height = y - band.y;
    return row;
  });
  return { bands, rows, starts, ends, height: y + 2 };
}

export function draw(flows: CallFlow[], regions: Region[]) {
  let edges = sumEdges(flows.map((flow) => edgeOf(flow, regions)));
  const all = distinct([
    ...regions.map((r) => ({ band: r.boundary ?? bandNone, region: r.name ?? "" })),
    ...edges.flatMap((edge) => [edge.from, edge.to]),
  ]);
  let places = all;
  if (all.length > maxRows || edges.length > maxRowLines) {
    const merged = (place: Place) => {
      const size = all.filter((other) => other.band === place.band).length;
      return size > 1 ? { band: place.band, region: `${size} regions` } : place;
    };
    edges = sumEdges(edges.map((edge) => ({ ...edge, from: merged(edge.from), to: merged(edge.to) })));
    places = distinct(all.map(merged));
  }
  edges.sort((a, b) => a.severity - b.severity || b.calls - a.calls || position(a, b));
  const omitted = edges.splice(maxLines).length;
  const { starts, ends, ...frame } = layOut(places, edges.toSorted(position));
  const largest = Math.max(1, ...edges.map((edge) => edge.calls));
  const lines = edges.toReversed().map((edge) => {
    const [from, to] = [starts.get(edge) ?? 0, ends.get(edge) ?? 0];
    const label = count(edge.calls) + tones[edge.severity]?.suffix;
    return {
      tone: tones[edge.severity]?.name,
      label,
      y: from,
      half: Math.floor((7 * label.length) / 2) + 8,
      path: `M186 ${from}H340C450 ${from} 450 ${to} 560 ${to}H564`,
      arrow: `M563 ${to - 6}l11 6l-11 6z`,
      width: 2 + Math.floor(3 * Math.sqrt(edge.calls / largest)),
    };
  });
  const legend = tones.filter((_, i) => edges.some((edge) => edge.severity === i));
  return { ...frame, lines, legend, omitted, collapsed: places.length < all.length };
}
