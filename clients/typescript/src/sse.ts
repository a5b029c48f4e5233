// A parser for server-sent events. Unlike `EventSource`, it shows which events have no id.

import { foreign } from "./error.js";
import { RESPONSE_BYTES } from "./limits.js";

interface ServerEvent {
  event: string;
  /** A peer sends one line of data per event. */
  data: string;
  id?: string;
}

export class EventParser {
  readonly #decoder = new TextDecoder();
  #partialLine = "";
  #event: ServerEvent = { event: "", data: "" };

  /** Returns the events that `chunk` completes. */
  *feed(chunk: Uint8Array): Generator<ServerEvent> {
    const lines = this.#decoder.decode(chunk, { stream: true }).split("\n");
    lines[0] = this.#partialLine + lines[0];
    this.#partialLine = lines.pop() ?? "";
    if (this.#partialLine.length > RESPONSE_BYTES) {
      throw foreign(`an event is longer than ${RESPONSE_BYTES} bytes`);
    }
    for (const line of lines) {
      const [prefix, field] = /^(event|data|id): ?/.exec(line) ?? [""];
      if (field) this.#event[field as keyof ServerEvent] = line.slice(prefix.length).trimEnd();
      if (line !== "" && line !== "\r") continue;
      if (this.#event.data) yield this.#event;
      this.#event = { event: "", data: "" };
    }
  }
}
