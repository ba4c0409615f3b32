import type { RolloutDetail, RolloutPoint, VariantStats } from "../api.gen";
import { Chart } from "../components/chart";
import { isLive } from "../components/rollout-state";
import { rolloutColors } from "../components/version";
import { decimal, millis, num, percent } from "../format";

/** Inserts an empty point where recording stopped, so that the lines show a gap. */
function withGaps(points: RolloutPoint[], intervalMs: number) {
  return points.flatMap((point, i): RolloutPoint[] => {
    const expected = num(point.unix_ms) + intervalMs;
    return num(points[i + 1]?.unix_ms) > expected ? [point, { unix_ms: String(expected) }] : [point];
  });
}

/** The points of the steps, and then those after the promotion, which can have a longer interval. */
function allPoints({ points = [], interval_seconds: interval = 1, traffic_after_promotion: after }: RolloutDetail) {
  const first = after?.points?.[0];
  if (!first) return withGaps(points, 1000 * interval);
  const before = points.filter((point) => num(point.unix_ms) < num(first.unix_ms));
  return [...withGaps(before, 1000 * interval), ...(after?.points ?? [])];
}

export function RolloutCharts({ detail }: { detail: RolloutDetail }) {
  const { status = {}, spec = {}, traffic_after_promotion: after } = detail;
  const points = allPoints(detail);
  const hadRequests = points.some((point) => num(point.stable?.requests) + num(point.canary?.requests) > 0);
  if (!hadRequests && !isLive(status)) return null;
  const colorOf = rolloutColors(status);
  const series = (value: (stats: VariantStats) => number | null) => ({
    names: [status.stable_variant, status.canary_variant] as [string?, string?],
    colors: { stable: colorOf(status.stable_variant), canary: colorOf(status.canary_variant) },
    times: points.map((point) => num(point.unix_ms) / 1000),
    stable: points.map((point) => value(point.stable ?? {})),
    canary: points.map((point) => value(point.canary ?? {})),
    promoted: after?.points && num(after.points[0]?.unix_ms) / 1000,
  });
  const weightsBy = (key: "window_seconds" | "requests"): [number[], number[]] => [
    points.map((point) => num(point.stable?.[key])),
    points.map((point) => num(point.canary?.[key])),
  ];
  const gated = spec.latency_percentile ?? 95;
  const plotted = gated === 50 || gated === 99 ? gated : 95;
  const maxErrors = num(spec.max_error_percent) + num(spec.max_error_fraction) / 100;
  const failures = [...(spec.failure_statuses ?? []), "5xx"].join(", ");
  const excepted = spec.success_statuses ? `, except ${spec.success_statuses.join(", ")}` : "";
  return (
    <div class="charts">
      <Chart
        title="Requests per second"
        note="All requests that callers reported"
        format={decimal}
        weights={weightsBy("window_seconds")}
        {...series((s) => (s.window_seconds ? num(s.requests) / s.window_seconds : null))}
      />
      <Chart
        title="Error rate"
        note={`Failures only, such as ${failures} and timeouts${excepted}`}
        format={percent}
        weights={after && weightsBy("requests")}
        limit={maxErrors < 100 ? maxErrors : undefined}
        {...series((s) => (s.requests ? (100 * num(s.errors)) / num(s.requests) : null))}
      />
      <Chart
        title={`Latency p${plotted}`}
        note="As measured by callers"
        format={millis}
        limit={plotted === gated ? spec.max_latency_ms : undefined}
        {...series((s) => num(s[`p${plotted}_us`]) / 1000 || null)}
      />
    </div>
  );
}
