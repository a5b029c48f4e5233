// Every limit of the client, with the reason for its number. Times are in milliseconds.

/** The default timeout of a call: an attempt on a peer that hangs, an election, and a retry. */
export const CALL_TIME = 10_000;

/** The least time between the starts of two attempts. */
export const PAUSE = 100;

/** The time to which that grows, apart from jitter. A call notices a recovery this much later. */
export const PAUSE_MOST = 1000;

/** The longest pause before a transfer is repeated: about an election on a slow link. */
export const TRANSFER_PAUSE_MOST = 5000;

/** The longest `Retry-After` that counts in full. A call may have no deadline. */
export const HOLD_MOST = 60_000;

/** Bytes of a request whose upload takes a noticeable time on a thin link: 2 s at `LEAST_RATE`. */
export const LARGE_REQUEST = 8000;

/** Bytes per second that are assumed of a link where its progress cannot be seen: 32 kbit/s. */
export const LEAST_RATE = 4000;

/** Bytes per second below which a body counts as silent, so that single bytes hold no call. */
export const TRICKLE_RATE = 100;

/** The time after which an upload's peer is first probed. On a fast link, the upload has ended. */
export const FIRST_PROBE = 100;

/** The pause between two probes of a peer during an upload. A probe takes about 500 bytes. */
export const PROBE_PAUSE = 1000;

/** The longest round trip of a probe, which waits in the queues that the upload fills. */
export const ROUND_TRIP_MOST = 30_000;

/** How long a step may last beyond its deadline. With less, an outcome would often be unknown. */
export const OVERTIME = 1000;

/** The part of an attempt's time that the peer gets. Its report of a timeout needs the rest. */
export const PEER_SHARE = 0.8;

/** Addresses of one client. The client asks all of them at once. */
export const ADDRESSES = 64;

/** How long other peers are awaited once one has sent its status. A hanging peer costs this. */
export const SURVEY_GRACE = 500;

/** Reads and writes in progress. Each may need a connection, and a small peer accepts 1,024. */
export const CALLS = 64;

/** The sequence numbers that a group accepts from one registration, from its lowest open one on. */
export const KEY_WINDOW = 4096;

/** Bytes of results after which they are acknowledged. A group has room for 2,000 times this. */
export const ACKNOWLEDGE_BYTES = 16 << 10;

/** The pause after an acknowledgement, so that a busy client adds few entries to the log. */
export const ACKNOWLEDGE_PAUSE = 50;

/** Open requests after which reads, or writes, form a batch: one runs while one is prepared. */
export const BATCH_SLOTS = 2;

/** How long an open request can hold a batch back: several commits on a local network. */
export const BATCH_WAIT = 20;

/** How long a peer gets no batch after one has failed: the retries of a default call. */
export const BATCH_PAUSE = 10_000;

/** Operations of a batch: the limit of a peer. */
export const BATCH_OPERATIONS = 256;

/** Bytes of a batch: the limit of a peer. */
export const BATCH_BYTES = 128 << 10;

/** Calls, and also waits, of a page. A browser opens six connections; one is left to renewals. */
export const BROWSER_CONNECTIONS = 5;

/** Bytes of a response: the largest value with every byte escaped, plus a margin. */
export const RESPONSE_BYTES = 16 << 20;

/** Nesting of a value. A peer accepts no more, and a cyclic value ends here. */
export const DEPTH = 128;

/** The default TTL of a lock or a claim. */
export const TTL = 15_000;

/** The shortest TTL of a lease that renews itself: a renewal must fit several times. */
export const TTL_LEAST = 1000;

/** The longest TTL or delay that a peer accepts: 3,650 days. */
export const TTL_MOST = 3650 * 86_400_000;

/** The most time that a holder gets to stop before its lease can expire. */
export const LEASE_GRACE = 5000;

/** How long one long poll for a lock lasts. A hanging peer is noticed after this time. */
export const LOCK_POLL = 5000;

/** How long one long poll for a job lasts. */
export const CLAIM_POLL = 10_000;

/** The delay of a job after its first failure. It doubles, as in `quorate queue work`. */
export const BACKOFF = 1000;

/** The longest delay of a failed job. */
export const BACKOFF_MOST = 300_000;

/** The most items that a peer puts into a page. A listing of one page needs no snapshot. */
export const PAGE_ITEMS = 10_000;

/** Characters that a watch holds back: more than the largest transaction reports. */
export const WATCH_BATCH = 64 << 20;

/** The silence after which a watch resumes elsewhere. A live peer sends a comment every 10 s. */
export const WATCH_SILENCE = 15_000;

/**
 * How often a listing starts again because it has lost its snapshot. A failover costs one restart.
 * Behind a load balancer that changes the peer for each page, no number would do.
 */
export const LISTING_RESTARTS = 3;

/** The time between two requests for the members' URLs, while fewer than three are known. */
export const DISCOVERY_EAGER = 2000;

/** That time once the client can outlive a peer, or while no peer answers. */
export const DISCOVERY_INTERVAL = 20_000;

/** The members' URLs that a client keeps, as many as a peer lists. */
export const DISCOVERED = 16;

/** How long a peer may take for a sign-in: its program has 15 s for the check. */
export const SIGN_IN_TIME = 20_000;

/** The longest pause before a failed renewal is repeated, and between two looks at the clock. */
export const RENEWAL_PAUSE_MOST = 30_000;
