// Modal forms, and errors as the API words them.

import type { ComponentChildren as Children, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Banner } from "../common/layout";
import { type ApiError, asApiError } from "./api";

export function sentence(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Shows the parts between backticks as code. */
export function Prose({ text }: { text: string }): JSX.Element {
  const parts = text.split("`");
  return <p>{parts.map((part, at) => (at % 2 ? <code key={part}>{part}</code> : part))}</p>;
}

export function Failure({ error }: { error?: ApiError }): JSX.Element | null {
  if (!error) return null;
  return (
    <Banner kind="error" title={sentence(error.message)}>
      <Prose text={sentence(error.hint)} />
    </Banner>
  );
}

interface DialogProps {
  title: string;
  /** The label of the button that confirms. */
  action: string;
  run(): Promise<unknown>;
  onClose(): void;
  children: Children;
}

/** Asks for a confirmation. The dialog stays open, with its input, if the action fails. */
export function Dialog({ title, action, run, onClose, children }: DialogProps): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      await run();
      dialog.current?.close();
    } catch (thrown) {
      const failure = asApiError(thrown);
      if (failure.status === 0) failure.message += ", so the outcome is unknown";
      setError(failure);
      setBusy(false);
    }
  };
  return (
    <dialog ref={dialog} onClose={onClose} aria-label={title}>
      <form onSubmit={submit}>
        <h2>{title}</h2>
        {children}
        <Failure error={error} />
        <div class="row end">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button type="submit" class="primary" disabled={busy}>
            {action}
          </button>
        </div>
      </form>
    </dialog>
  );
}
