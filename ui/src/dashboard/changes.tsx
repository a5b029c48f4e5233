// The latest changes under a prefix, from /v1/watch.

import { createParser } from "eventsource-parser";
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { truncate } from "../common/format";
import { Card, Table } from "../common/layout";
import type { Api } from "./api";
import { display, keyOf } from "./bytes";
import type { ItemBody } from "./types";

const ROWS = 12;

interface Change {
  number: number;
  kind: string;
  data: string;
  time: string;
}

/** Reads the stream until it ends. `EventSource` cannot send a token in a header. */
async function watch(api: Api, path: string, signal: AbortSignal, add: Add): Promise<void> {
  const parser = createParser({
    onEvent: ({ event, data }) => (event === "put" || event === "delete") && add(event, data),
  });
  const response = await api.send(path, { signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
    parser.feed(chunk.value);
  }
}

type Add = (kind: string, data: string) => void;

function useChanges(api: Api, prefix: string, enabled: boolean): Change[] {
  const [shown, setShown] = useState<Change[]>([]);
  useEffect(() => {
    if (!enabled) return undefined;
    const abort = new AbortController();
    let [latest, total, watching]: [Change[], number, boolean] = [[], 0, false];
    const add: Add = (kind, data) => {
      const change = { number: total++, kind, data, time: new Date().toLocaleTimeString("en-GB") };
      latest = [change, ...latest.slice(0, ROWS - 1)];
    };
    // One timer limits the rate of rendering, and opens the stream again after it has ended.
    const tick = () => {
      setShown(latest);
      if (watching) return;
      watching = true;
      const ended = () => {
        watching = false;
      };
      watch(api, `v1/watch?prefix=${prefix}`, abort.signal, add).then(ended, ended);
    };
    tick();
    const timer = setInterval(tick, 500);
    return () => {
      abort.abort();
      clearInterval(timer);
    };
  }, [api, prefix, enabled]);
  return shown;
}

/** `prefix` is percent-encoded. */
export function Changes({ api, prefix }: { api: Api; prefix: string }): JSX.Element {
  const [enabled, setEnabled] = useState(false);
  const row = ({ number, kind, data, time }: Change) => {
    const item: ItemBody & { expired?: boolean } = JSON.parse(data);
    return (
      <tr key={number}>
        <td class="muted">{time}</td>
        <td>{item.expired ? "expired" : kind}</td>
        <td class="mono wide">{truncate(display(keyOf(item.key, item.key_base64)), 120)}</td>
      </tr>
    );
  };
  const toggle = (
    <label class="row">
      <input type="checkbox" checked={enabled} onChange={() => setEnabled(!enabled)} />
      Watch all keys with this prefix
    </label>
  );
  const idle = "The page of keys updates every second. A watch also shows changes on other pages.";
  return (
    <Card title="Live changes" aside={toggle}>
      <Table columns={["Time", "Change", "Key"]} empty={enabled ? "Waiting for a change." : idle}>
        {useChanges(api, prefix, enabled).map(row)}
      </Table>
    </Card>
  );
}
