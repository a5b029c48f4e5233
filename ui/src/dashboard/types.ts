// The JSON bodies of the HTTP API, as far as the pages read them. See book/src/http.md.

export interface Cursor {
  term: number;
  index: number;
}

export interface Status {
  peer: string;
  network: string;
  group: string;
  role: string;
  leader: string | null;
  term: number;
  last: number;
  commit: number;
  items: number;
  bytes: number;
  durability: string;
  voters: string[];
  learners: string[];
  tolerated_failures: number | null;
  survivable_zones?: string[];
  critical_zones?: string[];
  peers: { peer: string; link: string; idle?: boolean }[];
  alarms?: Alarm[];
  backup?: Backup;
}

export interface Alarm {
  title: string;
  message: string;
  next_step: string;
}

export interface Backup {
  location: string;
  role: string;
  writer: string | null;
  restorable_from: number | null;
  restorable_index: number | null;
  lag_entries: number;
  lag_ms: number;
  gaps: number;
  error: string | null;
}

export interface Member {
  peer: string;
  name: string | null;
  counts: "voter" | "learner";
  leads: boolean;
  asked: boolean;
  link: string | null;
  idle?: boolean;
  zone?: string;
  parent?: string;
  why: string | null;
  address: string | null;
  path: "direct" | "relayed" | null;
  rtt_us: number | null;
  lag: number | null;
}

export interface CatchUp {
  active: boolean;
  since: string;
  phase: string;
  items: number;
  items_total: number;
  bytes: number;
  rate: number;
  left_ms: number | null;
  sources: { peer: string; items: number; bytes: number }[];
  ranges: { peer: string; start: number; end: number }[];
}

export interface CatalogPeer {
  id: string;
  name: string | null;
  rtt_ms: number | null;
  tags: Record<string, string>;
  groups: { name: string }[];
  streams: string[];
  subscriptions: string[];
  functions: string[];
}

export interface Item {
  key?: string;
  key_base64?: string;
  value?: string | null;
  metadata?: { ttl_ms?: number; remaining_ms?: number; lease?: string };
}

export interface Collection {
  name: string;
  kind: string;
  size: number;
  format: string;
}

export interface Page {
  items: Item[];
  next?: string | null;
  next_base64?: string;
}

export interface Lease {
  lease: string;
  ttl_ms: number;
  remaining_ms: number;
  attached: number;
}

export interface Lock {
  name: string;
  holder: { lease: string; token: string; value: string } | null;
  waiters: { lease: string; value: string }[];
  waiting: number;
}

export interface Checkpoint {
  history: string;
  id: number;
  identifier: string | null;
  cursor: Cursor;
  items: number;
  bytes: number;
  created: string;
  pinned: string | null;
}

export interface CheckpointStatus {
  activity: { state: string; reason?: string | null } | null;
  failure: { text: string } | null;
}

export interface PlaygroundPeer {
  name: string;
  peer: string;
  state: "running" | "paused" | "killed";
  isolated: boolean;
  status: Status | null;
  catch_up: CatchUp | null;
}

export interface Playground {
  acknowledged: number;
  verified: number;
  lost: number;
  most_peers: number;
  peers: PlaygroundPeer[];
}

export interface Grant {
  right: "read" | "write" | "lock" | "admin";
  collection?: string;
  prefix?: string;
  prefix_base64?: string;
}

export interface Caller {
  principal: string;
  admin: boolean;
  grants: Grant[];
  expires: string | null;
}

export interface Token {
  name: string;
  grants: Grant[];
  monitor?: boolean;
  created: string;
  expires: string | null;
}

export interface Admissions {
  closed: boolean;
  rotating: boolean;
  local: boolean;
  peers: {
    peer: string;
    name: string | null;
    state: string;
    admitted_by: string | null;
    up_to_date: boolean | null;
  }[];
  invitations: { id: string; expires: string; reusable: boolean; used_by: string | null }[];
}
