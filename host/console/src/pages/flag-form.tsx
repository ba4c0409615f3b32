import { useId } from "preact/hooks";
import { Card, type Parent } from "../components/layout";
import { type Draft, type Edits, type Item, inputKey } from "./flag-draft";
import { type RuleContext, RuleHelp, useRulePaste } from "./rule-input";

type Form = { service: string; draft: Draft; problems: Map<string, string>; edit: (edits: Edits) => void };
type Field = Form & { label: string; field: string; hint?: string };
type TextProps = {
  label: string;
  value: string;
  hint?: string;
  error?: string;
  rule?: RuleContext;
  onInput: (text: string) => void;
};

export const describedBy = (id: string, error?: string) =>
  error ? { "aria-invalid": true, "aria-describedby": id } : {};

export function FieldError({ id, error }: { id: string; error?: string }) {
  return error ? (
    <span id={id} class="field-error bad lines" role="alert">
      {error}
    </span>
  ) : null;
}

/** A text area, because an input would drop line breaks. */
function Code({ label, value, hint, error, rule, onInput }: TextProps) {
  const id = useId();
  const paste = useRulePaste(rule, value, onInput);
  const problem = paste.error ?? error;
  return (
    <>
      <textarea
        class="code grow"
        rows={1}
        spellcheck={false}
        aria-label={label}
        placeholder={hint}
        value={value}
        onInput={(event) => onInput(event.currentTarget.value)}
        onPaste={paste.onPaste}
        readOnly={paste.busy}
        {...describedBy(id, problem)}
      />
      <FieldError id={id} error={problem} />
      {paste.notes && (
        <span class="field-error muted lines" role="status">
          {paste.notes}
        </span>
      )}
    </>
  );
}

export function Text({ draft, problems, edit, label, field, hint }: Field) {
  const error = problems.get(inputKey(field, { text: draft.text(field) }));
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: Code renders the control
    <label class={field}>
      {label}
      <Code
        label={label}
        hint={hint}
        error={error}
        value={draft.text(field)}
        onInput={(text) => edit({ [field]: text })}
      />
    </label>
  );
}

function Check({ draft, edit, label, field }: Field) {
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={draft.checked(field)}
        onChange={(event) => edit({ [field]: event.currentTarget.checked })}
      />
      {label}
    </label>
  );
}

type ListProps = Field & Parent & { note: string; result?: string };

function List({ service, draft, problems, edit, label, field, hint, note, result, children }: ListProps) {
  const items = draft.items(field);
  const splice = (start: number, remove: number, ...added: Item[]) =>
    edit({ [field]: items.toSpliced(start, remove, ...added) });
  const noun = label.toLowerCase();
  return (
    <Card
      title={`${label}s`}
      note={note}
      actions={
        <button type="button" onClick={() => splice(items.length, 0, { text: "" })}>
          Add {noun}
        </button>
      }
    >
      {items.map((item, i) => (
        <div key={i} class="body row item">
          {field === "values" && (
            <input
              aria-label={`Name ${i + 1}`}
              placeholder="Name"
              value={item.name ?? ""}
              onInput={(event) => splice(i, 1, { ...item, name: event.currentTarget.value })}
            />
          )}
          <Code
            label={`${label} ${i + 1}`}
            hint={hint}
            value={item.text}
            error={problems.get(inputKey(field, item))}
            rule={field === "values" ? undefined : { service, result }}
            onInput={(text) => splice(i, 1, { ...item, text })}
          />
          {field === "match" && (
            <button
              type="button"
              disabled={i === 0}
              aria-label={`Move up ${noun} ${i + 1}`}
              onClick={() => splice(i - 1, 2, item, items[i - 1] as Item)}
            >
              Move up
            </button>
          )}
          <button type="button" aria-label={`Remove ${noun} ${i + 1}`} onClick={() => splice(i, 1)}>
            Remove
          </button>
        </div>
      ))}
      {items.length > 0 && children && <div class="body">{children}</div>}
    </Card>
  );
}

export function SegmentFields(form: Form) {
  return (
    <List
      {...form}
      label="Rule"
      field="match"
      hint="email ends_with @example.com"
      note="A user is in the segment if any rule matches."
    >
      <RuleHelp conditionsOnly />
    </List>
  );
}

export function FlagFields(form: Form) {
  const type = form.draft.type();
  const routing = type === "routing";
  const everyone = Number.parseFloat(form.draft.text("percent")) === 100 && form.draft.items("match").length > 0;
  const example = { bool: "true", number: "25", json: '{"limit": 25}', string: "blue" }[type] ?? "v2";
  return (
    <>
      <List
        {...form}
        label="Prerequisite"
        field="require"
        hint="flag(new-ui)"
        note="All must match before the rules and the percentage apply."
      >
        <RuleHelp conditionsOnly />
      </List>
      <List
        {...form}
        label="Rule"
        field="match"
        hint={`country in CH,DE and segment(staff) -> ${example}`}
        result={type === "bool" && form.draft.text("default") !== "true" ? " -> true" : " -> "}
        note={`The first rule that matches decides.${everyone ? " The 100% below covers all other users; lower it to limit the flag to your rules." : ""}`}
      >
        <RuleHelp />
      </List>
      <Card title="If no rule matches">
        <div class="body fields">
          <Text {...form} label="Percentage of users" field="percent" hint="0%" />
          <Text
            {...form}
            label={routing ? "Variant for that percentage" : "Value for that percentage"}
            field={routing ? "variant" : "value"}
            hint={`Such as ${example}`}
          />
          {!routing && !form.draft.checked("no_default") && (
            <Text {...form} label="Default value" field="default" hint={type === "bool" ? "false" : ""} />
          )}
          {!routing && <Check {...form} label="Use the default in the caller's code" field="no_default" />}
        </div>
      </Card>
      {!routing && (
        <List
          {...form}
          label="Named value"
          field="values"
          hint={example}
          note="Optional. Rules, the percentage and the default can refer to these by name."
        >
          <Check {...form} label="Also allow values that are not named here (allow_unnamed)" field="allow_unnamed" />
        </List>
      )}
      <Check
        {...form}
        label="Server only: hidden from browsers. SDKs and evaluator tokens created with --server-flags still receive it."
        field="server_only"
      />
    </>
  );
}
