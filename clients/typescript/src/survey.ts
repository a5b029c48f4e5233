// Asks all peers for their status at once, to choose one and to detect a split brain.

import { is, QuorateError } from "./error.js";
import { type Failure, json, type Reply } from "./http.js";
import { SURVEY_GRACE } from "./limits.js";

type StatusField = "genesis" | "leader" | "standstill" | "behind" | "poisoned" | "conflict";
type Status = Partial<Record<StatusField, string | null>>;

export interface Choice {
  peer: string;
  genesis?: string;
}

/**
 * Returns the first of the best peers. After `last` has failed, the first other peer that continues
 * its history is taken at once, so that a peer that hangs is not awaited a second time.
 */
export async function survey(
  peers: readonly string[],
  ask: (peer: string, signal: AbortSignal) => Promise<Reply | Failure>,
  last?: Choice,
): Promise<Choice> {
  const results = new Map<string, Status | QuorateError>();
  const [ended, began] = [new AbortController(), performance.now()];
  let grace: ReturnType<typeof setTimeout> | undefined;
  const replacement = await new Promise<string | void>((resolve) => {
    const askOne = async (peer: string) => {
      const status = await ask(peer, ended.signal)
        .then(statusOf)
        .catch((error: QuorateError) => error);
      if (ended.signal.aborted) return;
      results.set(peer, status);
      if (status instanceof QuorateError) return;
      const continues = status.genesis === last?.genesis && !status.conflict;
      if (continues && peer !== last?.peer && rank(status) === 0) resolve(peer);
      // On a slow link, the other peers need about as long as the first one.
      grace ??= setTimeout(resolve, Math.max(SURVEY_GRACE, performance.now() - began));
    };
    void Promise.all(peers.map(askOne)).then(() => resolve());
  });
  clearTimeout(grace);
  ended.abort();
  return replacement ? { ...last, peer: replacement } : choose(peers, results);
}

/** A busy peer ranks low but can be chosen, so that calls wait for it instead of asking again. */
function statusOf(reply: Reply | Failure): Status | QuorateError {
  if (!("error" in reply)) return json<Status>(reply, "genesis");
  return reply.retryAfter && reply.error.kind === "unavailable" ? {} : reply.error;
}

function choose(peers: readonly string[], results: Map<string, Status | QuorateError>): Choice {
  const answers = peers.flatMap((peer) => {
    const status = results.get(peer);
    return status && !(status instanceof QuorateError) ? [{ ...status, peer }] : [];
  });
  const histories = new Set(answers.flatMap((it) => [it.genesis, it.conflict]).filter(Boolean));
  if (histories.size > 1) {
    const message = `split brain: the peers report the histories ${[...histories].join(", ")}`;
    throw new QuorateError("split_brain", `${message}; compare them with \`quorate status\``);
  }
  const [best] = answers.sort((a, b) => rank(a) - rank(b));
  if (best) return { peer: best.peer, genesis: best.genesis ?? undefined };
  const errors = [...results.values()] as QuorateError[];
  const refused = errors.find((error) => is(error, "unauthorized"));
  if (refused) throw refused;
  const kind = errors.some((error) => error.kind === "unavailable") ? "unavailable" : "other";
  const causes = [...new Set(errors.map((error) => error.message))].join("; ");
  const code = errors.find((error) => error.code)?.code;
  throw new QuorateError(kind, `no peer ${code ? "is available" : "answered"}: ${causes}`, code);
}

/** A lower rank is better, and 0 means that the peer has a quorum and is current. */
function rank({ genesis, leader, standstill, behind, poisoned }: Status): number {
  const worstFirst = [poisoned, !leader, !genesis, standstill, behind];
  return worstFirst.reduce((sum: number, fault) => 2 * sum + (fault ? 1 : 0), 0);
}
