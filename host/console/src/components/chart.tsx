import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock, day, none, num, sum } from "../format";
import { useStore } from "../store";
import { theme } from "../theme";
import type { Color } from "../version-colors";
import { Card, Empty } from "./layout";
import { Version } from "./version";

type Values = (number | null)[];
type Props = {
  title: string;
  /** What the values count. */
  note: string;
  /** Unix seconds. */
  times: number[];
  stable: Values;
  canary: Values;
  names: [stable?: string, canary?: string];
  colors: { stable: Color; canary: Color };
  format: (value: number) => string;
  limit?: number;
  /** Summarize by the mean with these weights, because the last point of bursty traffic is often 0. */
  weights?: [stable: number[], canary: number[]];
  /** The time of the promotion, in Unix seconds. */
  promoted?: number;
};

const height = 170;
const palettes = {
  light: { limit: "#c4262e", grid: "#e9ecf0", text: "#5b6573" },
  dark: { limit: "#ff8a8f", grid: "#252c36", text: "#9ba6b4" },
};

function timeLabel(seconds: number, step: number) {
  if (step >= 86400) return day(seconds * 1000);
  return clock(seconds * 1000).slice(0, step < 60 ? 8 : 5);
}

/** Returns the indexes of values without a neighbor, which a line would not show. */
function isolated(plot: uPlot, series: number) {
  const values = plot.data[series] as Values;
  return values.flatMap((value, i) => (value !== null && (values[i - 1] ?? values[i + 1] ?? null) === null ? [i] : []));
}

/** Draws a labelled vertical line, if the chart includes that time. */
function markPromotion(plot: uPlot, seconds: number, color: string) {
  const { ctx, bbox } = plot;
  const x = Math.round(plot.valToPos(seconds, "x", true));
  if (!(x >= bbox.left - 1 && x <= bbox.left + bbox.width + 1)) return;
  const scale = uPlot.pxRatio;
  const onLeft = x > bbox.left + bbox.width / 2;
  ctx.save();
  ctx.strokeStyle = color;
  ctx.fillStyle = color;
  ctx.lineWidth = scale;
  ctx.setLineDash([3 * scale, 3 * scale]);
  ctx.beginPath();
  ctx.moveTo(x, 0);
  ctx.lineTo(x, bbox.top + bbox.height);
  ctx.stroke();
  ctx.font = `${11 * scale}px Inter, sans-serif`;
  ctx.textAlign = onLeft ? "right" : "left";
  ctx.textBaseline = "top";
  ctx.fillText("Promoted", x + (onLeft ? -5 : 5) * scale, 0);
  ctx.restore();
}

function options(
  dark: boolean,
  versions: Color[],
  format: Props["format"],
  onHover: (index?: number) => void,
  promoted?: number,
): Omit<uPlot.Options, "width"> {
  const colors = dark ? palettes.dark : palettes.light;
  const axis = { stroke: colors.text, font: "11px Inter, sans-serif", ticks: { show: false } };
  const line = (stroke: string) => ({
    stroke,
    fill: `${stroke}14`,
    width: 2,
    points: { show: false, filter: isolated, fill: stroke },
  });
  return {
    height,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: "rollout" } },
    scales: {
      x: { range: (_, min, max) => [min, Math.max(max, min + 5)] },
      y: { range: (_, _min, max) => [0, max * 1.15 || 1] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        space: 75,
        grid: { show: false },
        values: (_, ticks, _axis, _space, step) => ticks.map((tick) => timeLabel(tick, step)),
      },
      { ...axis, size: 58, grid: { stroke: colors.grid, width: 1 }, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      ...versions.map((color) => line(dark ? color.dark : color.light)),
      { stroke: colors.limit, dash: [4, 4], points: { show: false } },
    ],
    hooks: {
      setCursor: [(plot) => onHover(plot.cursor.idx ?? undefined)],
      draw: [(plot) => promoted && markPromotion(plot, promoted, colors.text)],
    },
  };
}

type PlotProps = Pick<Props, "title" | "times" | "format" | "limit" | "promoted"> & {
  lines: { name: string; color: Color; values: Values }[];
  onHover: (index?: number) => void;
};

export function Plot({ title, times, lines, format, limit, promoted, onHover }: PlotProps) {
  const colors = JSON.stringify(lines.map(({ color }) => color)); // compared by value
  const element = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot | null>(null);
  const dark = useStore(theme) === "dark";
  useEffect(() => {
    const parent = element.current;
    if (!parent) return;
    const created = new uPlot(
      { ...options(dark, JSON.parse(colors), format, onHover, promoted), width: parent.clientWidth },
      [[], [], ...JSON.parse(colors).map(() => [])],
      parent,
    );
    const observer = new ResizeObserver(() => created.setSize({ width: parent.clientWidth, height }));
    observer.observe(parent);
    setPlot(created);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [dark, colors, format, onHover, promoted]);
  useEffect(() => {
    const data: uPlot.AlignedData = [times, ...lines.map(({ values }) => values), times.map(() => limit ?? null)];
    if (plot?.series.length === data.length) plot.setData(data); // otherwise it is being replaced
  }, [plot, times, lines, limit]);
  const peaks = lines.map(({ name, values }) => `${name} ${format(Math.max(...values.map(Number)))}`);
  const mark = promoted ? ` Promoted at ${clock(promoted * 1000)}.` : "";
  return (
    <div
      ref={element}
      class="plot"
      role="img"
      aria-label={`${title} since ${clock(Number(times[0]) * 1000)}. Peak: ${peaks.join(", ")}.${mark}`}
    />
  );
}

function mean(values: Values, weights: number[]) {
  const total = sum(weights.filter((_, i) => values[i] !== null));
  return total ? sum(values.map((value, i) => num(value ?? 0) * num(weights[i]))) / total : undefined;
}

/** Plots canary beside stable. The legend shows the hovered values, or else the mean or the last measured. */
export function Chart(props: Props) {
  const { title, note, times, stable, canary, names, colors, format, limit, weights } = props;
  const [hover, setHover] = useState<number | undefined>(undefined);
  const lines = useMemo(
    () => [
      { name: "stable", color: colors.stable, values: stable },
      { name: "canary", color: colors.canary, values: canary },
    ],
    [colors, stable, canary],
  );
  const reading = (values: Values, weightsOfValues?: number[]) => {
    const summary = weightsOfValues ? mean(values, weightsOfValues) : values.filter((v) => v !== null).at(-1);
    const value = hover === undefined ? summary : values[hover];
    return typeof value === "number" ? format(value) : none;
  };
  if ([...stable, ...canary].every((value) => value === null)) {
    return (
      <Card title={title}>
        <Empty title="No data">Clients have reported no measurements.</Empty>
      </Card>
    );
  }
  const summaryName = weights ? "Average" : "Latest";
  const caption = hover === undefined ? summaryName : clock(Number(times[hover]) * 1000);
  return (
    <Card title={title} actions={<span class="note">{caption}</span>}>
      <p class="note scope">{note}</p>
      <div class="legend">
        <span>
          <Version name={names[0]} color={colors.stable} /> <b>{reading(stable, weights?.[0])}</b>
        </span>
        <span>
          <Version name={names[1]} color={colors.canary} /> <b>{reading(canary, weights?.[1])}</b>
        </span>
        {limit !== undefined && (
          <span>
            <i class="limit" />
            Limit <b>{format(limit)}</b>
          </span>
        )}
      </div>
      <Plot {...props} lines={lines} onHover={setHover} />
    </Card>
  );
}
