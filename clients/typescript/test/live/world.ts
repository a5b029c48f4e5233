// A simulated browser and group, for the model test and the directed tests.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "quorate";
import { type Draft, Live, type LiveOptions } from "quorate/live";
import { Group, keyOf, type Post } from "./group.js";
import { Network, PEERS } from "./network.js";
import { Simulation } from "./simulation.js";

/** The code under test, which may have a planted bug. */
export interface Library {
  Client: typeof Client;
  Live: typeof Live;
}

function post(draft: Draft, { tag }: Post): void {
  draft.list("list").push(tag);
  draft.counter("counter").add(1);
  draft.map("map").set(keyOf(tag), tag);
}

export class World extends Simulation {
  readonly group = new Group();
  readonly network = new Network(this, this.group);
  library: Library = { Client, Live };
  readonly #clients: Client[] = [];

  async openTab(options: LiveOptions = {}): Promise<{ client: Client; live: Live }> {
    const client = new this.library.Client(PEERS, { token: this.network.token });
    this.#clients.push(client);
    const all = { storage: "test", predict: { post }, ...options };
    return { client, live: await this.library.Live.open(client, all) };
  }

  /** Also checks that closing the clients leaves nothing running. */
  override run(body: () => Promise<void>): Promise<void> {
    return super.run(async () => {
      try {
        await body();
      } finally {
        await Promise.all(this.#clients.map((client) => client.close()));
        this.turnMs = 20;
        await this.sleep(10_000);
      }
      assert.equal(this.timers.size + this.network.streams.size, 0);
    });
  }
}

export function worldTest(name: string, body: (world: World) => Promise<void>): void {
  test(name, () => {
    const world = new World(0);
    return world.run(() => body(world));
  });
}
