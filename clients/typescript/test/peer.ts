// A mock peer, for responses that real peers do not give on demand.

import { EventEmitter, once } from "node:events";
import { createServer, type IncomingHttpHeaders, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

export interface Exchange {
  method?: string;
  url: string;
  headers: IncomingHttpHeaders;
  body: string;
  response: ServerResponse;
}

/** Answers surveys, probes, registrations and acknowledgements, and leaves the rest to the test. */
export class Peer {
  url = "";
  genesis = "aa";
  representation?: string;
  /** The status of the answer to the probes of an upload. */
  probeStatus = 200;
  readonly acknowledgements = new EventEmitter();
  #clients = 0;
  readonly #pending: Exchange[] = [];
  readonly #events = new EventEmitter();

  static async start(context: { after(hook: () => void): void }): Promise<Peer> {
    const peer = new Peer();
    const server = createServer((request, response) => {
      const { method, url = "", headers } = request;
      text(request).then(
        (body) => peer.#receive({ method, url, headers, body, response }),
        () => response.destroy(),
      );
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    context.after(() => {
      server.close();
      server.closeAllConnections();
    });
    peer.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    return peer;
  }

  get unanswered(): number {
    return this.#pending.length;
  }

  /** Waits for the next request. */
  async next(): Promise<Exchange> {
    while (this.#pending.length === 0) await once(this.#events, "request");
    return this.#pending.shift()!;
  }

  /** Answers the next request. A string is sent as it is. */
  async answer(body: unknown, status = 200): Promise<Exchange> {
    const exchange = await this.next();
    this.respond(exchange, body, status);
    return exchange;
  }

  refuse(status: number, error: string): Promise<Exchange> {
    return this.answer({ error, message: "refused", hint: "none" }, status);
  }

  /** Answers the next request with the beginning of a stream. */
  async stream(events: string): Promise<Exchange> {
    const exchange = await this.next();
    this.#head(exchange, 200).write(`: alive\n\n${events}`);
    return exchange;
  }

  respond(exchange: Exchange, body: unknown, status = 200): void {
    this.#head(exchange, status).end(typeof body === "string" ? body : JSON.stringify(body));
  }

  #head({ response }: Exchange, status: number): ServerResponse {
    if (this.representation) response.setHeader("quorate-representation", this.representation);
    return response.writeHead(status, { "quorate-cursor": `${this.genesis}/1/1` });
  }

  #receive(exchange: Exchange): void {
    const path = exchange.url.split("?")[0];
    if (path === "/v1/status") this.respond(exchange, { genesis: this.genesis, leader: "a" });
    else if (path === "/ui") this.respond(exchange, "", this.probeStatus);
    else if (path === "/v1/clients") this.respond(exchange, { client: `c${++this.#clients}` });
    else if (exchange.method === "POST" && path?.startsWith("/v1/clients/")) {
      this.respond(exchange, {});
      this.acknowledgements.emit("body", JSON.parse(exchange.body));
    } else this.#events.emit("request", this.#pending.push(exchange));
  }
}

/** No attempt times out, however slow the machine is. */
export const PATIENT = { timeoutMs: 600_000 };
