// The form on which a visitor chooses a name.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { type Account, browserSecret, isModerator, signIn } from "./account";
import { Brand } from "./icons";

interface Props {
  linkSecret?: string;
  onSignIn: (account: Account) => void;
}

export function Welcome({ linkSecret, onSignIn }: Props): JSX.Element {
  const [name, setName] = useState(isModerator ? "moderator" : "");
  const [problem, setProblem] = useState<string>();
  const [isBusy, setBusy] = useState(false);

  async function submit(event: Event): Promise<void> {
    event.preventDefault();
    setBusy(true);
    try {
      // A visitor never takes a secret from a link, because the link's author would know it.
      const secret = isModerator ? linkSecret : browserSecret();
      if (!secret) throw new Error("open the whole moderator's link that a peer has printed");
      onSignIn(await signIn(name.trim().toLowerCase(), secret));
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
            readOnly={isModerator}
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
        <small>You need no password. This browser keeps the key to your name.</small>
      </form>
    </main>
  );
}
