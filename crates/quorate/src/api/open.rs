//! [`GroupBuilder`]: a group's key, state machine, bootstrap mode and tuning.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use quorate_core::{
    Bootstrap, CheckpointPolicy, GroupId, GroupKey, GroupProfile, MemberName, MemberNameError,
    MemberProfile, OpenGroup, Versions, membership::zone_name, unstable::with_program,
};
use quorate_state::{Collections, Machine, StateMachine, Typed};
use tokio::time::timeout;

use super::{
    application,
    group::{Group, request},
    upgrade::may_precede_0_1_2,
};
use crate::{
    base::stored_tree::tree_2_version,
    limits::{CHECKPOINT_BYTES, DIGEST_INTERVAL, MIN_DIGEST_INTERVAL, WAIT_NOTICES},
    mailbox::{
        members::MemberOp,
        request::{CheckpointChoices, Request},
        shared::Shared,
    },
    model::application::{Application, Field},
};

/// Configures and opens a group. Created by [`crate::Network::group`].
#[must_use = "a builder does nothing until `open` is called"]
pub struct GroupBuilder<M = Collections> {
    shared: Arc<Shared>,
    key: GroupKey,
    form: Option<Bootstrap>,
    profile: GroupProfile,
    member: MemberProfile,
    /// The application's choice, if it has made one.
    digest_interval: Option<Option<Duration>>,
    machine: Arc<M>,
    /// The same machine, in the untyped form that the driver runs.
    runs: Arc<dyn Machine>,
    /// Whether the machine is built into this crate.
    own: bool,
    /// Whether recovery may skip a checkpoint of another kind.
    accept_older: bool,
    /// Whether the application has left the checkpoint policy alone.
    is_default_policy: bool,
    /// Whether the application has set the target number of voters.
    has_chosen_voters: bool,
    leaves_on_close: bool,
    application: Application,
}

/// A group could not be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// This peer has reached its limit of open groups.
    #[error("too many open groups (limit: {most} per peer): open the others on another peer")]
    TooManyGroups {
        /// The limit.
        most: usize,
    },
    /// [`Bootstrap::Expect`] was given 0.
    #[error("cannot bootstrap a group with 0 peers: expect at least 1")]
    NobodyExpected,
    /// [`Bootstrap::Expect`] was given more peers than a group may have voters.
    #[error(
        "a group can be bootstrapped by at most {most} peers: expect fewer and let the rest join"
    )]
    TooManyExpected {
        /// The limit.
        most: usize,
    },
    /// The [`GroupProfile`] is invalid.
    #[error("invalid group profile: {flaw}")]
    Profile {
        /// The rule that the profile violates.
        flaw: &'static str,
    },
    /// The state machine's name is empty or begins with the reserved prefix `quorate.`.
    #[error(
        "invalid state machine name {name:?}: use a name that is not empty and does not begin \
         with {RESERVED:?}"
    )]
    MachineName {
        /// The name.
        name: String,
    },
    /// The state machine's range of versions is empty or includes 0.
    #[error(
        "invalid state machine versions {first}..={last}: use a non-empty range that starts at 1 \
         or higher"
    )]
    MachineVersions {
        /// The start of the range.
        first: u32,
        /// The end of the range.
        last: u32,
    },
    /// The name of the [zone](GroupBuilder::zone) is not valid as a [`MemberName`].
    #[error("invalid zone: {0}")]
    Zone(MemberNameError),
}

/// The default checkpoint policy.
const CHECKPOINTS: CheckpointPolicy = CheckpointPolicy {
    entries: None,
    bytes: Some(CHECKPOINT_BYTES),
    interval: None,
    only_restored: false,
};

/// The name prefix of the built-in machines.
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
            member: MemberProfile::default(),
            digest_interval: None,
            machine: Arc::new(Collections),
            runs: Arc::new(Collections),
            own: true,
            accept_older: false,
            is_default_policy: true,
            has_chosen_voters: false,
            leaves_on_close: false,
            application: Application::default(),
        }
    }

    /// Applies commands with `machine`, which stands in for another release's collections.
    #[cfg(test)]
    pub(crate) fn running(mut self, machine: Arc<dyn Machine>) -> Self {
        self.runs = machine;
        self
    }
}

impl<M> GroupBuilder<M> {
    /// Runs the application's own state machine in the group, instead of maps.
    ///
    /// The machine's name is part of the group's identity. Peers that use the same key with
    /// different machine names are in different groups.
    pub fn machine<N: StateMachine>(self, machine: N) -> GroupBuilder<N> {
        let machine = Arc::new(machine);
        GroupBuilder {
            shared: self.shared,
            key: self.key,
            form: self.form,
            profile: self.profile,
            member: self.member,
            digest_interval: self.digest_interval,
            runs: Arc::new(Typed(Arc::clone(&machine))),
            machine,
            own: false,
            accept_older: self.accept_older,
            is_default_policy: self.is_default_policy,
            has_chosen_voters: self.has_chosen_voters,
            leaves_on_close: self.leaves_on_close,
            application: self.application,
        }
    }

    /// Sets how the group is bootstrapped if it does not exist yet.
    ///
    /// The default depends on how the peer finds others:
    ///
    /// - A peer with a ticket or a host only joins.
    /// - Among peers that share a rendezvous directory, a file lock selects one. That peer
    ///   bootstraps the group alone if it finds no group for half a second, and the others join. If
    ///   another data directory on this machine already holds the group, all wait for its peer
    ///   ([`crate::StallReason::HistoryElsewhere`]).
    /// - Otherwise the discovered peer with the lowest id bootstraps the group. A network partition
    ///   at that moment can cause a split brain.
    pub fn bootstrap(mut self, form: Bootstrap) -> Self {
        self.form = Some(form);
        self
    }

    /// Sets the group's timeouts and other tuning parameters. The default is [`GroupProfile::lan`].
    ///
    /// The checkpoint policy changes only if `profile` has one.
    pub fn profile(mut self, profile: GroupProfile) -> Self {
        self.has_chosen_voters = profile.voters != GroupProfile::lan().voters;
        self.is_default_policy &= profile.checkpoints.is_none();
        self.profile = GroupProfile {
            checkpoints: profile.checkpoints.or(self.profile.checkpoints),
            ..profile
        };
        self
    }

    /// Sets the target number of voters, [`GroupProfile::voters`]. The leader's value applies, so
    /// use the same on all peers. A later [`Self::profile`] replaces it.
    ///
    /// The group then gets that many voters even if it comes to depend on peers in memory or on one
    /// zone, and absent voters keep their votes until learners replace them.
    pub fn voters(mut self, voters: usize) -> Self {
        self.has_chosen_voters = true;
        self.profile.voters = voters;
        self
    }

    /// Makes this peer a reader, [`GroupProfile::reader`], which is never promoted. A reader only
    /// joins an existing group. A later [`Self::profile`] or [`Self::bootstrap`] replaces this.
    pub fn reader(mut self) -> Self {
        self.profile.reader = true;
        self.bootstrap(Bootstrap::Join)
    }

    /// Makes this peer [leave](Group::leave) the group when its network is closed. The peer keeps
    /// its data, and joins again at its next start.
    ///
    /// Members can then stop one after the other, and the last goes on writing. Those writes are on
    /// one disk, and that member must return before any other can write. A peer keeps its vote if
    /// two voters would remain, or if the group would depend on peers in memory. Of three voters,
    /// the second to stop therefore removes both.
    pub fn leave_on_close(mut self) -> Self {
        self.leaves_on_close = true;
        self
    }

    /// Sets how long voters with a data directory must be away before this peer, as the leader,
    /// removes them without a successor. The default is an hour, and [`Duration::MAX`] is never.
    ///
    /// The smaller group survives a further failure, but stores each write on fewer disks. The wait
    /// is at least an election timeout, and starts again with each leader.
    pub fn shrink_after(mut self, wait: Duration) -> Self {
        self.member.shrink_after = Some(wait);
        self
    }

    /// Declares the version of the application, such as `env!("CARGO_PKG_VERSION")`.
    ///
    /// The members tell each other their versions. While a newer one runs, this peer refuses to
    /// write back a value whose fields it does not all know, with [`crate::WriteError::Outdated`].
    /// Versions are ordered by their numbers, so `1.10` is newer than `v1.9` and than `1.10-rc1`.
    /// A program without a version is the oldest. Only the first 64 bytes count.
    pub fn application_version(mut self, version: &str) -> Self {
        self.application.set_version(version);
        self
    }

    /// Declares that the values in `collection` have lost `field` on purpose, so that dropping it
    /// is no problem. Write a nested field with dots, as the problem `dropped_field` does.
    pub fn removed_field(mut self, collection: &str, field: &str) -> Self {
        self.application.removed.insert(Field {
            collection: collection.to_owned(),
            path: field.to_owned(),
        });
        self
    }

    /// Lets this peer serve data that a [migration](crate::procedure::Procedures::migrate) of a
    /// later version has changed. By default, it then only replicates the data and votes.
    pub fn accept_unknown_migrations(mut self) -> Self {
        self.application.accepts_unknown_migrations = true;
        self
    }

    /// Sets the name under which [`Group::members`] lists this peer.
    pub fn member_name(mut self, name: MemberName) -> Self {
        self.member.name = Some(name);
        self
    }

    /// Sets this peer's leader priority. The default is 0.
    ///
    /// The leader transfers leadership to a voter with a higher priority once that voter has been
    /// healthy and caught up for 6 election timeouts, 3 s by default. After
    /// [`Group::transfer_leader`] it waits 120 election timeouts. Priority does not affect
    /// elections.
    pub fn leader_priority(mut self, priority: u32) -> Self {
        self.member.leader_priority = priority;
        self
    }

    /// Sets this peer's zone: a name for the peers that may fail together, such as a rack or a
    /// site. The name is written like a [`MemberName`], and its case does not matter.
    ///
    /// The leader spreads the voters over the zones. Once any member has a zone or a
    /// [voter priority](Self::voter_priority), it also gives the vote of a healthy voter to a
    /// better learner. [`crate::GroupStatus::critical_zones`] shows the result.
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.member.zone = Some(name.into());
        self
    }

    /// Sets this peer's voter priority. The default is 0.
    ///
    /// Members with a higher priority vote, unless that leaves fewer voters with a data directory,
    /// voters that cannot reach each other, or a less even spread over [zones](Self::zone).
    pub fn voter_priority(mut self, priority: u32) -> Self {
        self.member.voter_priority = priority;
        self
    }

    /// Keeps this peer from sending entries to other learners, as on a metered link.
    ///
    /// In a group with more than four learners, a member otherwise passes each entry on to as many
    /// as four others. A leader always sends its entries.
    pub fn without_children(mut self) -> Self {
        self.member.declines_children = true;
        self
    }

    /// Turns the replication tree off, so that the leader sends each entry to every member itself.
    ///
    /// On a voter, this applies to the whole group. On a learner, it applies only to that learner.
    pub fn without_replication_tree(mut self) -> Self {
        self.member.disables_tree = true;
        self
    }

    /// Limits the state to `bytes` of keys and values, as [`crate::GroupStatus::data_bytes`]
    /// counts them. By default there is no limit, and a peer aborts if it runs out of memory.
    ///
    /// The smallest limit of all voters applies. At the limit, a write that would grow the state
    /// fails with [`crate::WriteError::QuotaExceeded`], until enough has been removed. Removals and
    /// keep-alives go on, as do the commands of [`StateMachine::is_exempt_from_quota`]. Writes in
    /// progress at other peers can exceed the limit. An opaque state is not counted.
    ///
    /// A peer needs up to four times the limit in memory, and about 200 MiB for logs and queues.
    /// [`Self::max_log_bytes`] keeps the log from outgrowing that.
    pub fn max_state_bytes(mut self, bytes: u64) -> Self {
        (self.member.max_state_bytes, self.member.is_default_limit) = (Some(bytes), false);
        self
    }

    /// As [`Self::max_state_bytes`], but only warns in a group that release 0.1.1 or an earlier one
    /// has bootstrapped. Use this for a limit that the operator has not chosen, so that an upgrade
    /// does not start to refuse writes.
    pub fn default_max_state_bytes(mut self, bytes: u64) -> Self {
        (self.member.max_state_bytes, self.member.is_default_limit) = (Some(bytes), true);
        self
    }

    /// Limits the log of a peer with a data directory, which a start reads into memory, to about
    /// `bytes`.
    ///
    /// The checkpoint interval is at most a quarter of the limit. If checkpoints fall behind, the
    /// peer delays writes at the limit until they have caught up. That needs an automatic
    /// [checkpoint policy](Self::checkpoints). By default only the free disk space limits the log.
    pub fn max_log_bytes(mut self, bytes: u64) -> Self {
        self.member.max_log_bytes = Some(bytes);
        self
    }

    /// Keeps the group from upgrading beyond this state machine version, so that its members can
    /// still go back to the previous program.
    ///
    /// One member's hold is enough, also while it is down. The group upgrades once its last member
    /// with a hold has restarted without it. While it holds, this peer also uses no protocol
    /// feature and no storage format that the previous program lacks. A hold cannot undo an
    /// upgrade, and the peer still runs a later version that is already in effect.
    ///
    /// The collections have version 1 in release 0.1.0, and one more in each release up to version
    /// 6 in 0.1.5. A hold of their version 3 leaves access control and the comparison of digests
    /// available, and a later hold also the swapping of voters. Any other hold rules all three out.
    pub fn hold_upgrade(mut self, version: u32) -> Self {
        self.member.held_version = Some(version);
        self
    }

    /// Sets how often the members compare the digests of their states while the state changes. The
    /// leader's interval applies, and `None` on any member turns the comparison off.
    ///
    /// A mismatch is logged and shown in [`crate::GroupStatus::digest_mismatches`], and stops
    /// nothing. A comparison hashes what has changed since the last digest. The default is 5
    /// minutes, or `None` for an opaque state, which must be serialized each time. An interval of
    /// less than 100 ms counts as 100 ms.
    pub fn compare_digests(mut self, interval: impl Into<Option<Duration>>) -> Self {
        self.digest_interval = Some(interval.into());
        self
    }

    /// Sets when a peer with a data directory writes checkpoints.
    ///
    /// The default is after 32 MiB of applied entries, or after three quarters of the bytes that
    /// the last checkpoint has written if that is more. With `None`, the peer writes a checkpoint
    /// only after it has installed a snapshot from other peers.
    ///
    /// A restart loads the latest checkpoint, and the log is compacted up to the older of the two
    /// latest. Without checkpoints the whole log stays on disk and in memory, and a restart applies
    /// all of it.
    ///
    /// A policy with any automatic trigger also gets checkpoints when the volume is small or almost
    /// full, and after deletes have shrunk the state.
    pub fn checkpoints(mut self, policy: impl Into<Option<CheckpointPolicy>>) -> Self {
        (self.profile.checkpoints, self.is_default_policy) = (policy.into(), false);
        self
    }

    /// Allows the peer to skip a checkpoint that holds a different kind of state, such as one
    /// written by another release.
    ///
    /// The peer then recovers from an older checkpoint of the right kind, or else from the log or
    /// from other peers. By default such a peer keeps its log and votes but has no state, and
    /// [`crate::Group::checkpoints`] reports the reason.
    pub fn accept_older_checkpoint(mut self) -> Self {
        self.accept_older = true;
        self
    }

    /// Sets how many applied entries, and how many bytes of them, the log retains for lagging
    /// followers. A follower that needs an entry that was compacted gets a snapshot instead.
    ///
    /// A peer with checkpoints keeps those `bytes` in memory, and reads older entries from disk.
    pub fn log_retention(mut self, entries: u64, bytes: u64) -> Self {
        self.profile.reserve_entries = entries;
        self.profile.reserve_bytes = bytes;
        self
    }

    /// Sets how long this peer holds a snapshot after the last valid request for it.
    pub fn snapshot_ttl(mut self, ttl: Duration) -> Self {
        self.profile.snapshot_ttl = ttl;
        self
    }

    /// Returns the group's id, which is derived from the key and the state machine's name.
    pub fn id(&self) -> GroupId {
        self.key.group_id(self.runs.name())
    }

    /// Opens the group and returns its handle. Does not wait for peers; see [`Self::ready`].
    ///
    /// If the group is already open, it keeps the settings of the first call, unless this call
    /// sets a name, a zone, a priority, a size limit or a hold, which replaces all of those.
    /// Cancel-safe: the group may be open even though the future was dropped.
    ///
    /// # Errors
    /// See [`OpenError`]. Nothing was opened.
    pub async fn open(self) -> Result<Group<M>, OpenError> {
        self.check()?;
        let opaque = self.runs.opaque();
        let asked_voters = if self.has_chosen_voters {
            self.profile.voters
        } else {
            0
        };
        let (member, is_default_member) = (
            self.member_profile()?,
            self.member == MemberProfile::default(),
        );
        let open = OpenGroup {
            machine: self.runs.name().to_owned(),
            versions: self.versions()?,
            form: self.effective_bootstrap(),
            key: self.key,
            profile: GroupProfile {
                one_source: opaque.is_some_and(|opaque| !opaque.is_canonical()),
                ..self.profile
            },
        };
        let group = open.key.group_id(&open.machine);
        let open = Box::new(open);
        let runs = Arc::clone(&self.runs);
        let checkpoints = CheckpointChoices {
            accept_older: self.accept_older,
            is_default_policy: self.is_default_policy,
        };
        let group_shared = request(&self.shared, |reply| Request::Open {
            group,
            open,
            member: Box::new(member.clone()),
            machine: runs,
            checkpoints,
            reply,
        });
        let most = quorate_core::limits::GROUPS;
        let group_shared = group_shared.await.ok_or(OpenError::Closed)?;
        let group_shared = group_shared.ok_or(OpenError::TooManyGroups { most })?;
        if self.leaves_on_close {
            group_shared.leaves_on_close.store(true, Relaxed);
            self.shared.tell(group, MemberOp::LeavesOnClose);
        }
        self.shared
            .tell(group, MemberOp::AskForVoters(asked_voters));
        // The group may have been open already.
        if !is_default_member {
            let request = Request::Members(group, Box::new(MemberOp::SetProfile(member)));
            self.shared
                .mailbox
                .enter(request)
                .map_err(|_| OpenError::Closed)?;
        }
        let group = Group::new(self.shared, group_shared, self.machine, self.runs);
        application::adopt(&group.shared, &group.group_shared, self.application);
        Ok(group)
    }

    /// Opens the group, and waits until this peer has [caught up](crate::When::caught_up).
    ///
    /// The wait has no timeout. After 3 s, and then less and less often, a `tracing` warning gives
    /// its reason. Cancel-safe as [`Self::open`] is.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub async fn ready(self) -> Result<Group<M>, OpenError> {
        let group = self.open().await?;
        let mut patience = WAIT_NOTICES.start;
        loop {
            if let Ok(caught_up) = timeout(patience, group.when().caught_up()).await {
                return caught_up.map(|_| group).map_err(|_| OpenError::Closed);
            }
            let why = group.status().stall().map(|stall| stall.to_string());
            let why = why.as_deref().unwrap_or("this peer is catching up");
            let label = &group.group_shared.log_label;
            tracing::warn!(target: "quorate::group", group = label, "waiting: {why}");
            patience = WAIT_NOTICES.end.min(patience * 2);
        }
    }

    fn member_profile(&self) -> Result<MemberProfile, OpenError> {
        let default = self.runs.opaque().is_none().then_some(DIGEST_INTERVAL);
        let interval = self.digest_interval.unwrap_or(default);
        let mut member = self.member.clone();
        let zone = member.zone.as_deref().map(zone_name).transpose();
        member.zone = zone.map_err(OpenError::Zone)?;
        member.is_in_memory = self.shared.disk.is_none();
        member.tree_2_version = tree_2_version(self.runs.name());
        let is_early = |version| may_precede_0_1_2(self.runs.name(), version);
        member.digest_interval = interval
            .filter(|_| !member.held_version.is_some_and(is_early))
            .map(|it| it.max(MIN_DIGEST_INTERVAL));
        Ok(with_program(member, self.application.program()))
    }

    /// Returns the versions that the machine runs.
    fn versions(&self) -> Result<Versions, OpenError> {
        let runs = self.runs.versions();
        let (first, last) = (*runs.start(), *runs.end());
        Versions::new(runs).ok_or(OpenError::MachineVersions { first, last })
    }

    /// Validates the builder's settings.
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

    fn effective_bootstrap(&self) -> Bootstrap {
        // The bootstrap lock exists only in a rendezvous directory. Any other peer would wait for
        // it forever.
        let auto = Bootstrap::Auto {
            locked: self.shared.meets,
        };
        match self.form {
            Some(Bootstrap::Auto { .. }) => auto,
            Some(form) => form,
            None if self.shared.invited.load(Relaxed) => Bootstrap::Join,
            None => auto,
        }
    }
}

impl<M> Clone for GroupBuilder<M> {
    fn clone(&self) -> Self {
        Self {
            member: self.member.clone(),
            digest_interval: self.digest_interval,
            shared: Arc::clone(&self.shared),
            key: self.key.clone(),
            form: self.form,
            profile: self.profile.clone(),
            machine: Arc::clone(&self.machine),
            runs: Arc::clone(&self.runs),
            own: self.own,
            has_chosen_voters: self.has_chosen_voters,
            leaves_on_close: self.leaves_on_close,
            application: self.application.clone(),
            is_default_policy: self.is_default_policy,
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
