// Every limit of live state, with the reason for its number. Times are in milliseconds.

/** Followed parts. A peer accepts no more in one watch. */
export const PARTS = 64;

/** Bytes of the stored copies that stay current without a store. Each visit reads them all. */
export const KEPT_BYTES = 16 << 20;

/** How long a copy stays current after its last store. Its changes cost traffic until then. */
export const KEPT_TIME = 7 * 86_400_000;

/** Streams of all windows to one peer. The browser's three other connections serve requests. */
export const STREAMS = 3;

/** The pause between the polls of the first `Live` without a stream, and what each further adds. */
export const POLL = 250;

/** How often a `Live` tells the other windows that it needs changes. */
export const ANNOUNCE = 2000;

/** The part of the client's timeout after which a quiet peer is probed, and which a probe gets. */
export const QUIET_SHARE = 0.25;

/** The least of both times, so that a short timeout does not cause a flood of probes. */
export const QUIET_LEAST = 1000;

/** Writes of one task after which the listeners are called only once more, when the task ends. */
export const EAGER_WRITES = 8;

/** Bytes of one part, and also of its changes that are not shown yet. A phone must hold both. */
export const PART_BYTES = 32 << 20;

/** Parts that load at once. The stream and the outbox need two of a browser's six connections. */
export const LOADS = 3;

/** Stored copies, including those of closed parts. Each save rewrites their catalog. */
export const COPIES = 256;

/** Bytes of all stored copies. The least recently saved ones are removed first. */
export const COPIES_BYTES = 256 << 20;

/** Records of changes after which a stored copy is compacted, so that it reopens quickly. */
export const COPY_RECORDS = 500;

/** The pause in saving copies after a failure, because the next save writes them in full. */
export const SAVE_PAUSE = 30_000;

/** Bytes of one write, as in the Rust client's outbox. */
export const WRITE_BYTES = 1 << 20;

/** Pending and refused writes. Each change of the state predicts the pending ones again. */
export const QUEUE_WRITES = 10_000;

/** Bytes of pending and refused writes. Each tab holds them in memory. */
export const QUEUE_BYTES = 16 << 20;

/** Decided writes that stay stored, for tabs and copies that have not seen their effect. */
export const RETAINED_WRITES = 1000;

/** Bytes of those writes and their results. */
export const RETAINED_BYTES = 4 << 20;

/** Writes in one request: half of what a peer accepts. */
export const BATCH_WRITES = 256;

/** Bytes of a request with several writes. A failure repeats 16 s of upload at 32 kbit/s. */
export const BATCH_BYTES = 64_000;

/** The longest pause before a failed task runs again: about an election on a slow link. */
export const RETRY_MOST = 5000;

/** How long a tab leaves the writes of another tab to that tab, besides their upload time. */
export const TAKEOVER = 2000;

/** The idle time before receipts are acknowledged. The next write would do that for free. */
export const ACKNOWLEDGE_DELAY = 5000;

/** How long a receipt, a change or a new stream may take before it counts as overdue. */
export const OVERDUE = 500;

/** How long the rows of another build wait for a peer: four round trips on a slow mobile link. */
export const HOLD = 3000;

/** How often held rows look whether the attempt to reach a peer has failed. */
export const HOLD_CHECK = 100;

/** How often ages are updated, and the outbox is read in case a tab died before announcing. */
export const TICK = 10_000;
