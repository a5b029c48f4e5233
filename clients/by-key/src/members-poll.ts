// Asks for the group's current members while the client is in use.

import { exchange } from "./exchange.js";
import { MEMBERS_LENGTH, MEMBERS_POLL, MEMBERS_SILENCE } from "./limits.js";
import type { Member } from "./member.js";

/** A member that has served the client, and the header that it has accepted. */
export interface Source {
  member: Member;
  authorization: string;
}

/** Asks after each failover, and periodically. An idle client asks nothing. */
export class MembersPoll {
  readonly #onList: (list: string) => void;
  #source?: Source;
  #openRequests = 0;
  #asking?: AbortController;
  #timer?: ReturnType<typeof setTimeout>;
  #isClosed = false;

  constructor(onList: (list: string) => void) {
    this.#onList = onList;
  }

  /** Counts a request until the returned function is called. A watch may outlast all members. */
  track(): () => void {
    this.#openRequests += 1;
    return () => void (this.#openRequests -= 1);
  }

  onServed(source: Source): void {
    const isDue = source.member !== this.#source?.member || (!this.#asking && !this.#timer);
    this.#source = source;
    if (isDue) void this.#ask();
  }

  close(): void {
    this.#isClosed = true;
    this.#stop();
  }

  #stop(): void {
    this.#asking?.abort();
    this.#asking = undefined;
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  async #ask(): Promise<void> {
    this.#stop();
    if (this.#isClosed || !this.#source) return;
    const asking = (this.#asking = new AbortController());
    // After a failure, the known members stay until the next poll.
    const list = await fetchList(this.#source, asking).catch(() => undefined);
    if (this.#asking !== asking) return;
    this.#stop();
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      if (this.#openRequests > 0) void this.#ask();
    }, MEMBERS_POLL);
    if (list) this.#onList(list);
  }
}

async function fetchList({ member, authorization }: Source, asking: AbortController) {
  const request = { method: "GET", path: "/v1/addresses", headers: { authorization } };
  const unlessSilent = <T>(step: Promise<T>) => {
    const timer = setTimeout(() => asking.abort(), MEMBERS_SILENCE);
    return step.finally(() => clearTimeout(timer));
  };
  const response = await unlessSilent(exchange(member, { ...request, signal: asking.signal }));
  if (!response.ok || !response.body) return undefined;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let list = "";
  while (list.length <= MEMBERS_LENGTH) {
    const { done, value } = await unlessSilent(reader.read());
    if (done) return list;
    list += value;
  }
  return undefined;
}
