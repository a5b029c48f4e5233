// The state of the playground, whose routes are not part of the HTTP API.

import type { CatchUpBody, StatusBody } from "./types";

export interface PlaygroundPeer {
  name: string;
  peer: string;
  state: "running" | "paused" | "killed";
  isolated: boolean;
  status: StatusBody | null;
  catch_up: CatchUpBody | null;
}

export interface Playground {
  acknowledged: number;
  verified: number;
  lost: number;
  most_peers: number;
  peers: PlaygroundPeer[];
}
