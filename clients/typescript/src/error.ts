// The error of every call, and its kind for each response of a peer.

/** What a program can do about an error. Only `outcome_unknown` may have changed anything. */
export type ErrorKind =
  /** An option or an argument is invalid, or over a limit. */
  | "invalid_input"
  /** The token is missing or wrong, or does not allow the request. */
  | "unauthorized"
  /** No peer served the call in time. Retrying is safe. */
  | "unavailable"
  /** The write may have been applied, and may still be. Read before you write again. */
  | "outcome_unknown"
  /** The lease, the lock or the claim has ended, or could not be renewed in time. */
  | "lost"
  /**
   * The changes after the cursor are gone, or a deployment has changed the items' types. Read the
   * items again, and watch from their cursor.
   */
  | "cursor_expired"
  /** The peers have different histories, or another one than this client has used. */
  | "split_brain"
  /** Any other refusal, or a response that is not a peer's. */
  | "other";

/** The reason why a call failed. An aborted call rejects with its signal's reason instead. */
export class QuorateError extends Error {
  override readonly name = "QuorateError";

  constructor(
    readonly kind: ErrorKind,
    message: string,
    /** The field `error` of the peer's response, such as `wrong_kind`. */
    readonly code?: string,
  ) {
    super(message);
  }
}

export function is(error: unknown, ...kinds: ErrorKind[]): error is QuorateError {
  return error instanceof QuorateError && kinds.includes(error.kind);
}

export function hasCode(error: unknown, code: string): error is QuorateError {
  return error instanceof QuorateError && error.code === code;
}

export function invalid(message: string): QuorateError {
  return new QuorateError("invalid_input", message);
}

export function foreign(why: string): QuorateError {
  const message = `the response is not from a Quorate peer: ${why}; check the address`;
  return new QuorateError("other", message);
}

/** Gives an error another kind, and puts `context` before its message. */
export function reportAs(kind: ErrorKind, context: string, error: unknown): QuorateError {
  const code = error instanceof QuorateError ? error.code : undefined;
  const cause = error instanceof Error ? error.message : String(error);
  return new QuorateError(kind, `${context}: ${cause}`, code);
}

/** Converts an error response, which may also be a proxy's. */
export function refusal(status: number, body: string): QuorateError {
  let said: { error?: unknown; message?: string; hint?: string } | null = null;
  try {
    said = JSON.parse(body) as object | null;
  } catch {
    // A proxy's error page has only its status.
  }
  if (typeof said?.error !== "string" || typeof said.hint !== "string") {
    const message = [502, 503, 504].includes(status)
      ? `a proxy has reached no peer: its status is ${status}; try again`
      : foreign(`its status is ${status}`).message;
    return new QuorateError(kindOf(status), message);
  }
  return new QuorateError(kindOf(status, said.error), `${said.message}; ${said.hint}`, said.error);
}

function kindOf(status: number, code?: string): ErrorKind {
  if (status === 400 || status === 413) return "invalid_input";
  if (status === 401 || status === 403) return "unauthorized";
  if (code === "lease_not_found" || code === "not_claimed") return "lost";
  if (code === "gone") return "cursor_expired";
  if (code === "answer_dropped") return "outcome_unknown";
  const isTemporary = [408, 429, 502, 503, 504].includes(status) || code === "superseded";
  return isTemporary ? "unavailable" : "other";
}

/** The failures that the group stores under a call's key, so no earlier attempt can apply. */
export const DECIDED = ["refused", "invalid_arguments", "procedure_failed", "procedure_timed_out"];

/** Whether only a peer with another version of the program can serve the request. */
export function needsOtherVersion({ code }: QuorateError): boolean {
  return code === "no_such_procedure" || code === "outdated_peer";
}
