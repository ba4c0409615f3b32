import { useLayoutEffect, useRef, useState } from "preact/hooks";

type Props = { name: string; value: string; onChange: (value: string) => void };

/** A text filter that reports its value when typing pauses. */
export function Search({ name, value, onChange }: Props) {
  const [text, setText] = useState(value);
  const timer = useRef(0);
  useLayoutEffect(() => setText((typed) => (typed.trim() === value ? typed : value)), [value]);
  useLayoutEffect(() => () => clearTimeout(timer.current), []);
  const edit = (typed: string) => {
    setText(typed);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => onChange(typed.trim()), 200);
  };
  return (
    <input
      type="search"
      aria-label={name}
      placeholder={name}
      maxLength={128}
      value={text}
      onInput={(event) => edit(event.currentTarget.value)}
    />
  );
}

export function Select({ name, value, onChange, options }: Props & { options: string[][] }) {
  return (
    <select aria-label={name} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
      {options.map(([key, text]) => (
        <option key={key} value={key}>
          {text ?? key}
        </option>
      ))}
    </select>
  );
}

export function Choice(props: Props & { options: string[] }) {
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: Select renders the control
    <label>
      {props.name}
      <Select {...props} options={props.options.map((option) => [option])} />
    </label>
  );
}

/** Returns a submit handler that passes on the form's text fields. */
export function onSubmit(handle: (fields: Record<string, string>) => void) {
  return (event: Event) => {
    event.preventDefault();
    handle(Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement)) as Record<string, string>);
  };
}
