import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { refresh } from "../query";
import { Store, useStore } from "../store";
import { onSubmit } from "./inputs";
import { Notice, type Parent } from "./layout";

// Dialogs live outside the page, so that polling cannot change what is being confirmed.
const current = new Store<ComponentChildren>(null);
const toast = new Store("");
let toastTimer = 0;

function announce(text: string) {
  toast.set(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => toast.set(""), 5000);
}

export function Overlays() {
  const text = useStore(toast);
  useLayoutEffect(() => () => current.set(null), []);
  return (
    <>
      {useStore(current)}
      <div class="toast" role="status">
        {text && <Notice tone="good">{text}</Notice>}
      </div>
    </>
  );
}

const close = () => document.querySelector("dialog")?.close();

function Dialog({ title, wide, busy, children }: Parent & { title: string; wide?: boolean; busy?: boolean }) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => ref.current?.showModal(), []);
  return (
    <dialog
      ref={ref}
      class={wide ? "wide" : ""}
      aria-label={title}
      onCancel={(event) => busy && event.preventDefault()}
      onClose={() => current.set(null)}
    >
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}

export function showDialog(title: string, content: ComponentChildren) {
  current.set(
    <Dialog title={title} wide>
      {content}
      <footer>
        <button type="button" onClick={close}>
          Close
        </button>
      </footer>
    </Dialog>,
  );
}

type Confirmation = {
  title: string;
  effect: ComponentChildren;
  verb: string;
  danger?: boolean;
  askReason?: boolean;
  /** Performs the action and returns a message that reports its result. */
  run: (reason?: string) => Promise<string>;
};

function Confirm({ title, effect, verb, danger, askReason, run }: Confirmation) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const submit = onSubmit(async ({ reason }) => {
    setBusy(true);
    try {
      announce(await run(reason));
      close();
    } catch (failure) {
      setError((failure as Error).message);
      setBusy(false);
    }
    refresh();
  });
  return (
    <Dialog title={title} busy={busy}>
      <form class="stack" onSubmit={submit}>
        <p class="muted">{effect}</p>
        {askReason && (
          <label>
            Reason
            <input name="reason" autocomplete="off" placeholder="Optional; saved in the audit log" />
          </label>
        )}
        {error && <Notice tone="bad">{error}</Notice>}
        <footer>
          <button type="button" disabled={busy} onClick={close}>
            Cancel
          </button>
          <button type="submit" disabled={busy} class={danger ? "danger" : "primary"}>
            {verb}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}

export const confirmAction = (confirmation: Confirmation) => current.set(<Confirm {...confirmation} />);
