// Reports of outages and refused writes.

import type { JSX } from "preact";
import type { RefusedWrite } from "quorate/live";
import { account } from "./account";
import { Action } from "./action";
import type { Chat, Post } from "./chat";
import { useStore } from "./store";

interface Props {
  live: Chat["live"];
  signInProblem?: string;
}

export function Notices({ live, signInProblem }: Props): JSX.Element {
  const status = useStore(live.status);
  const { connected, error, pending, blocked, refused, stopped, needsToken } = status;
  const needsReload = stopped === "closed" || (!stopped && error?.kind === "split_brain");

  async function restart(writes: "resend" | "discard"): Promise<void> {
    await live.restart(writes);
    location.reload();
  }

  return (
    <div class="notices" role="alert">
      {error && !stopped && !needsReload && !needsToken && !connected && (
        <p class="notice" title={error.message}>
          The chat is unreachable. Keep writing: your messages are saved, and will be sent.
        </p>
      )}
      {error && !stopped && !blocked && connected && pending.length > 0 && (
        <p class="notice" title={error.message}>
          Sending is delayed. Your messages are saved, and will be sent.
        </p>
      )}
      {blocked && (
        <p class="notice error" title={blocked.reason}>
          <span>The chat cannot run {blocked.call?.procedure} now, and later messages wait.</span>
          <Action label="Withdraw it" run={() => live.withdraw(blocked.id)} />
        </p>
      )}
      {stopped && stopped !== "closed" && (
        <p class="notice error">
          <span>
            The chat no longer matches this browser's copy. Pending messages may or may not have
            arrived.
          </span>
          <Action label="Send them again" run={() => restart("resend")} />
          <Action label="Discard them" run={() => restart("discard")} />
        </p>
      )}
      {needsReload && (
        <p class="notice error">
          <span>The chat or its storage in this browser was reset.</span>
          <Action label="Reload" run={async () => location.reload()} />
        </p>
      )}
      {signInProblem && (
        <p class="notice error">
          <span>Cannot sign in again: {signInProblem}.</span>
          <Action label="Change name" run={() => account.signOut()} />
        </p>
      )}
      {refused.map((write) => (
        <Refusal key={write.id} live={live} write={write} />
      ))}
    </div>
  );
}

function Refusal({ live, write }: { live: Chat["live"]; write: RefusedWrite }): JSX.Element {
  const post = write.call?.procedure === "chat.post" ? (write.call.arguments as Post) : undefined;

  async function retry(): Promise<void> {
    if (post) await live.call("chat.post", post);
    await live.dismiss(write.id);
  }

  return (
    <p class="notice error">
      <span>
        Not sent{post && ` to #${post.room}`}: {write.reason}.{post && <q>{post.text}</q>}
      </span>
      {post && <Action label="Retry" run={retry} />}
      <Action label="Dismiss" run={() => live.dismiss(write.id)} />
    </p>
  );
}
