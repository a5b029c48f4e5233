// The form that asks for the peer's bearer token.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Banner, Card } from "../common/layout";
import { token } from "./api";

export function TokenForm(props: { refused: boolean; onDone(): void }): JSX.Element {
  const [text, setText] = useState("");
  const submit = (event: Event) => {
    event.preventDefault();
    token.set(text.trim());
    props.onDone();
  };
  return (
    <Card title="This peer needs its token" class="token">
      <form onSubmit={submit}>
        {props.refused && <Banner kind="error" title="The peer refused that token" />}
        <label>
          <span>
            Token, from the peer's <code>--http-token-file</code>
          </span>
          <input
            type="password"
            required
            pattern="\s*[ -~]+\s*"
            autocomplete="current-password"
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        <p class="muted">This tab keeps the token until it is closed.</p>
        <button type="submit" class="primary">
          Connect
        </button>
      </form>
    </Card>
  );
}
