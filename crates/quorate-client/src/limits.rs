//! Every limit of the client, with the reason for its number.

use std::time::Duration;

use quorate_api::limits::WATCH_ALIVE;

/// The default timeout of a call: an attempt on a peer that hangs, an election, and a retry.
pub(crate) const CALL_TIME: Duration = Duration::from_secs(10);

/// The shortest timeout of a call, which gives each attempt 100 ms.
pub(crate) const CALL_TIME_LEAST: Duration = Duration::from_millis(300);

/// Idle connections that a client keeps per peer: a sixteenth of what a small peer accepts.
pub(crate) const IDLE_CONNECTIONS: usize = 64;

/// The sequence numbers that a group accepts from one registration, from its lowest open one on.
pub(crate) const KEY_WINDOW: u64 = 4_096;

/// Bytes of results after which a client acknowledges them. The group has room for about 2,000 idle
/// clients with this much each.
pub(crate) const ACKNOWLEDGE_BYTES: usize = 16 << 10;

/// The pause after an acknowledgement, so that a busy client adds few entries to the log.
pub(crate) const ACKNOWLEDGE_PAUSE: Duration = Duration::from_millis(50);

/// Open requests after which further reads, or writes, form a batch. With two, the peer works on
/// one while the client prepares the other.
pub(crate) const BATCH_SLOTS: usize = 2;

/// How long an open request can hold a batch back: several commits on a local network.
pub(crate) const BATCH_WAIT: Duration = Duration::from_millis(20);

/// The batched reads, or writes, that may be open at a peer that has served none lately.
pub(crate) const BATCH_WINDOW: usize = 128;

/// The longest `Retry-After` that counts in full. A call may have no deadline.
pub(crate) const HOLD_MOST: Duration = Duration::from_secs(60);

/// How long a peer gets no batch after one has failed: the retries of a default call.
pub(crate) const BATCH_PAUSE: Duration = CALL_TIME;

/// How long one long poll for a lock lasts. A hanging peer is noticed after this time.
pub(crate) const LOCK_POLL: Duration = Duration::from_secs(5);

/// How long one long poll for a job lasts. A hanging peer is noticed after this time.
pub(crate) const CLAIM_POLL: Duration = Duration::from_secs(10);

/// The delay of a job after its first failure.
const JOB_DELAY: Duration = Duration::from_secs(1);

/// The longest delay of a failed job, and so the longest wait after its cause was fixed.
const JOB_DELAY_MOST: Duration = Duration::from_secs(300);

/// Returns the time for which a failed job waits. It doubles with each delivery.
pub fn job_delay(deliveries: u32) -> Duration {
    let factor = 2_u32.saturating_pow(deliveries.saturating_sub(1));
    JOB_DELAY.saturating_mul(factor).min(JOB_DELAY_MOST)
}

/// The longest time for which the holder of a lease does not notice that its machine has slept.
pub(crate) const SUSPEND_CHECK: Duration = Duration::from_millis(500);

/// How long the peer of an abandoned attempt has to report its status before another is chosen.
pub(crate) const PROBE_TIME: Duration = Duration::from_millis(250);

/// How long a client tries to release its registration. The group expires it anyway.
pub(crate) const RELEASE_TIME: Duration = Duration::from_secs(1);

/// Bytes of a collection's name: the limit of a peer.
pub(crate) const NAME_BYTES: usize = 128;

/// The shortest TTL of a lease that renews itself: a renewal must fit several times.
pub const LOCK_TTL_LEAST: Duration = Duration::from_secs(1);

/// The most time that a holder gets to stop before its lease can expire.
pub(crate) const LOCK_GRACE: Duration = Duration::from_secs(5);

/// Bytes of changes that a watch holds back until their transaction, or the difference to a
/// snapshot, is complete: more than the largest transaction reports.
pub(crate) const WATCH_BATCH: usize = 64 << 20;

/// The time between two checks that a mirror is current: as often as a watch reports its position.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_CHECK: Duration = Duration::from_secs(10);

/// The first and the longest pause after a mirror's failure.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_PAUSES: [Duration; 2] = [Duration::from_millis(250), MIRROR_CHECK];

/// Bytes of waiting events after which a mirror's commit takes no more: one page.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_COMMIT: usize = 1 << 20;

/// How long a mirror waits for the outbox's receipts before it asks the group about them.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_INQUIRY: Duration = Duration::from_secs(1);

/// How long a mirror waits for the outbox's receipts before it reports a problem: one default call.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_RECEIPTS: Duration = CALL_TIME;

/// Bytes that a disk must take before a failed mirror is opened again: room for its repair.
#[cfg(feature = "offline")]
pub(crate) const MIRROR_ROOM: usize = 256 << 10;

/// Bytes of a request whose upload takes a noticeable time on a thin link: 2 s at the least rate.
pub(crate) const LARGE_BODY: usize = 8_000;

/// The silence after which an outbox or a mirror gives a transfer up, and up to which retries
/// double a shorter limit. The transfer itself fills the queues of a thin link, where a round trip
/// then takes several seconds and a lost packet several round trips.
pub(crate) const TRANSFER_SILENCE: Duration = Duration::from_secs(30);

/// The time after which an upload's peer is first probed. On a fast link, the upload has ended.
pub(crate) const FIRST_UPLOAD_PROBE: Duration = Duration::from_millis(100);

/// The pause between two probes of a peer during an upload. A probe takes about 500 bytes.
pub(crate) const UPLOAD_PROBE_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause before a transfer is repeated: about the time of an election on a slow link.
pub(crate) const TRANSFER_PAUSE_MOST: Duration = Duration::from_secs(5);

/// Bytes per second at which an outbox repeats a batch that the group keeps refusing. The largest
/// batch then waits for about a minute.
#[cfg(feature = "offline")]
pub(crate) const REFUSED_RATE: u32 = 16_000;

/// The silence after which TCP probes a connection. A peer that has lost power after a large upload
/// answers other requests again, so only its reset shows that the upload's response will not come.
pub(crate) const TCP_KEEPALIVE: Duration = Duration::from_secs(10);

/// How long a client waits for its first connection to an address.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(2);

/// How much longer than the operation's timeout a client waits for the response. The help of
/// `--timeout-ms` states this value.
pub const ANSWER_TIME: Duration = Duration::from_secs(3);

/// Bytes of a response that a client accepts: the largest value in base64, plus a margin.
pub(crate) const ANSWER: usize = 4 << 20;

/// Bytes of one event of a watch: the largest key and value in base64, plus a margin.
pub(crate) const EVENT: usize = 4 << 20;

/// The silence after which a watch leaves its peer. A live peer is silent for at most 11 s.
pub(crate) const WATCH_SILENCE: Duration = WATCH_ALIVE.saturating_add(Duration::from_secs(5));

/// How long a watch that lost its peer looks for another.
pub(crate) const WATCH_RETRY: Duration = Duration::from_secs(30);

/// How often a client that dials by key asks for the members while it is in use.
#[cfg(feature = "iroh")]
pub(crate) const MEMBERS_POLL: Duration = Duration::from_secs(10);

/// Addresses of one client. The client asks all of them at once.
pub const ENDPOINTS: usize = 64;

/// How often a listing starts again because it has lost its snapshot. A failover costs one restart,
/// and behind a load balancer that changes the peer for each page, no number would do.
pub(crate) const LISTING_RESTARTS: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit() {
        let seconds = [1, 2, 3, 9, 10, u32::MAX].map(|deliveries| job_delay(deliveries).as_secs());
        assert_eq!(seconds, [1, 2, 4, 256, 300, 300]);
    }
}
