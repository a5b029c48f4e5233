// The field for a new message.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Icon } from "./icons";

/** The group enforces this limit. The page only warns early. */
const TEXT_BYTES = 2000;

interface Props {
  room: string;
  send: (text: string) => Promise<void>;
}

export function Composer({ room, send }: Props): JSX.Element {
  const [text, setText] = useState("");
  const [problem, setProblem] = useState<string>();
  const bytes = new TextEncoder().encode(text.trim()).length;
  const isValid = bytes > 0 && bytes <= TEXT_BYTES;

  function submit(event: Event): void {
    event.preventDefault();
    if (!isValid) return;
    setText("");
    setProblem(undefined);
    send(text.trim()).catch((error: Error) => {
      setText((typed) => text + typed);
      setProblem(error.message);
    });
  }

  function submitOnEnter(event: KeyboardEvent): void {
    if (event.key === "Enter" && !event.shiftKey && !event.isComposing) submit(event);
  }

  return (
    <>
      {problem && <p class="notice error">The message was not saved: {problem}</p>}
      {bytes > TEXT_BYTES && (
        <p class="notice error">
          Shorten the message from {bytes} to {TEXT_BYTES} bytes.
        </p>
      )}
      <form class="composer" onSubmit={submit}>
        <textarea
          aria-label="Message"
          placeholder={`Message #${room}`}
          rows={1}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
          onKeyDown={submitOnEnter}
        />
        <button type="submit" class="primary" aria-label="Send" disabled={!isValid}>
          <Icon name="send" />
        </button>
      </form>
    </>
  );
}
