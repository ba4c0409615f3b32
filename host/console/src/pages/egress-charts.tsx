import { useMemo, useState } from "preact/hooks";
import type { GetTrafficResponse, TrafficCounts } from "../api.gen";
import { Plot } from "../components/chart";
import { Card } from "../components/layout";
import { bytes, clock, decimal, millis, none, num, percent, printable } from "../format";
import { type Color, fill, palette } from "../version-colors";

export const transferred = (c: TrafficCounts = {}) => num(c.bytes_up) + num(c.bytes_down);
export const meanLatency = (c: TrafficCounts = {}) =>
  num(c.latency_count) ? num(c.latency_ms) / num(c.latency_count) : null;
export const failureRate = (c: TrafficCounts = {}) =>
  num(c.attempts) ? (100 * num(c.failed_attempts)) / num(c.attempts) : null;
const requests = (c: TrafficCounts = {}) => num(c.requests);

type Props = {
  traffic: GetTrafficResponse;
  title: string;
  note: string;
  value: (counts?: TrafficCounts) => number | null;
  format: (value: number) => string;
};

/** The busiest upstreams, by name, so that their colours do not change with their ranks. */
const plotted = ({ upstreams = [] }: GetTrafficResponse) =>
  upstreams.slice(0, palette.length).sort((a, b) => (a.name ?? "").localeCompare(b.name ?? ""));

/** Plots one line per upstream. The legend shows the hovered values, or else those of the whole window. */
function UpstreamChart({ traffic, title, note, value, format }: Props) {
  const [hover, setHover] = useState<number | undefined>(undefined);
  const { times, lines } = useMemo(() => {
    const points = traffic.series ?? [];
    return {
      times: points.map((point) => Date.parse(point.start ?? "") / 1000),
      lines: plotted(traffic).map(({ name = "", counts }, i) => ({
        name: printable(name),
        color: palette[i] as Color,
        values: points.map((point) => value(point.upstreams?.[name])),
        overall: value(counts),
      })),
    };
  }, [traffic, value]);
  const caption = hover === undefined ? "Whole period" : clock(Number(times[hover]) * 1000).slice(0, 5);
  return (
    <Card title={title} actions={<span class="note">{caption}</span>}>
      <p class="note scope">{note}</p>
      <div class="legend">
        {lines.map(({ name, color, values, overall }) => {
          const reading = hover === undefined ? overall : values[hover];
          return (
            <span key={name}>
              <i style={fill(color)} />
              {name} <b>{typeof reading === "number" ? format(reading) : none}</b>
            </span>
          );
        })}
      </div>
      <Plot title={title} times={times} lines={lines} format={format} onHover={setHover} />
    </Card>
  );
}

export function TrafficCharts({ traffic }: { traffic: GetTrafficResponse }) {
  const per = `Per ${traffic.step === "60s" ? "minute" : "hour"}; the last is incomplete`;
  // Plotting in KiB or MiB gives the axis round labels.
  const peak = Math.max(1, ...(traffic.series ?? []).map((point) => transferred(point.total)));
  const unit = 1024 ** Math.floor(Math.log2(peak) / 10);
  const inUnits = useMemo(
    () => ({
      value: (c?: TrafficCounts) => transferred(c) / unit,
      format: (value: number) => bytes(Math.round(value * unit)),
    }),
    [unit],
  );
  return (
    <div class="charts pairs-of-charts">
      <UpstreamChart traffic={traffic} title="Requests" note={per} value={requests} format={decimal} />
      <UpstreamChart
        traffic={traffic}
        title="Failed attempts"
        note="Without the sites' refusals; including attempts that a retry made up for"
        value={failureRate}
        format={percent}
      />
      <UpstreamChart traffic={traffic} title="Bytes" note={per} {...inUnits} />
      <UpstreamChart
        traffic={traffic}
        title="Mean latency"
        note="Until the response headers or the tunnel"
        value={meanLatency}
        format={millis}
      />
    </div>
  );
}
