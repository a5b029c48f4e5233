//! The bootstrap lock, which selects the one peer on this machine that may bootstrap a group.
//!
//! Among the peers that open a group without a bootstrap mode, only the holder of a file lock in
//! the rendezvous directory may bootstrap it. The lock is released when its process exits. Peers
//! poll for it on a blocking thread, because a blocking wait would occupy the thread and keep the
//! runtime from shutting down. A peer stops polling once it has a history.
//!
//! The absence of a running member is not enough. A stopped peer may return with its log, and two
//! histories with commands can never be merged. The holder therefore reads the bootstrap guards
//! (see [`super::bootstrap_guard`]). If another data directory still holds the group, the holder
//! releases the lock, reports that directory and polls again. The directory may be removed, or its
//! peer may start, and that peer needs the lock if its history was discarded.
//!
//! If the rendezvous directory is deleted, a second peer can take a new lock beside the old holder.
//! A holder waits half a second before it bootstraps. Running peers restore their records 100 ms
//! after the directory can be created again, or half a second after a very recent deletion. If none
//! of them is found in time, a second history is bootstrapped. When the two meet, an empty one is
//! discarded.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_core::GroupId;
use quorate_net::rendezvous::{BootstrapGuard, BootstrapLock, Rendezvous};
use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use crate::{
    data_dir,
    limits::LAN_SEARCH,
    mailbox::{group_shared::GroupShared, request::Request, shared::Shared},
    model::{peers::PeerStatus, status::GroupStatus},
    platform,
};

/// The polling interval for the lock, which equals that of peer discovery.
const LOOK: Duration = Duration::from_millis(100);

/// The interval for each known peer. Those may poll too, and a hundred would keep a core busy.
const LOOK_PER_PEER: Duration = Duration::from_millis(20);
const LONGEST_LOOK: Duration = Duration::from_secs(2);

/// Starts a task that polls for the bootstrap lock, and notifies the driver once it holds the lock.
pub(in crate::driver) fn seek(
    rendezvous: &Rendezvous,
    shared: &Arc<Shared>,
    group_shared: &GroupShared,
    has_lan: bool,
) {
    let (group, status) = (group_shared.group, group_shared.status.clone());
    let (rendezvous, shared) = (rendezvous.clone(), Arc::clone(shared));
    tokio::spawn(async move {
        if has_lan {
            // The lock covers only this machine, and mDNS may still find the group on another.
            tokio::time::sleep(LAN_SEARCH).await;
        }
        // The send fails only if the driver has stopped, and the report is then not needed.
        let tell = |of| drop(shared.mailbox.enter(Request::BootstrapGuard { group, of }));
        let home = shared.data_dir().map(Path::to_owned);
        if let Some(lock) = wait(rendezvous, group, home, status, tell).await {
            // If the driver has stopped, dropping the request releases the lock.
            drop(shared.mailbox.enter(Request::BootstrapLock { group, lock }));
        }
    });
}

/// Waits until this peer holds the lock and no other data directory has a history of the group.
/// Reports each change of that directory to `tell`. Returns `None` once the lock is not needed.
async fn wait(
    rendezvous: Rendezvous,
    group: GroupId,
    home: Option<PathBuf>,
    mut status: watch::Receiver<GroupStatus>,
    tell: impl Fn(Option<BootstrapGuard>),
) -> Option<BootstrapLock> {
    let me = status.borrow().peer;
    let mut told = None;
    loop {
        let looking = rendezvous.clone();
        match spawn_blocking(move || looking.try_founder_lock(group)).await {
            Ok(Ok(Some(lock))) => {
                if !knows_all(&rendezvous, &mut status).await {
                    return None;
                }
                let (reading, home) = (rendezvous.clone(), home.clone());
                let own = home.map(|directory| BootstrapGuard {
                    peer: me,
                    directory,
                });
                let found = spawn_blocking(move || elsewhere(&reading, group, own.as_ref())).await;
                let found = found.ok()?;
                if found != told {
                    tell(found.clone());
                    told = found;
                }
                if told.is_none() {
                    return Some(lock);
                }
            }
            Ok(Ok(None)) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot take the bootstrap lock");
            }
            // The runtime is shutting down.
            Err(_) => return None,
        }
        let peers = status.borrow().peers.len() as u32;
        let pause = LOOK.max(LOOK_PER_PEER * peers).min(LONGEST_LOOK);
        // An error from `wait_for` means that the driver has stopped.
        if timeout(pause, status.wait_for(over)).await.is_ok() {
            return None;
        }
    }
}

/// Returns another data directory that has a history of the group. Removes the guards that it finds
/// for directories that are gone or now belong to another peer.
fn elsewhere(
    rendezvous: &Rendezvous,
    group: GroupId,
    own: Option<&BootstrapGuard>,
) -> Option<BootstrapGuard> {
    let found = rendezvous.reminders(group).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the bootstrap guards");
        Vec::new()
    });
    // Skip only this peer's own directory. The same key may also have had another directory.
    // Release 0.1.5 and earlier ones leave the links and the `..` in a guard's path.
    let is_own = |guard: &BootstrapGuard| {
        let resolved = || platform::resolve(&guard.directory).ok();
        own.is_some_and(|own| {
            guard == own || (guard.peer == own.peer && resolved().as_ref() == Some(&own.directory))
        })
    };
    let others = found.into_iter().filter(|guard| !is_own(guard));
    let mut others = others.filter(|it| {
        let is_there = data_dir::is_home_of(&it.directory, it.peer);
        if !is_there {
            rendezvous.sweep_reminder(group, it);
        }
        is_there
    });
    others.next()
}

/// Returns true if the bootstrap lock is no longer needed.
fn over(status: &GroupStatus) -> bool {
    status.closed || status.left || status.genesis.is_some()
}

/// Waits until this peer has discovered every peer in the rendezvous directory. Returns true if it
/// may still bootstrap the group.
///
/// The lock is free as soon as its last holder exits, so this peer may get it before its first scan
/// of the directory. It would then see no peers, and bootstrap a second group.
async fn knows_all(rendezvous: &Rendezvous, status: &mut watch::Receiver<GroupStatus>) -> bool {
    loop {
        let looking = rendezvous.clone();
        let there = match spawn_blocking(move || looking.scan()).await {
            Ok(Ok(there)) => there,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot list the peers on this machine");
                Vec::new()
            }
            Err(_) => return false,
        };
        let known = |status: &GroupStatus| {
            there
                .iter()
                .filter(|found| !found.card.is_mesh_only())
                .all(|found| {
                    let known = |other: &PeerStatus| other.peer == found.peer;
                    found.peer == status.peer || status.peers.iter().any(known)
                })
        };
        if known(&status.borrow()) {
            return true;
        }
        // Scan again after a pause, because a listed peer may exit before it is discovered.
        if timeout(LOOK, status.wait_for(over)).await.is_ok() {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, time::Duration};

    use quorate_core::{Bootstrap, GenesisId, NetworkId, PeerId};
    use quorate_net::{iroh::SecretKey, rendezvous::PeerRecord};

    use super::*;
    use crate::data_dir::DataDir;

    const GROUP: GroupId = GroupId([7; 16]);

    fn status() -> watch::Sender<GroupStatus> {
        let form = Bootstrap::Auto { locked: true };
        watch::Sender::new(GroupStatus::new(PeerId([1; 32]), GROUP, form))
    }

    fn place() -> (tempfile::TempDir, Rendezvous) {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let place = tempfile::Builder::new().permissions(private).tempdir();
        let place = place.unwrap();
        let rendezvous = Rendezvous::open(Some(place.path()), NetworkId::from_name("shop"));
        (place, rendezvous.unwrap())
    }

    #[tokio::test]
    async fn the_lock_goes_on_when_its_holder_goes() {
        let (_place, rendezvous) = place();
        let status = status();
        let wait = || wait(rendezvous.clone(), GROUP, None, status.subscribe(), |_| {});
        let held = wait().await.expect("nobody has it");
        let mut next = Box::pin(wait());
        // Several looks.
        assert!(timeout(3 * LOOK, &mut next).await.is_err());
        drop(held);
        let passed = timeout(Duration::from_secs(60), next).await.unwrap();
        assert!(passed.is_some());
        let other = rendezvous.try_founder_lock(GROUP).unwrap();
        assert!(other.is_none(), "one holder at a time");
    }

    #[tokio::test]
    async fn the_wait_ends_once_the_group_has_a_history_or_is_closed() {
        let (_place, rendezvous) = place();
        let _held = rendezvous.try_founder_lock(GROUP).unwrap();
        let ends: [fn(&mut GroupStatus); 2] = [
            |status| status.genesis = Some(GenesisId([1; 16])),
            |status| status.closed = true,
        ];
        for end in ends {
            let status = status();
            let waiting = wait(rendezvous.clone(), GROUP, None, status.subscribe(), |_| {});
            status.send_modify(end);
            let waited = timeout(Duration::from_secs(60), waiting).await.unwrap();
            assert!(waited.is_none());
        }
    }

    /// Leaves a guard of a history in a new data directory, whose peer is gone.
    async fn reminded(rendezvous: &Rendezvous, directory: &Path) -> PeerId {
        let made = DataDir::open(directory, "shop", || [5; 32]).await.unwrap();
        fs::write(directory.join("log").join("log-0000000001"), "").unwrap();
        let key = SecretKey::from_bytes(&made.secret());
        let peer = PeerId(*key.public().as_bytes());
        let record = rendezvous.register(peer, &PeerRecord::default()).unwrap();
        record.remind(GROUP, directory).unwrap();
        peer
    }

    #[tokio::test]
    async fn a_data_directory_with_a_history_blocks_a_bootstrap_until_it_is_removed() {
        let (place, rendezvous) = place();
        let directory = place.path().join("data");
        let peer = reminded(&rendezvous, &directory).await;
        let (status, (tell, mut told)) = (status(), watch::channel(None));
        let tell = |of| drop(tell.send_replace(of));
        let waiting = wait(rendezvous.clone(), GROUP, None, status.subscribe(), tell);
        let removed = async {
            let found = told.wait_for(Option::is_some).await.unwrap().clone();
            let expected = BootstrapGuard {
                peer,
                directory: directory.clone(),
            };
            assert_eq!(found, Some(expected));
            fs::remove_dir_all(&directory).unwrap();
        };
        let both = timeout(Duration::from_secs(60), async {
            tokio::join!(waiting, removed)
        });
        let (lock, ()) = both.await.unwrap();
        assert!(lock.is_some());
        assert_eq!(*told.borrow(), None);
        assert_eq!(rendezvous.reminders(GROUP).unwrap(), [], "swept out");
    }

    #[tokio::test]
    async fn a_directory_is_in_the_way_of_others_and_only_while_it_is_its_peers() {
        let (place, rendezvous) = place();
        let directory = place.path().join("data");
        let peer = reminded(&rendezvous, &directory).await;
        let own = |directory: &Path| BootstrapGuard {
            peer,
            directory: directory.to_owned(),
        };
        let found = |own: &BootstrapGuard| elsewhere(&rendezvous, GROUP, Some(own));
        assert_eq!(found(&own(&directory)), None);
        // One key, with two directories.
        assert!(found(&own(place.path())).is_some());
        assert!(elsewhere(&rendezvous, GROUP, None).is_some());
        assert_eq!(elsewhere(&rendezvous, GroupId([8; 16]), None), None);
        // Another peer's by now.
        let moved = place.path().join("moved");
        fs::rename(&directory, &moved).unwrap();
        drop(DataDir::open(&directory, "shop", || [6; 32]).await.unwrap());
        fs::write(directory.join("log").join("log-0000000001"), "").unwrap();
        assert_eq!(elsewhere(&rendezvous, GROUP, None), None);
    }
}
