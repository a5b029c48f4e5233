//! The limit on the peers of one network that start on this machine at once.
//!
//! A joiner needs a few handshakes with the leader and the voters. If a hundred processes start
//! together, the scheduler gives the leader a hundredth of the machine. All of its handshakes then
//! time out and begin again. A peer therefore locks one of a few files in the rendezvous directory
//! before it starts, and unlocks it once it has joined. A slower machine admits peers more slowly.
//!
//! Nothing depends on a slot: a peer that cannot get one starts without it.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
    time::Duration,
};

use quorate::{Group, LinkState, rendezvous, unstable::rendezvous_directory};
use quorate_env::unstable::{FileLock, is_simulated};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use crate::base::output::log::{Level, event};

/// Enough to keep two cores busy, although each joiner also waits for a heartbeat.
const SLOTS: usize = 5;

/// The number of running peers up to which a slot is freed at once.
const FEW_PEERS: usize = 16;

/// The longest time for which a peer keeps its slot.
const LONGEST_HOLD: Duration = Duration::from_secs(10);

/// The same after its first link. The group may need a waiting peer for its quorum.
const HOLD_WHEN_LINKED: Duration = Duration::from_secs(3);

/// The longest wait for a slot. Stopped processes may hold all of them.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// The wait after which the log explains it.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// The first and the longest pause between two attempts.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A slot, which is freed when it is dropped, and after [`LONGEST_HOLD`].
pub(super) struct StartSlot {
    network: String,
    _release: oneshot::Sender<()>,
}

impl StartSlot {
    /// Waits for a free slot. Cancel-safe.
    pub(super) async fn take(network: &str) -> Option<Self> {
        if is_simulated() {
            return None;
        }
        let file = wait_for_lock(&rendezvous_directory(network)?).await?;
        let (_release, released) = oneshot::channel();
        tokio::spawn(async move {
            drop(timeout(LONGEST_HOLD, released).await);
            drop(file);
        });
        Some(Self {
            network: network.to_owned(),
            _release,
        })
    }

    /// Returns true if so many peers run that further ones should wait for this one.
    pub(super) fn is_needed(&self) -> bool {
        rendezvous::live(&self.network, None).is_ok_and(|peers| peers.len() > FEW_PEERS)
    }

    pub(super) fn keep_while_joining(self, group: &Group<()>) {
        let when = group.when();
        tokio::spawn(async move {
            let linked =
                when.holds(|status| status.peers.iter().any(|peer| peer.link == LinkState::Up));
            drop(timeout(LONGEST_HOLD, linked).await);
            drop(timeout(HOLD_WHEN_LINKED, when.caught_up()).await);
            drop(self);
        });
    }
}

async fn wait_for_lock(directory: &Path) -> Option<FileLock> {
    let began = Instant::now();
    let mut is_explained = false;
    while began.elapsed() < LONGEST_WAIT {
        if let Some(file) = try_lock(directory).ok()? {
            return Some(file);
        }
        if !is_explained && began.elapsed() >= NOTICE_AFTER {
            is_explained = true;
            event(
                Level::Info,
                "waiting for other peers on this machine to finish their start",
            );
        }
        sleep(began.elapsed().clamp(FIRST_PAUSE, LONGEST_PAUSE)).await;
    }
    None
}

fn try_lock(directory: &Path) -> io::Result<Option<FileLock>> {
    for slot in 0..SLOTS {
        let path = directory.join(format!(".start-{slot}"));
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => return Ok(Some(file.into())),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_waits_for_a_free_slot_but_not_for_ever() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let held = Vec::from_iter(std::iter::from_fn(|| try_lock(path).unwrap()));
        assert_eq!(held.len(), SLOTS);
        assert!(wait_for_lock(path).await.is_none());

        let release = async {
            sleep(LONGEST_HOLD).await;
            held[2].unlock().unwrap();
        };
        assert!(tokio::join!(wait_for_lock(path), release).0.is_some());
    }
}
