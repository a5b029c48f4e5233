// The small buttons of notices and of the moderator.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

/** A button that is disabled while it runs, and shows its failure. */
export function Action({
  label,
  run,
}: {
  label: string;
  run: () => Promise<unknown>;
}): JSX.Element {
  const [isBusy, setBusy] = useState(false);

  async function click(): Promise<void> {
    setBusy(true);
    await run().catch((error: Error) => alert(error.message));
    setBusy(false);
  }

  return (
    <button type="button" class="secondary" disabled={isBusy} onClick={click}>
      {label}
    </button>
  );
}
