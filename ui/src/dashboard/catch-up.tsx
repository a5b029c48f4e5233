// A catch-up: the snapshot or the missed entries as a bar of ranges, each in the colour of its
// provider.

import type { JSX } from "preact";
import { count, duration, shortId, size } from "../common/format";
import { Card } from "../common/layout";
import { type Cluster, isReplay, providerClass } from "./cluster";
import type { CatchUpBody } from "./types";

/** `percent` is the coloured part of the bar, which counts items. Bytes advance at another pace. */
function describe(progress: CatchUpBody, percent: number): string {
  const { active, phase, bytes, items_total, rate, left_ms, sources } = progress;
  if (!active) {
    const providers = sources.length === 1 ? "1 provider" : `${sources.length} providers`;
    return `Done: ${size(bytes)} from ${providers} at ${size(rate)}/s`;
  }
  if (phase === "asking") return "Requesting a snapshot";
  if (phase === "replaying") return "Installed; applying the entries after the snapshot";
  const all = isReplay(progress)
    ? `${count(progress.entries_total ?? 0)} missed entries`
    : `${count(items_total)} items`;
  const fetched = `${percent} % of ${all} fetched`;
  return `${fetched} at ${size(rate)}/s, ${duration(left_ms)} left`;
}

/** Removes the overlaps of ordered ranges. Two providers may have delivered the same items. */
function disjoint(ranges: CatchUpBody["ranges"]): CatchUpBody["ranges"] {
  let covered = 0;
  return ranges.flatMap((range) => {
    const start = Math.max(range.start, covered);
    covered = Math.max(range.end, covered);
    return start < range.end ? [{ ...range, start }] : [];
  });
}

/** Puts the bytes of each provider side by side, because a replay reports no ranges. */
function shares(sources: CatchUpBody["sources"]): CatchUpBody["ranges"] {
  let end = 0;
  return sources.map(({ peer, bytes }) => {
    end += bytes;
    return { peer, start: end - bytes, end };
  });
}

export function CatchUpCard({ cluster }: { cluster: Cluster }): JSX.Element | null {
  const { peers, catchUp } = cluster;
  if (!catchUp) return null;
  const { sources, items, items_total, bytes_total } = catchUp.progress;
  const replay = isReplay(catchUp.progress);
  const ranges = disjoint(replay ? shares(sources) : catchUp.progress.ranges);
  const name = (id: string) => peers.find((peer) => peer.id === id)?.name ?? shortId(id);
  const order = (id: string) => peers.findIndex((peer) => peer.id === id);
  const providers = [...sources].sort((one, other) => order(one.peer) - order(other.peer));
  // The number identifies a provider for readers who cannot tell the colours apart.
  const number = (id: string) => (order(id) < 0 ? "?" : order(id) + 1);
  const share = (part: number) => (100 * part) / Math.max(replay ? bytes_total : items_total, 1);
  const reused = items - sources.reduce((sum, source) => sum + source.items, 0);
  const percent = Math.floor(share(ranges.reduce((sum, { start, end }) => sum + end - start, 0)));
  return (
    <Card title={`Catch-up of ${name(catchUp.peer)}`} aside={describe(catchUp.progress, percent)}>
      <div
        class="ranges"
        role="progressbar"
        aria-label={replay ? "Fetched entries" : "Fetched items of the snapshot"}
        aria-valuenow={percent}
      >
        {ranges.map(({ peer, start, end }) => (
          <span
            key={start}
            class={providerClass(peers, peer)}
            style={{ left: `${share(start)}%`, width: `${share(end - start)}%` }}
            title={`${replay ? size(end - start) : `Items ${count(start)} to ${count(end)}`} from ${name(peer)}`}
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
