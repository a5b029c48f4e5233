// Real members and their relay, on loopback and in a private directory.

import { type ChildProcess, execFile } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { Home, printed, stop, until } from "./processes.js";

const { QUORATE_BINARY = "", QUORATE_RELAY_BINARY = "" } = process.env;

/** Waits for a condition whose check sends requests, and so should not run too often. */
export function eventually(what: string, holds: () => unknown): Promise<void> {
  return until(what, holds, 100);
}

export interface Member {
  /** The value of `client.peer`. */
  name: string;
  http: string;
  process: ChildProcess;
}

export class Group {
  members: Member[] = [];
  relay?: { url: string; process: ChildProcess };
  readonly #home = new Home();
  readonly home = this.#home.path;
  readonly #administrator = randomBytes(16).toString("hex");
  #starts = 0;

  constructor() {
    writeFileSync(join(this.home, "token"), this.#administrator, { mode: 0o600 });
  }

  /** Starts the relay, at its previous port if it has run before. */
  async startRelay(): Promise<void> {
    await eventually("a port for the relay", async () => {
      // No outgoing connection takes a port of this range while the relay is down.
      const port = this.relay ? new URL(this.relay.url).port : String(randomInt(10_000, 20_000));
      // Browsers refuse this port.
      if (port === "10080") return false;
      const { line, child } = await this.#spawn(QUORATE_RELAY_BINARY, [port]);
      if (line) this.relay = { url: line, process: child };
      return line !== undefined;
    });
  }

  async bootstrap(size: number): Promise<void> {
    const options = size === 1 ? ["--bootstrap", "alone"] : ["--expect", String(size)];
    while (this.members.length < size) await this.#startMember(options);
    await this.#ready();
  }

  /** Kills a member, and has one with a new key take its place. */
  async replace(name: string): Promise<void> {
    await stop(this.member(name).process, "SIGKILL");
    this.members = this.members.filter((member) => member.name !== name);
    await eventually("another leader", async () => {
      const { leader } = await this.ask<{ leader: string }>("/v1/status");
      return !!leader && !`key:${leader}`.startsWith(name);
    });
    await this.command("member", "remove", name.replace("key:", ""));
    await this.#startMember(["--bootstrap", "join"]);
    await this.#ready();
  }

  member(name: string | undefined): Member {
    const found = this.members.find((member) => member.name === name);
    if (!found) throw new Error(`${name} is not a member`);
    return found;
  }

  /** Creates a token for the collection of the same name, which every member then knows. */
  async connectionString(name: string, collection = name): Promise<string> {
    const rights = ["--read-in", collection, "--write-in", collection];
    const string = await this.command("token", "create", name, ...rights, "--connection-string");
    await this.#ready();
    return string;
  }

  /** Runs a client command as the administrator. */
  async command(...words: string[]): Promise<string> {
    const http = this.members.map((member) => member.http).join();
    words.push("--http", http, "--http-token-file", "token", "--timeout-ms", "60000");
    return (await promisify(execFile)(QUORATE_BINARY, words, this.#home.options)).stdout.trim();
  }

  /** Returns the body of a response, which lacks the fields of `T` after an error. */
  async ask<T>(path: string, member = this.members[0]!): Promise<Partial<T>> {
    const headers = { authorization: `Bearer ${this.#administrator}` };
    return (await fetch(member.http + path, { headers })).json() as Promise<Partial<T>>;
  }

  async stop(): Promise<void> {
    await this.#home.remove();
  }

  /** Waits until every member serves reads, votes, and knows the relays of all. */
  async #ready(): Promise<void> {
    for (const member of this.members) {
      await eventually(`${member.name} to be ready`, async () => {
        const [read, status, listed] = await Promise.all([
          this.ask<{ cursor: string }>("/v1/kv?limit=1", member),
          this.ask<{ voters: unknown[]; version: number }>("/v1/status", member),
          this.ask<{ members: { addresses: string[] }[] }>("/v1/addresses", member),
        ]);
        const reachable = listed.members?.filter(
          ({ addresses }) => !this.relay || addresses.includes(`${this.relay.url}/`),
        );
        const size = this.members.length;
        const isComplete = status.voters?.length === size && reachable?.length === size;
        return !!read.cursor && isComplete && (status.version ?? 0) >= 4;
      });
    }
  }

  async #startMember(options: string[]): Promise<void> {
    const { line, child } = await this.#spawn(QUORATE_BINARY, [
      ...["up", "--json", "--data-dir", `peer-${this.#starts++}`, "--log-level", "error"],
      ...["--listen", "127.0.0.1:0", "--http-token-file", "token", ...options],
      ...(this.relay ? ["--relay", this.relay.url] : []),
    ]);
    if (!line) throw new Error("a member has exited at its start");
    const { peer, http } = JSON.parse(line) as Record<"peer" | "http", string>;
    this.members.push({ name: `key:${peer.slice(0, 10)}`, http, process: child });
  }

  /** Starts a program, and waits for its first line or its end. */
  async #spawn(program: string, words: string[]) {
    const child = this.#home.spawn(program, words, { stdio: ["ignore", "pipe", "inherit"] });
    return { line: await printed(child, /.+/), child };
  }
}
