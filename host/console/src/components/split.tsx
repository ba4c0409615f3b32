import type { TrafficSplit, VariantShare } from "../api.gen";
import { num, share } from "../format";
import { fill, versionColors } from "../version-colors";
import { Version } from "./version";

/** A variant's share of the traffic, in basis points. */
export const shareOf = (traffic: TrafficSplit | undefined, variant?: string) =>
  num(traffic?.shares?.find((item) => item.variant === variant)?.basis_points);

export const describeShares = (shares: VariantShare[] = []) =>
  shares.map(({ variant, basis_points: points }) => `${variant} ${share(num(points))}`).join(", ");

type Props = { service?: string; traffic?: TrafficSplit; canary?: string };

/** A bar that shows each variant's share of the traffic, with the canary last. */
export function Split({ service, traffic: { shares = [], boundaries } = {}, canary }: Props) {
  if (!shares.length) return <span class="muted">All variants</span>;
  const sorted = shares.toSorted((a, b) => Number(a.variant === canary) - Number(b.variant === canary));
  const serving = sorted.filter((item) => item.basis_points);
  const variants = sorted.map((item) => item.variant);
  const colorOf = versionColors(service, variants);
  return (
    <div class="split">
      <div class="bar">
        {serving.map(({ variant, basis_points: points }) => (
          <i key={variant} style={{ ...fill(colorOf(variant)), flexGrow: String(points) }} />
        ))}
      </div>
      <div class="legend">
        {sorted.map(({ variant, basis_points: points }) => (
          <span key={variant}>
            <Version name={variant} color={colorOf(variant)} /> <b>{share(num(points))}</b>
          </span>
        ))}
      </div>
      {!serving.length && <span class="bad">No variant can serve</span>}
      {boundaries?.map((boundary) => (
        <span key={boundary.name} class="note">
          In {boundary.name}: {describeShares(boundary.shares)}
        </span>
      ))}
    </div>
  );
}
