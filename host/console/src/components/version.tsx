import type { RolloutStatus } from "../api.gen";
import { type Color, fill, versionColors } from "../version-colors";

export const rolloutColors = ({ service, stable_variant: stable, canary_variant: canary }: RolloutStatus) =>
  versionColors(service, [stable, canary]);

/** A version's name after a swatch of its colour. */
export function Version({ name, color }: { name?: string; color: Color }) {
  return (
    <span class="version">
      <i style={fill(color)} />
      {name}
    </span>
  );
}

export function Transition({ status }: { status: RolloutStatus }) {
  const { stable_variant: stable, canary_variant: canary } = status;
  const colorOf = rolloutColors(status);
  return (
    <>
      <Version name={stable} color={colorOf(stable)} /> → <Version name={canary} color={colorOf(canary)} />
    </>
  );
}
