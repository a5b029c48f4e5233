// Dialogs that create, edit and delete a key.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { truncate } from "../common/format";
import { type Api, ApiError } from "./api";
import * as bytes from "./bytes";
import { Dialog } from "./dialog";

/** A key as it was read for editing. */
export interface Loaded {
  key: bytes.Bytes;
  value: bytes.Bytes;
  /** The ETag. A key that was last written before the group's upgrade has none. */
  tag: string | null;
}

function path(key: bytes.Bytes): string {
  return `v1/escaped/kv/${bytes.escapedSegment(key)}`;
}

export async function load(api: Api, key: bytes.Bytes): Promise<Loaded> {
  const response = await api.send(path(key));
  const value = new Uint8Array(await response.arrayBuffer());
  return { key, value, tag: response.headers.get("ETag") };
}

function parseBase64(text: string): bytes.Bytes {
  try {
    return bytes.fromBase64(text);
  } catch {
    throw new ApiError(400, "the value is not valid base64", "correct it and save again");
  }
}

interface EditorProps {
  api: Api;
  /** The key to edit. Without it, the dialog creates a key. */
  loaded?: Loaded;
  /** The start of a new key. */
  prefix?: string;
  onClose(): void;
}

export function Editor({ api, loaded, prefix, onClose }: EditorProps): JSX.Element {
  const text = loaded ? bytes.toText(loaded.value) : "";
  // A text area would turn CR LF into LF, and hide other control characters.
  const binary = text === undefined || /[^\P{Cc}\n\t]/u.test(text);
  const [name, setName] = useState(prefix ?? "");
  const [value, setValue] = useState(binary && loaded ? bytes.toBase64(loaded.value) : text);
  const save = async () => {
    const body = (binary ? parseBase64 : bytes.fromText)(value ?? "");
    const unchanged = loaded?.tag ? { "If-Match": loaded.tag } : undefined;
    const headers: Record<string, string> | undefined = loaded
      ? unchanged
      : { "If-None-Match": "*" };
    const key = loaded?.key ?? bytes.fromText(name);
    await api.send(path(key), { method: "PUT", headers, body }).catch((error: unknown) => {
      if (!(error instanceof ApiError) || error.status !== 412) throw error;
      const hint = "copy your text, cancel, and edit the key's current value";
      throw new ApiError(412, loaded ? "the key changed meanwhile" : "the key exists", hint);
    });
  };
  return (
    <Dialog title={loaded ? "Edit a key" : "New key"} action="Save" run={save} onClose={onClose}>
      {loaded ? (
        <code>{truncate(bytes.display(loaded.key), 300)}</code>
      ) : (
        <label>
          Key
          <input
            class="mono"
            value={name}
            required
            onInput={(event) => setName(event.currentTarget.value)}
          />
        </label>
      )}
      <label>
        {binary ? "Value, in base64 because it is not plain text" : "Value"}
        <textarea
          class="mono"
          rows={9}
          spellcheck={false}
          value={value}
          onInput={(event) => setValue(event.currentTarget.value)}
        />
      </label>
      {loaded && <p class="muted">Saving also removes any TTL or lease from the key.</p>}
    </Dialog>
  );
}

export function Deletion(props: { api: Api; name: bytes.Bytes; onClose(): void }): JSX.Element {
  const run = () => props.api.send(path(props.name), { method: "DELETE" });
  return (
    <Dialog title="Delete this key?" action="Delete" run={run} onClose={props.onClose}>
      <code>{truncate(bytes.display(props.name), 300)}</code>
    </Dialog>
  );
}
