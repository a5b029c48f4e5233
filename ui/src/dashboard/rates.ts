// Write rates and latencies, from successive readings of /metrics.

import { useRef } from "preact/hooks";
import type { Api } from "./api";
import { usePoll } from "./poll";

/** Seconds that the plots show. */
export const WINDOW = 60;

export interface Sample {
  time: number;
  writes: number | null;
  p50: number | null;
  p99: number | null;
}

interface Reading {
  time: number;
  peer?: string;
  commit: number;
  /** Upper bounds in milliseconds, with cumulative counts. */
  buckets: [number, number][];
}

function parse(text: string): Pick<Reading, "commit" | "buckets"> {
  const commit = /^quorate_group_commit_index\{.*\} (\d+)$/m.exec(text)?.[1];
  const lines = text.matchAll(/^quorate_group_commit_seconds_bucket\{.*le="([^"]+)".*\} (\d+)$/gm);
  return {
    commit: Number(commit ?? 0),
    buckets: [...lines].map(([, bound, total]) => [Number(bound) * 1_000, Number(total)]),
  };
}

/** Interpolates within a bucket, as Prometheus does. */
function quantile(buckets: [number, number][], fraction: number): number | null {
  const rank = (buckets.at(-1)?.[1] ?? 0) * fraction;
  let [lower, below] = [0, 0];
  for (const [bound, total] of rank > 0 ? buckets : []) {
    if (!Number.isFinite(bound)) return lower;
    if (total >= rank) return lower + ((bound - lower) * (rank - below)) / (total - below);
    [lower, below] = [bound, total];
  }
  return null;
}

function between(before: Reading, now: Reading): Sample {
  const added = now.buckets.map(([bound, total], at): [number, number] => [
    bound,
    total - (before.buckets[at]?.[1] ?? 0),
  ]);
  // The counters of a restarted peer, or of another one, do not continue the earlier reading.
  const continues = before.peer === now.peer && added.every(([, total]) => total >= 0);
  const committed = now.commit - before.commit;
  return {
    time: now.time,
    writes: committed >= 0 && before.commit > 0 ? committed / (now.time - before.time) : null,
    p50: continues ? quantile(added, 0.5) : null,
    p99: continues ? quantile(added, 0.99) : null,
  };
}

/** Polls the metrics if `enabled`. */
export function useSamples(api: Api, enabled: boolean): Sample[] {
  const history = useRef<{ last?: Reading; samples: Sample[] }>({ samples: [] });
  const load = async () => {
    if (!enabled) return [];
    const text = await (await api.send("metrics")).text();
    const now = { ...parse(text), time: performance.now() / 1_000, peer: api.peer };
    const { last, samples } = history.current;
    // A reading right after another one would give a noisy rate.
    if (last && now.time - last.time < 0.5) return samples;
    const recent = samples.filter((sample) => sample.time > now.time - WINDOW);
    history.current = { last: now, samples: last ? [...recent, between(last, now)] : recent };
    return history.current.samples;
  };
  return usePoll(load, 1_000, [api, enabled]).data ?? [];
}
