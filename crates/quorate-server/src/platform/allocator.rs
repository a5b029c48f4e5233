//! The allocator's settings for a peer.
//!
//! mimalloc keeps freed pages for a second, and prefers huge pages. A loaded peer then needs about
//! half as much memory again. Without both, a start takes about half as long again, so a peer
//! with plenty of memory keeps them.

use std::{env, sync::Arc, time::Duration};

use quorate::unstable::Memory;
use tokio::time::sleep;

// Frames and commands are allocated by one task and freed by another. The system's allocator spends
// almost half of a busy peer's time on that pattern.
#[cfg(feature = "allocator")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The most memory with which a peer prefers a smaller size to a faster start.
const LITTLE_MEMORY: u64 = 2 << 30;

/// The delay with which a small peer reuses its buffers' pages instead of faulting them in again.
const SHORT_DELAY_MS: u8 = 10;

/// The least free memory with which a small peer affords that delay.
const HEADROOM: u64 = 160 << 20;

/// How long a peer that lacked this room stays without the delay.
const WITHOUT_DELAY: Duration = Duration::from_secs(1);

const HUGE_PAGES: &str = "MIMALLOC_ALLOW_THP";
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Chooses the settings for a peer with this much memory, except those that the user has set.
pub(crate) fn configure(memory: Option<u64>) {
    if !memory.is_some_and(is_little) {
        return;
    }
    #[cfg(feature = "allocator")]
    if env::var_os(HUGE_PAGES).is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_allow_thp, 0);
    }
    if env::var_os(PURGE_DELAY).is_none() {
        set_purge_delay(0);
    }
    // The allocator has asked for huge pages in its first arena already.
    disable_huge_pages();
}

fn is_little(memory: u64) -> bool {
    // Other systems swap instead of ending a process at a limit.
    cfg!(target_os = "linux") && memory <= LITTLE_MEMORY
}

/// Lets a small peer keep freed pages for a moment, whenever it is far from its limit.
pub(crate) async fn adapt_purge_delay(memory: Arc<Memory>) {
    let is_adaptable = cfg!(feature = "allocator") && env::var_os(PURGE_DELAY).is_none();
    let limit = memory.limit().filter(|limit| is_little(*limit));
    let Some(limit) = limit.filter(|_| is_adaptable) else {
        return;
    };
    let has_room = || memory.used().is_some_and(|used| affords_delay(limit, used));
    loop {
        if has_room() {
            set_purge_delay(SHORT_DELAY_MS);
            while has_room() {
                sleep(memory.next_check()).await;
            }
            set_purge_delay(0);
        }
        sleep(WITHOUT_DELAY).await;
    }
}

/// The delay ends before the pressure begins, so that freed pages cause none.
fn affords_delay(limit: u64, used: u64) -> bool {
    limit.saturating_sub(used) > HEADROOM.max(limit / 3)
}

/// Sets the delay, and returns the pages that were kept under the earlier one.
#[cfg(feature = "allocator")]
fn set_purge_delay(millis: u8) {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, millis.into());
    mimalloc::collect(true);
}

#[cfg(not(feature = "allocator"))]
fn set_purge_delay(_millis: u8) {}

/// Stops using huge pages once the peer has caught up. They speed up a start and a join, which
/// allocate the whole state. Afterwards they mostly keep freed memory resident.
pub(crate) async fn end_huge_pages(when: quorate::When) {
    if when.caught_up().await.is_ok() {
        disable_huge_pages();
    }
}

fn disable_huge_pages() {
    if env::var_os(HUGE_PAGES).is_none() {
        // A kernel that refuses costs only memory.
        #[cfg(target_os = "linux")]
        rustix::thread::disable_transparent_huge_pages(true).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::affords_delay;

    #[test]
    fn freed_pages_are_kept_only_far_from_the_limit() {
        for (limit, most) in [(256, 95), (512, 341), (2048, 1365)] {
            assert!(affords_delay(limit << 20, most << 20));
            assert!(!affords_delay(limit << 20, (most + 1) << 20));
        }
        assert!(!affords_delay(128 << 20, 0));
    }
}
