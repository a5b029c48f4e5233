// A catch-up: the snapshot as a bar of ranges, each in the colour of its provider.

import type { JSX } from "preact";
import { count, duration, shortId, size } from "../common/format";
import { Card } from "../common/layout";
import { type Cluster, providerClass } from "./cluster";
import type { CatchUp } from "./types";

function describe(progress: CatchUp): string {
  const { active, phase, bytes, bytes_total, rate, left_ms, sources } = progress;
  if (!active) {
    const providers = sources.length === 1 ? "1 provider" : `${sources.length} providers`;
    return `Done: ${size(bytes)} from ${providers} at ${size(rate)}/s`;
  }
  if (phase === "asking") return "Requesting a snapshot";
  if (phase === "replaying") return "Installed; applying the entries after the snapshot";
  return `${size(bytes)} of ${size(bytes_total)} at ${size(rate)}/s, ${duration(left_ms)} left`;
}

export function CatchUpCard({ cluster }: { cluster: Cluster }): JSX.Element | null {
  const { peers, catchUp } = cluster;
  if (!catchUp) return null;
  const { ranges, sources, items, items_total } = catchUp.progress;
  const name = (id: string) => peers.find((peer) => peer.id === id)?.name ?? shortId(id);
  const order = (id: string) => peers.findIndex((peer) => peer.id === id);
  const providers = [...sources].sort((one, other) => order(one.peer) - order(other.peer));
  // The number identifies a provider for readers who cannot tell the colours apart.
  const number = (id: string) => (order(id) < 0 ? "?" : order(id) + 1);
  const share = (part: number) => (100 * part) / Math.max(items_total, 1);
  const reused = items - sources.reduce((sum, source) => sum + source.items, 0);
  return (
    <Card title={`Catch-up of ${name(catchUp.peer)}`} aside={describe(catchUp.progress)}>
      <div
        class="ranges"
        role="progressbar"
        aria-label="Verified items of the snapshot"
        aria-valuenow={Math.floor(share(items))}
      >
        {ranges.map(({ peer, start, end }) => (
          <span
            key={start}
            class={providerClass(peers, peer)}
            style={{ left: `${share(start)}%`, width: `${share(end - start)}%` }}
            title={`Items ${count(start)} to ${count(end)} from ${name(peer)}`}
          >
            <i>{number(peer)}</i>
          </span>
        ))}
      </div>
      <ul class="providers">
        {providers.map(({ peer, bytes }) => (
          <li key={peer} data-testid="provider">
            <b class={providerClass(peers, peer)}>{number(peer)}</b>
            {name(peer)} <span class="muted">{size(bytes)}</span>
          </li>
        ))}
        {reused > 0 && <li class="muted">{count(reused)} items were already on this peer</li>}
      </ul>
    </Card>
  );
}
