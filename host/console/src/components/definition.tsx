import type { ServiceChanges } from "../api.gen";
import { capitalize } from "../format";
import { Notice } from "./layout";

type Props = { text?: string; changed?: (line: string, index: number) => boolean };

/** Shows the host's YAML and marks its changed lines. The host abridges very long lists. */
export function Definition({ text = "", changed }: Props) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll
    <pre class="definition" tabIndex={0}>
      {text.split(/(?<=\n)/).map((line, index) => {
        const Line = changed?.(line, index) ? "mark" : "span";
        return <Line key={index}>{line}</Line>;
      })}
    </pre>
  );
}

function Side({ name, text = "", other = "" }: { name: string; text?: string; other?: string }) {
  const [lines = [], otherLines = []] = [text, other].map((yaml) => yaml.split(/(?<=\n)/));
  const shared = new Set(otherLines);
  const reordered = lines.length === otherLines.length && lines.every((line) => shared.has(line));
  const changed = (line: string, index: number) => (reordered ? line !== otherLines[index] : !shared.has(line));
  return (
    <div class={name.toLowerCase()}>
      <h3>{name}</h3>
      {text ? <Definition text={text} changed={changed} /> : <p class="muted">Does not exist</p>}
    </div>
  );
}

export function Comparison({ before, after }: { before?: string; after?: string }) {
  return (
    <div class="comparison">
      <Side name="Before" text={before} other={after} />
      <Side name="After" text={after} other={before} />
    </div>
  );
}

/** The impact and the warnings of dona diff, except that the console's file omits the other settings. */
export function Impact({ preview: { changes = [], warnings = [] } }: { preview: ServiceChanges }) {
  const notices = (tone: "info" | "warn", texts: string[]) =>
    texts.map((text) => (
      <Notice key={text} tone={tone}>
        {capitalize(text)}
      </Notice>
    ));
  const impact = changes.flatMap((change) => change.impact ?? []);
  const relevant = warnings.filter((text) => !text.startsWith("not in the file"));
  return <>{[notices("info", impact), notices("warn", relevant)]}</>;
}
