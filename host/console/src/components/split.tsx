import type { VariantWeight } from "../api.gen";
import { num, share } from "../format";

export const basisPoints = (weight: VariantWeight) => weight.basis_points || 100 * num(weight.weight);

/** A bar that shows each variant's share of the traffic. */
export function Split({ weights = [], canary }: { weights?: VariantWeight[]; canary?: string }) {
  if (!weights.length) return <span class="muted">All variants</span>;
  const others = weights.filter((weight) => weight.variant !== canary);
  const sorted = [...others, ...weights.filter((weight) => weight.variant === canary)];
  const color = (index: number) => (index === others.length ? "canary" : ["stable", "third", "fourth"][index % 3]);
  return (
    <div class="split">
      <div class="bar">
        {sorted.map(
          (weight, i) =>
            basisPoints(weight) > 0 && (
              <i key={weight.variant} class={color(i)} style={{ flexGrow: String(basisPoints(weight)) }} />
            ),
        )}
      </div>
      <div class="legend">
        {sorted.map((weight, i) => (
          <span key={weight.variant}>
            <i class={color(i)} />
            {weight.variant} <b>{share(basisPoints(weight))}</b>
          </span>
        ))}
      </div>
    </div>
  );
}
