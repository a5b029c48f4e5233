// This peer's checkpoints, and the group's backup.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count, duration, NONE, shortId, size, visible } from "../common/format";
import { Banner, Card, Stat, Table } from "../common/layout";
import type { Api } from "./api";
import { fromText, percentEncode } from "./bytes";
import { Dialog, Failure, Prose, sentence } from "./dialog";
import { usePoll } from "./poll";
import type { BackupBody, CheckpointBody, CheckpointStatusBody, StatusBody } from "./types";

function Creation({ api, onClose }: { api: Api; onClose(): void }): JSX.Element {
  const [name, setName] = useState("");
  const query = name.trim() && `?identifier=${percentEncode(fromText(name.trim()))}`;
  const run = () => api.post(`v1/checkpoint${query}`);
  return (
    <Dialog title="Create a checkpoint?" action="Create" run={run} onClose={onClose}>
      <p>This peer writes its state to its data directory. Writes continue meanwhile.</p>
      <label>
        Name (optional)
        <input onInput={(event) => setName(event.currentTarget.value)} />
      </label>
    </Dialog>
  );
}

function BackupCard({ backup }: { backup?: BackupBody | null }): JSX.Element {
  if (!backup) {
    return (
      <Card title="Backup">
        <Prose text="This peer has no backup. To add one, restart it with `--backup URL`." />
      </Card>
    );
  }
  const { restorable_from: from, restorable_index: to, writer } = backup;
  const role = backup.role.replace("_", " ") + (writer ? `; ${shortId(writer)} writes` : "");
  return (
    <Card title="Backup" aside={<code>{visible(backup.location)}</code>}>
      <dl class="stats">
        <Stat
          label="Restorable log indexes"
          value={to == null ? "none yet" : `${count(from)} to ${count(to)}`}
        />
        <Stat
          label="Lag"
          value={`${count(backup.lag_entries)} entries, ${duration(backup.lag_ms)}`}
        />
        <Stat label="Gaps" value={count(backup.gaps)} bad={backup.gaps > 0} />
        <Stat label="This peer" value={role} />
      </dl>
    </Card>
  );
}

export function Storage({ api, status }: { api: Api; status?: StatusBody }): JSX.Element {
  const [creating, setCreating] = useState(false);
  const load = () =>
    Promise.all([
      api.get<{ checkpoints: CheckpointBody[] }>("v1/checkpoints"),
      api.get<CheckpointStatusBody>("v1/checkpoint_status"),
    ]);
  const { data, error, refresh } = usePoll(load, 2_000, [api]);
  const [listed, progress] = data ?? [];
  const activity = progress?.activity;
  const row = (it: CheckpointBody) => (
    <tr key={`${it.history}/${it.id}`} data-testid="checkpoint">
      <td>{it.id}</td>
      <td>
        {visible(it.identifier ?? NONE)} {it.pinned != null && <span class="tag">pinned</span>}
      </td>
      <td>{new Date(it.created).toLocaleString()}</td>
      <td class="number">{count(it.cursor.index)}</td>
      <td class="number">{count(it.items)}</td>
      <td class="number">{size(it.bytes)}</td>
    </tr>
  );
  const controls = (
    <>
      {activity && activity.state !== "idle" && sentence(activity.reason ?? "in progress")}
      <button type="button" class="primary" disabled={!activity} onClick={() => setCreating(true)}>
        Create a checkpoint
      </button>
    </>
  );
  const close = () => {
    setCreating(false);
    refresh();
  };
  const empty =
    activity === null ? "Checkpoints are disabled on this peer." : "No checkpoints yet.";
  return (
    <>
      <Failure error={error?.status ? error : undefined} />
      {progress?.failure && (
        <Banner kind="warning" title="A checkpoint failed">
          <Prose text={sentence(progress.failure.text)} />
        </Banner>
      )}
      <Card title="Checkpoints" aside={controls}>
        <Table columns={["Id", "Name", "Created", ">Log index", ">Items", ">Size"]} empty={empty}>
          {(listed?.checkpoints ?? []).toSorted((a, b) => b.id - a.id).map(row)}
        </Table>
        <p class="muted note">Durability is {status?.durability ?? "unknown"}</p>
      </Card>
      <BackupCard backup={status?.backup} />
      {creating && <Creation api={api} onClose={close} />}
    </>
  );
}
