//! Opening a group: with which key, which machine, and how it comes to be.

use std::{fmt, sync::Arc, time::Duration};

use quorate_core::{
    Bootstrap, CheckpointPolicy, GroupId, GroupKey, GroupProfile, OpenGroup, Versions,
};
use quorate_state::{Collections, Machine, StateMachine, Typed};

use super::group::{Group, request};
use crate::{
    limits::CHECKPOINT_BYTES,
    mailbox::{request::Request, shared::Shared},
};

/// How a group is to be opened; made by [`crate::Network::group`].
#[must_use = "a builder does nothing until `open` is called"]
pub struct GroupBuilder<M = Collections> {
    shared: Arc<Shared>,
    key: GroupKey,
    form: Option<Bootstrap>,
    profile: GroupProfile,
    machine: Arc<M>,
    /// The same, as the driver runs it.
    runs: Arc<dyn Machine>,
    /// Whether it is one of this crate's.
    own: bool,
    /// Whether a checkpoint of another kind may be stepped over.
    accept_older: bool,
}

/// A group could not be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// This peer has as many groups open as it may.
    #[error("too many open groups (limit: {most} per peer): open the others on another peer")]
    TooManyGroups {
        /// As many as there may be.
        most: usize,
    },
    /// A group must be expected to have at least one peer.
    #[error("cannot bootstrap a group with 0 peers: expect at least 1")]
    NobodyExpected,
    /// More founders are expected than a group may have voters.
    #[error(
        "a group can be bootstrapped by at most {most} peers: expect fewer and let the rest join"
    )]
    TooManyExpected {
        /// As many as there may be.
        most: usize,
    },
    /// The group's profile is one that no group could live with.
    #[error("invalid group profile: {flaw}")]
    Profile {
        /// What is wrong with it.
        flaw: &'static str,
    },
    /// A machine of the application has no name, or one of this crate's machines'.
    #[error(
        "invalid state machine name {name:?}: use a name that is not empty and does not begin \
         with {RESERVED:?}"
    )]
    MachineName {
        /// Its name.
        name: String,
    },
    /// The machine runs no version, or one before the first, which is 1.
    #[error(
        "invalid state machine versions {first}..={last}: use a non-empty range that starts at 1 \
         or higher"
    )]
    MachineVersions {
        /// The first version that it says it runs.
        first: u32,
        /// The last one.
        last: u32,
    },
}

/// When a state is kept, unless it is said otherwise.
const CHECKPOINTS: CheckpointPolicy = CheckpointPolicy {
    entries: None,
    bytes: Some(CHECKPOINT_BYTES),
    interval: None,
    only_restored: false,
};

/// How names of this crate's own machines begin.
const RESERVED: &str = "quorate.";

impl GroupBuilder {
    pub(crate) fn new(shared: Arc<Shared>, key: GroupKey) -> Self {
        Self {
            shared,
            key,
            form: None,
            profile: GroupProfile {
                checkpoints: Some(CHECKPOINTS),
                ..GroupProfile::lan()
            },
            machine: Arc::new(Collections),
            runs: Arc::new(Collections),
            own: true,
            accept_older: false,
        }
    }
}

impl<M> GroupBuilder<M> {
    /// Runs the application's own machine in the group, in the place of collections.
    ///
    /// The machine's name is part of the group's identity: peers that open one key with machines
    /// of different names are in different groups.
    pub fn machine<N: StateMachine>(self, machine: N) -> GroupBuilder<N> {
        let machine = Arc::new(machine);
        GroupBuilder {
            shared: self.shared,
            key: self.key,
            form: self.form,
            profile: self.profile,
            runs: Arc::new(Typed(Arc::clone(&machine))),
            machine,
            own: false,
            accept_older: self.accept_older,
        }
    }

    /// Says how the group comes to be where there is none yet.
    ///
    /// Unless it is said: a peer that was given a ticket joins. Of the peers that find each other
    /// in a rendezvous directory one founds the group alone if it sees none for half a second, and
    /// the others join; it is picked by a lock, so there is never a second one. While another data
    /// directory of this machine has a history of the group, none founds it, and all wait for the
    /// peer of that ([`crate::StallReason::HistoryElsewhere`]). Without a rendezvous directory
    /// it is the lowest peer in sight, which is a guess: a network that is split at that moment may
    /// found two groups.
    pub fn bootstrap(mut self, form: Bootstrap) -> Self {
        self.form = Some(form);
        self
    }

    /// Sets the operational parameters; [`GroupProfile::lan`] unless said otherwise.
    ///
    /// When the state is kept stays as it was, unless the profile says it too.
    pub fn profile(mut self, profile: GroupProfile) -> Self {
        self.profile = GroupProfile {
            checkpoints: profile.checkpoints.or(self.profile.checkpoints),
            ..profile
        };
        self
    }

    /// Sets when this peer keeps its state as a checkpoint, if it has a data directory: whenever
    /// 32 MiB of entries were applied, unless it is said otherwise; never if `None`, but where the
    /// state was restored from others.
    ///
    /// A start goes on from the latest one, and the log before the older of two is dropped. Without
    /// any the log stays whole, on the disk and in memory, and a start applies all of it.
    ///
    /// A policy with any automatic trigger also gets checkpoints when the volume is small or almost
    /// full, and after deletes have shrunk the state.
    pub fn checkpoints(mut self, policy: impl Into<Option<CheckpointPolicy>>) -> Self {
        self.profile.checkpoints = policy.into();
        self
    }

    /// Goes on although the latest checkpoint here holds a state of another kind, as another
    /// release wrote it: from an older one of the right kind, else from the log or the others.
    ///
    /// Unless this is called, such a peer keeps its log, votes, and has no state:
    /// [`crate::Group::checkpoints`] says why.
    pub fn accept_older_checkpoint(mut self) -> Self {
        self.accept_older = true;
        self
    }

    /// Sets how many applied entries, and how many bytes of them, the log keeps for peers that
    /// lag a little.
    pub fn log_retention(mut self, entries: u64, bytes: u64) -> Self {
        self.profile.reserve_entries = entries;
        self.profile.reserve_bytes = bytes;
        self
    }

    /// Sets how long a snapshot is kept after its last valid fetch.
    pub fn snapshot_ttl(mut self, ttl: Duration) -> Self {
        self.profile.snapshot_ttl = ttl;
        self
    }

    /// Returns the id of the group: it follows from the key and the machine's name.
    pub fn id(&self) -> GroupId {
        self.key.group_id(self.runs.name())
    }

    /// Opens the group and returns its handle, without waiting for peers: see [`Group::when`].
    ///
    /// A group that is open already is returned as it was opened first. Cancel-safe: a group may
    /// be open although nobody waited for it.
    ///
    /// # Errors
    /// See [`OpenError`]; nothing was opened.
    pub async fn open(self) -> Result<Group<M>, OpenError> {
        self.check()?;
        let opaque = self.runs.opaque();
        let open = OpenGroup {
            machine: self.runs.name().to_owned(),
            versions: self.versions()?,
            form: self.effective_form(),
            key: self.key,
            profile: GroupProfile {
                one_source: opaque.is_some_and(|opaque| !opaque.is_canonical()),
                ..self.profile
            },
        };
        let group = open.key.group_id(&open.machine);
        let open = Box::new(open);
        let (runs, accept_older) = (self.runs, self.accept_older);
        let group_shared = request(&self.shared, |reply| Request::Open {
            group,
            open,
            machine: runs,
            accept_older,
            reply,
        });
        let most = quorate_core::limits::GROUPS;
        let group_shared = group_shared.await.ok_or(OpenError::Closed)?;
        let group_shared = group_shared.ok_or(OpenError::TooManyGroups { most })?;
        Ok(Group::new(self.shared, group_shared, self.machine))
    }

    /// Returns the versions that the machine runs.
    fn versions(&self) -> Result<Versions, OpenError> {
        let runs = self.runs.versions();
        let (first, last) = (*runs.start(), *runs.end());
        Versions::new(runs).ok_or(OpenError::MachineVersions { first, last })
    }

    /// Refuses what cannot be.
    fn check(&self) -> Result<(), OpenError> {
        let most = quorate_core::limits::VOTERS;
        match self.form {
            Some(Bootstrap::Expect(0)) => return Err(OpenError::NobodyExpected),
            Some(Bootstrap::Expect(n)) if n > most => {
                return Err(OpenError::TooManyExpected { most });
            }
            _ => {}
        }
        if let Some(flaw) = self.profile.flaw() {
            return Err(OpenError::Profile { flaw });
        }
        let name = self.runs.name();
        if !self.own && (name.is_empty() || name.starts_with(RESERVED)) {
            let name = name.to_owned();
            return Err(OpenError::MachineName { name });
        }
        Ok(())
    }

    fn effective_form(&self) -> Bootstrap {
        // A lock that nobody takes would never pick anybody.
        let auto = Bootstrap::Auto {
            locked: self.shared.meets,
        };
        match self.form {
            Some(Bootstrap::Auto { .. }) => auto,
            Some(form) => form,
            None if self.shared.invited => Bootstrap::Join,
            None => auto,
        }
    }
}

impl<M> Clone for GroupBuilder<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            key: self.key.clone(),
            form: self.form,
            profile: self.profile.clone(),
            machine: Arc::clone(&self.machine),
            runs: Arc::clone(&self.runs),
            own: self.own,
            accept_older: self.accept_older,
        }
    }
}

impl<M> fmt::Debug for GroupBuilder<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupBuilder")
            .field("key", &self.key)
            .field("machine", &self.runs.name())
            .field("form", &self.form)
            .finish_non_exhaustive()
    }
}
