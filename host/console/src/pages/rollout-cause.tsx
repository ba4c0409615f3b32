import type { ComponentChildren } from "preact";
import type { RolloutStatus } from "../api.gen";
import { Icon } from "../components/icon";
import { rollbackCause } from "../components/rollout-state";

/** Marks the counts in a sentence, such as "14 of 15". */
const withCounts = (text: string) =>
  text.split(/(\b\d+ of \d+\b)/).map((part, index) => (index % 2 ? <mark key={index}>{part}</mark> : part));

/** Why a rollout was rolled back, in the words and with the counts of the host's reason. */
export function RolloutCause({ status, action }: { status: RolloutStatus; action: ComponentChildren }) {
  const { summary, cause, command } = rollbackCause(status);
  const parts = withCounts(cause);
  return (
    <section class="cause bad" role="alert" aria-label="Cause of the rollback">
      <div class="row">
        <Icon name="bad" />
        <strong class="grow">{summary}</strong>
        {action}
      </div>
      <h2>{parts}</h2>
      {parts.length > 1 && (
        <p>These are the counts at the verdict. Each card below states which requests its own figures cover.</p>
      )}
      {command && (
        <p>
          If that is intended, run <code>{command}</code>
        </p>
      )}
    </section>
  );
}
