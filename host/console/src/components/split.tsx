import type { VariantWeight } from "../api.gen";
import { num, share } from "../format";
import { fill, versionColors } from "../version-colors";
import { Version } from "./version";

export const basisPoints = (weight: VariantWeight) => weight.basis_points || 100 * num(weight.weight);

type Props = { service?: string; weights?: VariantWeight[]; canary?: string };

/** A bar that shows each variant's share of the traffic, with the canary last. */
export function Split({ service, weights = [], canary }: Props) {
  if (!weights.length) return <span class="muted">All variants</span>;
  const sorted = weights.toSorted((a, b) => Number(a.variant === canary) - Number(b.variant === canary));
  const variants = sorted.map((weight) => weight.variant);
  const colorOf = versionColors(service, variants);
  return (
    <div class="split">
      <div class="bar">
        {sorted.map(
          (weight) =>
            basisPoints(weight) > 0 && (
              <i
                key={weight.variant}
                style={{ ...fill(colorOf(weight.variant)), flexGrow: String(basisPoints(weight)) }}
              />
            ),
        )}
      </div>
      <div class="legend">
        {sorted.map((weight) => (
          <span key={weight.variant}>
            <Version name={weight.variant} color={colorOf(weight.variant)} /> <b>{share(basisPoints(weight))}</b>
          </span>
        ))}
      </div>
    </div>
  );
}
