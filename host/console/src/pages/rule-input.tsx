// Helps with writing a rule: a summary of the syntax, and pasting from a spreadsheet.
import { useRef, useState } from "preact/hooks";
import { call } from "../api";
import { Facts } from "../components/layout";
import { capitalize, plural } from "../format";

const examples = {
  "Any or none of": ["country in CH,DE", 'city not_in "New York"', "plan = pro"],
  "User IDs": ["@unit in alice,bob"],
  Text: ["email ends_with @example.com", "path starts_with /beta", "agent contains bot"],
  "Ignoring case": ["plan in/i pro"],
  "Regular expression": ["email matches ^qa-[0-9]+@"],
  Numbers: ["total > 1500", "age <= 17", "seats num_eq 1"],
  Versions: ["app semver_ge 2.1", "app semver_lt 3", "app semver_eq 2.1.4"],
  Times: ["@now after 2027-03-01", "created before 2026-01-01"],
  Networks: ["ip cidr 10.0.0.0/8"],
  Percentages: ["10%", "10% by tenant"],
  "Segments, flags": ["segment(staff)", "flag(new-ui)"],
  Combined: ["coupon exists and not plan = free"],
};
const results = { Results: ["plan = pro -> true", "100% -> split true=1,false=3"] };

export function RuleHelp({ conditionsOnly }: { conditionsOnly?: boolean }) {
  const rows = Object.entries(conditionsOnly ? examples : { ...results, ...examples });
  const code = (text: string) => <code key={text}>{text}</code>;
  return (
    <details class="rule-help">
      <summary>Operators and examples</summary>
      <Facts items={Object.fromEntries(rows.map(([name, texts]) => [name, texts.map(code)]))} />
      <p class="note">Paste a column of IDs into an empty rule, or into a list of values.</p>
    </details>
  );
}

type Outcome = { rule: string; notes?: string[]; error?: string };

/** What a rule needs for a paste. result is the arrow and value that complete a new rule of a flag. */
export type RuleContext = { service: string; result?: string };

/**
 * Has the host insert pasted text that may have several values, since it alone knows the syntax of rules.
 * The outcome is kept until the rule is edited.
 */
export function useRulePaste(context: RuleContext | undefined, rule: string, onInput: (text: string) => void) {
  const [outcome, setOutcome] = useState<Outcome>();
  const [busy, setBusy] = useState(false);
  const latest = useRef(onInput); // other fields can change while the host answers
  latest.current = onInput;

  async function onPaste(event: ClipboardEvent) {
    const input = event.currentTarget as HTMLTextAreaElement;
    const pasted = event.clipboardData?.getData("text/plain") ?? "";
    const cells = /<table[\s>]/i.test(event.clipboardData?.getData("text/html") ?? "");
    const mayBeList = cells || /[\r\n\t,]/.test(pasted);
    if (!context || !mayBeList || busy) return;
    event.preventDefault();
    const { value, selectionStart: start, selectionEnd: end } = input;
    const parts = { before: value.slice(0, start), selected: value.slice(start, end), after: value.slice(end) };
    setBusy(true);
    try {
      const reply = await call("PasteIntoRule", { service: context.service, ...parts, pasted, cells });
      if (input.value !== value || !input.isConnected) throw new Error("the rule was moved; paste again");
      const { before = "", after = "", added, warnings = [] } = reply;
      const isNew = added && !(parts.before + parts.after).trim();
      const result = isNew ? (context.result ?? "") : "";
      input.value = before + after + result;
      input.setSelectionRange(before.length + result.length, before.length + result.length);
      latest.current(input.value);
      setOutcome({ rule: input.value, notes: added ? [`added ${plural(added, "value")}`, ...warnings] : warnings });
    } catch (error) {
      setOutcome({ rule: input.value, error: `Nothing was pasted: ${(error as Error).message}` });
    }
    setBusy(false);
  }

  const current = outcome?.rule === rule ? outcome : undefined;
  return { onPaste, busy, error: current?.error, notes: current?.notes?.map(capitalize).join("\n") };
}
