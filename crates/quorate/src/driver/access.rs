//! Passes each group's policy from its state to the core, and the core's admissions to the
//! handles, the mesh and the data directory.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use quorate_core::{GroupId, PeerInput, access::Admission};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use super::Driver;
use crate::{
    data_dir::access::{self, Admissions},
    limits::ACCESS_RETRY,
    mailbox::{access::AccessRequest, shared::Shared},
};

/// The latest admissions, and the task that stores them.
#[derive(Debug)]
pub(super) struct AdmissionStore {
    latest: watch::Sender<Admissions>,
    saver: Option<JoinHandle<()>>,
}

impl AdmissionStore {
    pub(super) fn start(shared: &Arc<Shared>) -> Self {
        let (latest, changes) = watch::channel(Admissions::new());
        let directory = shared.data_dir().map(PathBuf::from);
        let saver = tokio::spawn(save_changes(Arc::clone(shared), directory, changes));
        Self {
            latest,
            saver: Some(saver),
        }
    }

    /// Waits for the last write.
    pub(super) async fn close(&mut self) {
        self.latest = watch::Sender::default();
        if let Some(saver) = self.saver.take() {
            saver.await.unwrap_or_default();
        }
    }
}

impl Drop for AdmissionStore {
    fn drop(&mut self) {
        self.saver.iter().for_each(JoinHandle::abort);
    }
}

async fn save_changes(
    shared: Arc<Shared>,
    directory: Option<PathBuf>,
    mut changes: watch::Receiver<Admissions>,
) {
    while changes.changed().await.is_ok() {
        let admissions = changes.borrow_and_update().clone();
        let saved = admissions.iter().map(|(group, it)| (*group, it.progress()));
        let saved = saved.collect();
        if let Some(directory) = directory.clone() {
            let saving = tokio::task::spawn_blocking(move || access::save(&directory, &admissions));
            if let Err(error) = saving.await.unwrap_or_else(|it| Err(it.into())) {
                tracing::warn!(target: "quorate::disk", %error, "cannot save the admitted peers");
                if let Ok(Err(_)) = timeout(ACCESS_RETRY, changes.changed()).await {
                    return;
                }
                changes.mark_changed();
                continue;
            }
        }
        shared.send_access(AccessRequest::Saved(saved));
    }
}

impl Driver {
    /// Takes the stored admissions, before any link is accepted.
    pub(crate) fn with_admissions(mut self, stored: Admissions) -> Self {
        for (group, admission) in stored {
            self.merge_admission(group, admission, true);
        }
        self.publish_admissions();
        self
    }

    /// Notes the start of a turn, and whether the process was paused before it.
    pub(super) fn note_turn(&mut self) {
        let (now, uptime) = (self.now.time, self.shared.uptime());
        if self.shared.was_paused_at(uptime) {
            self.hosts.activate_all();
            self.hosts.retain_active(|_, host| {
                host.note_pause(now);
                true
            });
        }
        self.shared.last_turn.store(uptime.0, Ordering::Release);
    }

    pub(super) fn merge_admission(&mut self, group: GroupId, it: Admission, is_current: bool) {
        let admission = Box::new(it);
        let input = PeerInput::Admission {
            group,
            admission,
            is_current,
        };
        self.step(self.now, input);
    }

    pub(super) fn take_access_request(&mut self, request: AccessRequest) {
        match request {
            AccessRequest::Merge(group, admission) => self.merge_admission(group, admission, true),
            AccessRequest::Saved(all) => {
                for (group, saved) in all {
                    self.step(self.now, PeerInput::AdmissionSaved { group, saved });
                }
            }
            AccessRequest::Support(needed, peers, reply) => {
                let supports = |it| Some(self.peer.member_capabilities(it)?.contains(needed));
                drop(reply.send(peers.into_iter().map(supports).collect()));
            }
            request => self.take_redemption_request(request),
        }
        // The mesh and a group that is opened next must find the admission in place.
        self.publish_admissions();
    }

    /// Enforces and publishes the records that have changed. Runs before the core learns of the
    /// apply, so a caller whose read or write has completed sees the records. Returns true if the
    /// core has had an input, and so must settle.
    pub(super) fn take_access_changes(&mut self) -> bool {
        let mut has_stepped = false;
        let changed = self.hosts.active().filter(|it| it.1.has_access_change());
        for group in Vec::from_iter(changed.map(|it| it.0)) {
            let Some(host) = self.hosts.get_mut(&group) else {
                continue;
            };
            let (policy, is_current) = host.take_access_change();
            if policy.revision > 0 || self.peer.admission(group).is_some() {
                let genesis = self.peer.view(group).and_then(|it| it.genesis);
                let admission = Admission::new(genesis, policy, Vec::new());
                self.merge_admission(group, admission, is_current);
                has_stepped = true;
            }
            self.output.changed_admissions.push(group);
        }
        self.publish_admissions();
        has_stepped
    }

    fn publish_admissions(&mut self) {
        while let Some(group) = self.output.changed_admissions.pop() {
            let known = self.peer.admission(group);
            if let Some(host) = self.hosts.get(&group) {
                host.publish_access(known);
            }
            let Some((admission, _)) = known.filter(|it| *it.0 != Admission::default()) else {
                continue;
            };
            let latest = &self.admissions.latest;
            if latest.borrow().get(&group) != Some(admission) {
                latest.send_modify(|all| drop(all.insert(group, admission.clone())));
                #[cfg(feature = "mesh")]
                quorate_net::mesh::set_admissions(
                    &self.transport,
                    latest.borrow().values().cloned().collect(),
                );
            }
        }
    }
}
