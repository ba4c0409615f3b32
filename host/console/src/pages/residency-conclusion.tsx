import type { ResidencyConclusion } from "../api.gen";
import type { Parent } from "../components/layout";
import { printable } from "../format";

export function Conclusion({ name, conclusion, children }: Parent & { name: string; conclusion: ResidencyConclusion }) {
  return (
    <section class={`conclusion tone-${conclusion.tone}`} aria-label={name}>
      <strong>{conclusion.headline}</strong>
      <p>{printable(conclusion.text)}</p>
      {children}
    </section>
  );
}
