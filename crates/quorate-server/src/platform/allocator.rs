//! The allocator's settings for a peer.
//!
//! mimalloc keeps freed pages for a second, and prefers huge pages. A loaded peer then needs about
//! half as much memory again. Without both, a start takes about half as long again, so a peer
//! with plenty of memory keeps them.

use std::env;

// Frames and commands are allocated by one task and freed by another. The system's allocator spends
// almost half of a busy peer's time on that pattern.
#[cfg(feature = "allocator")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The most memory with which a peer prefers a smaller size to a faster start.
const LITTLE_MEMORY: u64 = 2 << 30;

const HUGE_PAGES: &str = "MIMALLOC_ALLOW_THP";

/// Chooses the settings for a peer with this much memory, except those that the user has set.
pub(crate) fn configure(memory: Option<u64>) {
    // Other systems swap instead of ending a process at a limit.
    if !cfg!(target_os = "linux") || memory.is_none_or(|bytes| bytes > LITTLE_MEMORY) {
        return;
    }
    #[cfg(feature = "allocator")]
    for (variable, option) in [
        (HUGE_PAGES, mimalloc::sys::mi_option_allow_thp),
        ("MIMALLOC_PURGE_DELAY", mimalloc::sys::mi_option_purge_delay),
    ] {
        if env::var_os(variable).is_none() {
            mimalloc::option_set(option, 0);
        }
    }
    // The allocator has asked for huge pages in its first arena already.
    disable_huge_pages();
}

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
