// The form on which a visitor chooses a name.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { account, browserSecret, isModerator, signInByLink } from "./account";
import { Brand } from "./icons";

interface Props {
  link?: { name: string; secret: string };
  onDone: () => void;
}

export function Welcome({ link, onDone }: Props): JSX.Element {
  const [name, setName] = useState(link?.name ?? (isModerator ? "moderator" : ""));
  const [problem, setProblem] = useState<string>();
  const [isBusy, setBusy] = useState(false);

  async function submit(event: Event): Promise<void> {
    event.preventDefault();
    setBusy(true);
    try {
      if (link) await signInByLink(link.name, link.secret);
      else if (isModerator)
        throw new Error("open the whole moderator's link that a peer has printed");
      else await account.signIn({ name: name.trim().toLowerCase(), secret: browserSecret() });
      onDone();
    } catch (error) {
      setProblem((error as Error).message);
    }
    setBusy(false);
  }

  return (
    <main class="welcome">
      <form onSubmit={submit}>
        <Brand />
        <h1>Join the conversation</h1>
        <label>
          Your name
          <input
            value={name}
            onInput={(event) => setName(event.currentTarget.value)}
            readOnly={isModerator || !!link}
            autocapitalize="none"
            autocomplete="nickname"
            required
          />
        </label>
        {problem && (
          <p class="error" role="alert">
            Cannot join: {problem}.
          </p>
        )}
        <button type="submit" class="primary" disabled={isBusy}>
          {isBusy ? "Joining…" : "Join"}
        </button>
        <small>
          {link
            ? "Whoever made this link can use the name too. It replaces this browser's own name."
            : "You need no password. This browser keeps the key to your name."}
        </small>
      </form>
    </main>
  );
}
