import { capitalize } from "../format";
import { joinObject, splitObject } from "../service-file";

/** One item of a list. Only named values have a name. */
export type Item = { name?: string; text: string };
type Edit = string | boolean | Item[];
export type Edits = Record<string, Edit>;

const textFields = ["owner", "description", "percent", "variant", "value", "default"];
const textOf = (json = "") => (json.startsWith('"') ? JSON.parse(json) : json);

const isFilled = ({ name, text }: Item) => name || text.trim();

/** Identifies an input by its content, so that its error moves with it and disappears when it is edited. */
export const inputKey = (field: string, { name = "", text }: Item) => `${field} ${name} ${text}`;

/** Makes a new bool flag an on/off switch. With a rule, 100% would turn it on for all other users too. */
export function preset({ type, match }: Edits): Edits {
  if (type !== "bool") return {};
  const targeted = Array.isArray(match) && match.length > 0;
  return { default: "false", disabled: true, ...(!targeted && { percent: "100", value: "true" }) };
}

function encode(key: string, edit: Edit) {
  const keptIfOmitted = ["description", "owner", "server_only"].includes(key);
  if (!Array.isArray(edit)) return edit || keptIfOmitted ? JSON.stringify(edit) : "";
  const items = edit.filter(isFilled);
  if (!items.length) return "";
  if (key === "values") return joinObject(items.map(({ name = "", text }) => [name, JSON.stringify(text)]));
  return JSON.stringify(items.map(({ text }) => text));
}

/**
 * A stored definition with the user's edits, by the keys of a service file. The other keys keep
 * their exact text, and the edits can be moved to a newer definition.
 */
export class Draft {
  constructor(
    private stored: Map<string, string>,
    private edits: Edits,
  ) {}

  text = (key: string): string => (this.edits[key] as string) ?? textOf(this.stored.get(key));
  checked = (key: string) => (this.edits[key] as boolean) ?? this.stored.get(key) === "true";
  type = () => this.text("type") || "routing";

  items(key: string): Item[] {
    const json = this.stored.get(key);
    if (key in this.edits || !json) return (this.edits[key] as Item[]) ?? [];
    if (key === "values") return [...splitObject(json)].map(([name, value]) => ({ name, text: textOf(value) }));
    return JSON.parse(json).map((text: string) => ({ text }));
  }

  /** Groups the host's problems with this definition by inputKey. The key of the others is "". */
  locate(problems: string, section: string, name: string) {
    const path = `${section}.${name.trim()}`;
    const found = new Map<string, string>();
    for (const line of problems.replace(/: requires default,.*/, ".default: enter a default value").split("\n")) {
      const [, field = "", index, valueName, message = line] =
        (line.startsWith(path) && /^(?:\.(\w+)(?:\[(\d+)\]|\.(.*?))?)?: (.*)/.exec(line.slice(path.length))) || [];
      let item: Item | undefined;
      if (index) item = this.items(field).filter(isFilled)[Number(index)];
      else if (field === "values") item = this.items(field).find((value) => (value.name ?? "") === valueName);
      else if (textFields.includes(field)) item = { text: this.text(field) };
      else if (/^the name /i.test(message)) item = { text: name };
      const key = item ? inputKey(field || "name", item) : "";
      const text = item
        ? capitalize(message.replace(/^(is|has) /, "the value $1 "))
        : [field, message].filter(Boolean).join(": ");
      found.set(key, `${found.get(key) ?? ""}\n${text}`.trim());
    }
    return found;
  }

  json() {
    const members = new Map(this.stored);
    for (const [key, edit] of Object.entries(this.edits)) members.set(key, encode(key, edit));
    if (this.checked("no_default")) members.delete("default");
    else if (this.type() === "string" && !members.get("default")) members.set("default", '""');
    return joinObject([...members].filter(([, json]) => json));
  }
}
