import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useParam } from "../router";

/** Returns what a field shows for the text of a URL, which is nothing if that is not a valid time. */
const asShown = (value: string) =>
  Object.assign(document.createElement("input"), { type: "datetime-local", value }).value.slice(0, 16);

/** One end of the audit log's time range. While it has a problem, the field shows a time that cannot be used. */
export function useTimeLimit(param: "from" | "to", label: string) {
  const [text, setText] = useParam(param);
  const value = asShown(text);
  const ms = value ? Date.parse(value) : undefined;
  // A half-filled field has no value, and typing in it fires no input event.
  const ref = useRef<HTMLInputElement>(null);
  const [incomplete, setIncomplete] = useState(false);
  const check = () => setIncomplete(Boolean(ref.current?.validity.badInput));
  useLayoutEffect(check);
  let problem: string | undefined;
  if (incomplete) problem = `${label} needs a date and a time.`;
  else if (ms !== undefined && !(ms >= 0)) problem = `${label} must be between the years 1970 and 9999.`;
  const input = (
    <label>
      {label}
      <input
        ref={ref}
        type="datetime-local"
        name={`${param}_unix_ms`}
        max="9999-12-31T23:59"
        value={value}
        aria-invalid={Boolean(problem)}
        onInput={(event) => setText(event.currentTarget.value)}
        onKeyUp={check}
        onBlur={check}
      />
    </label>
  );
  return { input, problem, ms: problem ? undefined : ms };
}
