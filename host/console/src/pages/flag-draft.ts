import { joinObject, splitObject } from "../service-file";

/** One item of a list. Only named values have a name. */
export type Item = { name?: string; text: string };
type Edit = string | boolean | Item[];
export type Edits = Record<string, Edit>;

const textOf = (json = "") => (json.startsWith('"') ? JSON.parse(json) : json);

function encode(key: string, edit: Edit) {
  const keptIfOmitted = ["description", "owner", "server_only"].includes(key);
  if (!Array.isArray(edit)) return edit || keptIfOmitted ? JSON.stringify(edit) : "";
  const items = edit.filter(({ name, text }) => name || text.trim());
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

  json() {
    const members = new Map(this.stored);
    for (const [key, edit] of Object.entries(this.edits)) members.set(key, encode(key, edit));
    if (this.checked("no_default")) members.delete("default");
    else if (this.type() === "string" && !members.get("default")) members.set("default", '""');
    return joinObject([...members].filter(([, json]) => json));
  }
}
