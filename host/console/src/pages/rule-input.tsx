// Helps with writing a rule: a summary of the syntax, and pasting from a spreadsheet.
import { Facts } from "../components/layout";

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
      <p class="note">Paste a column of IDs after "in" to join them with commas.</p>
    </details>
  );
}

/** Returns a pasted column as a list of values, or undefined for other text. before precedes the cursor. */
export function joinColumn(before: string, pasted: string) {
  const cells = pasted.split(/[\r\n]+/).flatMap((line) => line.trim() || []);
  const expectsValues = /([ _]in(\/i)? |[=,])\s*$/i.test(before.slice(-20));
  const isQuoted = (cell: string) => /^"([^"]|"")*"$/.test(cell);
  const isValue = (cell: string) => isQuoted(cell) || !(expectsValues ? /[,;\t]|^and | and$/i : /[,;\s]/).test(cell);
  if (cells.length < 2 || (before + pasted).includes("->") || !cells.every(isValue)) return undefined;
  const values = cells.map((cell) => (isQuoted(cell) ? cell.slice(1, -1).replaceAll('""', '"') : cell));
  return values.map((value) => (/^[\w@.+-]+$/.test(value) ? value : JSON.stringify(value))).join(",");
}
