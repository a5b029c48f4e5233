//! Stall diagnosis: why a group is unavailable, as one peer sees it.
//!
//! No protocol decision depends on the diagnosis. It can be wrong about other peers, because a peer
//! sees only its own links, its own log, and the voters that other peers without a quorum state.

use std::{fmt, mem::discriminant, path::PathBuf};

use chrono::{DateTime, TimeDelta, Utc};
use quorate_core::{
    Bootstrap, CloseCode, Cursor, DivergenceState, GenesisId, PeerId, Role, Versions,
    limits::LEARNERS,
    membership::StuckReason,
    unstable::{FILES_LOST, STALE_COPY},
};

use quorate_net::Address;

use super::{
    discovery::{DiscoveryStatus, Problem},
    member_names::MemberNames,
    peers::{LinkState, PeerStatus},
    progress::{SessionPhase, SessionProgress},
    status::GroupStatus,
};
use crate::base::clock;

/// The reason why a group is unavailable, or why this peer is not following it.
///
/// `Display` gives one line with the reason, the duration, the missing voters and a next step.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Stall {
    /// The reason.
    pub cause: StallReason,
    /// When the stall began.
    pub since: DateTime<Utc>,
    /// The unreachable voters, if they are relevant to the reason.
    pub missing: Vec<PeerStatus>,
    /// The peer that was last refused, if that may be the cause.
    pub refused: Option<(PeerId, CloseCode)>,
    /// The reasons for those of `missing` whose links are up.
    absent: Vec<(PeerId, Absence)>,
    /// The voters that are stuck.
    stuck: Vec<(PeerId, StuckReason)>,
    names: MemberNames,
    is_learner: bool,
    /// The other voters that this peer reaches, if it waits for a leader among them.
    silent: Vec<PeerId>,
    /// The addresses of those of `missing` that have one.
    addresses: Vec<(PeerId, Address)>,
    /// The discovery problem that explains the stall.
    problem: Option<Problem>,
    /// Whether another history of the group is reachable.
    conflict: bool,
    stepped_aside: bool,
    /// Whether the peer of [`StallReason::HistoryElsewhere`] is running.
    is_holder_running: bool,
    /// Whether every voter but the leader lags, and there are several.
    do_all_followers_lag: bool,
    /// The reason why a catch-up will not end by itself, if there is one.
    obstacle: Option<Obstacle>,
    /// The bytes that a restore has fetched, and those of its snapshot.
    restored_bytes: (u64, u64),
    /// The bytes that the restore has fetched of snapshots that have expired.
    earlier_bytes: u64,
}

/// The reason why a peer does not catch up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Obstacle {
    /// The offered snapshot cannot fit into the peer's memory.
    Memory,
    FullDisk,
    /// The group writes faster than the peer receives.
    Outrun,
    /// The restore has verified nothing for [`SILENT_RESTORE`].
    Silence,
    NoLeader,
    /// Snapshots keep expiring, and the restore gets no further in the next ones.
    NoHeadway,
}

/// The time without progress after which a restore is no longer expected to end by itself.
const SILENT_RESTORE: TimeDelta = TimeDelta::seconds(20);

const NOT_ADMITTED: &str = "the group has not admitted this peer";

impl Obstacle {
    fn of(status: &GroupStatus) -> Option<Self> {
        let is_silent = |progress: &SessionProgress| {
            matches!(
                progress.phase,
                SessionPhase::Asking | SessionPhase::Restoring
            ) && clock::today() - progress.advanced > SILENT_RESTORE
        };
        if status.lacks_space {
            Some(Self::FullDisk)
        } else if status.voting.oversized.is_some() {
            Some(Self::Memory)
        } else if status.leader.is_none() {
            Some(Self::NoLeader)
        } else if status.is_outrun {
            Some(Self::Outrun)
        } else if status.progress.as_ref().is_some_and(is_silent) {
            Some(Self::Silence)
        } else if status
            .progress
            .as_ref()
            .is_some_and(|progress| progress.attempts.are_futile())
        {
            Some(Self::NoHeadway)
        } else {
            None
        }
    }

    fn help(self) -> &'static str {
        match self {
            Self::Memory => ADD_MEMORY,
            Self::FullDisk => "free space on this peer's disk",
            Self::Outrun => {
                "the group writes faster than this peer receives: write less, or give the peer a \
                 faster link or disk"
            }
            Self::NoLeader => AWAIT_LEADER,
            Self::NoHeadway => {
                "the restore keeps being interrupted, and gets no further than before: keep the \
                 link up for longer, write less, or upgrade the members of release 0.1.3 or earlier"
            }
            Self::Silence => {
                "the restore has not advanced for over 20 s: check this peer's disk and its links \
                 to the members"
            }
        }
    }
}

/// The reason why a voter takes no part although a link to its peer is up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Absence {
    /// No packet has arrived for longer than the keep-alive interval.
    Silent,
    /// The peer has lost the voter's log, or has not opened the group.
    WithoutLog,
    /// The peer is a member of another history, as the survivor is after a recovery.
    OtherHistory,
}

/// The reason for a [`Stall`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StallReason {
    /// The network is closed on this peer.
    Closed,
    /// This peer found an unrecoverable fault in its own storage or state, and has stopped
    /// participating.
    Poisoned(&'static str),
    /// This program does not support the group's state machine version. The peer keeps its log and
    /// votes, but applies no commands.
    OtherVersion {
        /// The group's active version.
        version: u32,
        /// The versions that this program supports.
        runs: Versions,
    },
    /// Peers have different states at the same cursor, and this peer has stopped applying entries.
    Diverged {
        /// The cursor at which the digests differ.
        anchor: Cursor,
        /// Whether a majority of the voters agrees on another state.
        doubt: DivergenceState,
    },
    /// This peer has no group yet and has discovered no peers.
    NobodyInSight,
    /// The group is waiting to bootstrap, because too few of the expected peers are connected.
    Founding {
        /// The number of expected peers.
        wanted: usize,
        /// The number of connected peers, including this one.
        here: usize,
    },
    /// The data directory's previous incarnation has ended, so this peer can only join, and it has
    /// discovered no peers.
    EarlierLifeOver,
    /// Another data directory on this machine already holds the group. This peer waits for that
    /// directory's peer instead of bootstrapping a second history.
    HistoryElsewhere {
        /// The other data directory.
        directory: PathBuf,
    },
    /// This peer has discovered other peers, but none of them has the group, or the group has no
    /// quorum to add this peer. [`Stall::missing`] then has the voters that it waits for.
    NoGroup {
        /// The number of discovered peers.
        in_sight: usize,
    },
    /// After a split brain, this peer discarded its empty history and has not yet reached a member
    /// of the other one.
    Dissolved {
        /// The history that this peer is waiting to join.
        into: GenesisId,
    },
    /// The group has not added this peer as a member yet.
    NotAdmitted,
    /// This peer has left the group.
    Left,
    /// Too few voters are reachable for a quorum.
    NoQuorum {
        /// The total number of voters.
        voters: usize,
    },
    /// This peer is a learner and cannot reach any voter.
    OnlyLearner {
        /// The total number of voters.
        voters: usize,
    },
    /// A quorum is reachable, but no leader has been elected yet.
    NoLeader,
    /// The end of this peer's log is corrupt, and the rest names no other voter to fetch it from.
    LogCutShort,
    /// The group has a leader, but this peer has no state and no catch-up in progress.
    NoState,
    /// The group has a leader, and this peer is catching up.
    CatchingUp {
        /// The phase of the catch-up.
        phase: SessionPhase,
        /// Items restored so far.
        items: u64,
        /// Items in the snapshot.
        total: u64,
    },
    /// The group has reached its limit of members, so the leader does not add this peer.
    GroupFull,
    /// The quorum needs a voter that is stuck, so writes wait. Linearizable reads continue.
    /// [`GroupStatus::stuck_members`] has the voters.
    StuckVoters,
    /// The group has a leader, but this peer has no space for its entries.
    FullDisk,
    /// The group has a leader, but this peer is several seconds behind it.
    Lagging,
    /// Writes through this peer wait for the leader for several seconds, as behind a thin uplink.
    /// Linearizable reads continue.
    SlowWrites,
}

/// The message for [`StallReason::EarlierLifeOver`].
const INCARNATION_ENDED: &str =
    "this peer's previous incarnation has ended, and no peer to join has been discovered";

/// The message for [`StallReason::SlowWrites`].
const SLOW_WRITES: &str = "this peer's writes have queued on their way to the leader";

/// The message for [`StallReason::Lagging`].
const LAGGING: &str = "this peer still fetches the entries that it has missed";

/// The next step for a peer that is being admitted, or has lost its leader during its first
/// catch-up.
const AWAIT_LEADER: &str =
    "if this lasts, check this peer's links to the members, and that they have a quorum";

/// The next step for a catch-up without a known obstacle. An outage or a full disk takes seconds to
/// notice, so the text promises nothing.
const WAIT: &str = "wait, and check this peer's links and disk if it stops advancing";

/// The next step for a peer whose memory cannot hold the state.
pub(super) const ADD_MEMORY: &str = "restart this peer with more memory or a higher --max-memory, \
                                     or delete keys through another member until the state fits";

/// The next step for [`StallReason::StuckVoters`].
const RESTORE_QUORUM: &str =
    "start any missing voter, or run `quorate status` on a stuck one to see what it needs";

/// The next step for [`StallReason::HistoryElsewhere`].
const USE_OTHER_DIRECTORY: &str = "start that peer with this group, and this peer will join it; or \
                                   remove the directory, which deletes its data; or use \
                                   `--bootstrap alone` (`Bootstrap::Alone`), which creates a \
                                   second history that can never be merged with the first";

/// The next step for [`StallReason::HistoryElsewhere`] while the other directory is in use.
const AWAIT_HOLDER: &str = "that peer is running; if this lasts, check that it has opened this \
                            group, and that this machine is not overloaded";

/// The next step for [`StallReason::StuckVoters`] if the followers have only the leader in common.
const RELIEVE_LEADER: &str = "all followers lag, so the leader's link may be the cause: write \
                              less, or restart the leader so that another voter takes over";

/// The next step for [`StallReason::LogCutShort`].
const REFILL_LOG: &str = "start the other members; if there are none, stop this peer and see \
                          `quorate recover --help`, which keeps the data before the damage (the \
                          old log is kept in this data directory as lost-*)";

/// The next step for a voter without a leader. The text promises no end, because a voter cannot
/// tell an election from a leader whose heartbeats come late.
const AWAIT_ELECTION: &str = "if this lasts longer than an election, start any missing voter, and \
                              check the voters' disks and the links between them";

/// The next step for a new peer that has found only members without a quorum.
const START_VOTERS: &str = "start the missing voters with their data directories, or restore the \
                            network to them; this peer then joins";

/// The next step for [`StallReason::GroupFull`].
const MAKE_ROOM: &str = "stop a learner, and remove it with `quorate member remove` or wait until \
                         the leader has; this peer then joins";

impl StallReason {
    /// Diagnoses `status`. Returns `None` if the group is not stalled.
    pub(crate) fn of(status: &GroupStatus) -> Option<Self> {
        if status.closed {
            return Some(Self::Closed);
        }
        if let Some(reason) = status.poisoned {
            return Some(Self::Poisoned(reason));
        }
        if status.is_group_full {
            return Some(Self::GroupFull);
        }
        if status.genesis.is_none() {
            return Some(Self::without_history(status));
        }
        if let Some((doubt, anchor)) = status.doubt {
            return Some(Self::Diverged { anchor, doubt });
        }
        if !status.versions.contains(status.version) {
            return Some(Self::OtherVersion {
                version: status.version,
                runs: status.versions,
            });
        }
        let quorum = || status.reaches_quorum();
        let led = status.leader.is_some() && (status.role != Role::Leader || quorum());
        // A joiner learns the membership only from its snapshot.
        let is_joining = status.configuration.voters.is_empty() && !status.left;
        let is_member = status.is_voter() || status.is_learner();
        // A group without a quorum admits nobody, so its missing voters are the cause.
        let may_be_admitted = || led || quorum() || status.newest_voters().voters.is_empty();
        // A peer serves its state during a replay, so only the lag itself is a problem.
        let progress = status.progress.as_ref();
        match progress.filter(|progress| progress.phase != SessionPhase::FetchingLog) {
            Some(progress) if led || is_joining => Some(Self::CatchingUp {
                phase: progress.phase,
                items: progress.items,
                total: progress.items_total,
            }),
            _ if status.left => Some(Self::Left),
            _ if !is_member && may_be_admitted() => Some(Self::NotAdmitted),
            _ if led && status.lacks_state() => Some(Self::NoState),
            _ if led && status.are_writes_blocked => Some(Self::StuckVoters),
            _ if led && status.lacks_space => Some(Self::FullDisk),
            _ if led && status.is_lagging => Some(Self::Lagging),
            _ if led && status.has_slow_writes => Some(Self::SlowWrites),
            _ if led => None,
            _ if status.log_cut_short && status.votes_alone() => Some(Self::LogCutShort),
            _ if quorum() => Some(Self::NoLeader),
            _ => {
                let voters = status.awaited_voters().len();
                let alone = status.is_learner() && status.missing().len() == voters;
                Some(match alone {
                    true => Self::OnlyLearner { voters },
                    false => Self::NoQuorum { voters },
                })
            }
        }
    }

    /// Returns true if `next` is the same stall. A peer without a leader alternates between some
    /// reasons while a link flaps.
    pub(super) fn is_continued_by(&self, next: &Self) -> bool {
        use StallReason::{NoLeader, NoQuorum, OnlyLearner};
        let lacks_leader =
            |it: &Self| matches!(it, NoLeader | NoQuorum { .. } | OnlyLearner { .. });
        discriminant(self) == discriminant(next) || (lacks_leader(self) && lacks_leader(next))
    }

    fn without_history(status: &GroupStatus) -> Self {
        let count = |holds: fn(&PeerStatus) -> bool| {
            let known = status.peers.iter();
            known.filter(|peer| holds(peer)).count()
        };
        let here = 1 + count(|peer| peer.link == LinkState::Up);
        let in_sight = count(PeerStatus::is_in_sight);
        if let Some(into) = status.awaits {
            return Self::Dissolved { into };
        }
        if status.voting.newer.is_some() && !status.reaches_quorum() {
            return Self::NoGroup { in_sight };
        }
        if let Some(it) = &status.elsewhere {
            let directory = it.directory.clone();
            return Self::HistoryElsewhere { directory };
        }
        match status.form {
            Bootstrap::Alone if !status.stepped_aside => Self::Founding { wanted: 1, here },
            Bootstrap::Expect(wanted) if here < wanted && !status.stepped_aside => {
                Self::Founding { wanted, here }
            }
            _ if status.succeeds && !status.stepped_aside && in_sight == 0 => Self::EarlierLifeOver,
            _ if in_sight == 0 => Self::NobodyInSight,
            _ => Self::NoGroup { in_sight },
        }
    }
}

impl Stall {
    pub(crate) fn new(cause: StallReason, since: DateTime<Utc>, status: &GroupStatus) -> Self {
        let missing = match cause {
            StallReason::NoQuorum { .. }
            | StallReason::OnlyLearner { .. }
            | StallReason::StuckVoters
            | StallReason::NoLeader => status.missing(),
            StallReason::NoGroup { .. } if !status.reaches_quorum() => status.missing(),
            _ => Vec::new(),
        };
        let refused = match cause {
            StallReason::NobodyInSight
            | StallReason::Founding { .. }
            | StallReason::NoGroup { .. } => {
                let refused = status.refused;
                refused.filter(|(peer, _)| !status.reaches(*peer))
            }
            // The refusal of any other peer has no bearing on the quorum.
            StallReason::NoQuorum { .. } | StallReason::OnlyLearner { .. } => missing
                .iter()
                .find_map(|voter| Some((voter.peer, voter.refused?))),
            _ => None,
        };
        let mut stuck = status.stuck_members.clone();
        let voters = status.newest_voters().all_voters();
        stuck.retain(|(peer, _)| voters.iter().any(|voter| voter.peer == *peer));
        let lags = |(peer, reason): &&(PeerId, StuckReason)| {
            *reason == StuckReason::Lagging
                && status.leader.is_some_and(|leader| leader.peer != *peer)
        };
        let lagging = stuck.iter().filter(lags).count();
        let awaits_leader = cause == StallReason::NoLeader;
        let mut silent = Vec::from_iter(voters.iter().map(|voter| voter.peer));
        silent.retain(|voter| awaits_leader && *voter != status.peer && status.reaches(*voter));
        let guard = status.elsewhere.as_ref();
        let holder = guard.and_then(|guard| status.peer(guard.peer));
        Self {
            cause,
            since,
            missing,
            refused,
            absent: status.absent.clone(),
            stuck,
            silent,
            names: status.names.clone(),
            is_learner: status.is_learner(),
            addresses: Vec::new(),
            problem: None,
            conflict: status.conflict.is_some(),
            stepped_aside: status.stepped_aside,
            is_holder_running: holder.is_some_and(PeerStatus::is_in_sight),
            do_all_followers_lag: lagging > 1 && lagging + 1 == voters.len(),
            obstacle: Obstacle::of(status),
            earlier_bytes: (status.progress.as_ref()).map_or(0, |progress| progress.attempts.bytes),
            restored_bytes: (status.progress.as_ref())
                .map_or((0, 0), |progress| (progress.bytes, progress.bytes_total)),
        }
    }

    /// Adds what [`crate::Network::discovery`] knows to the `Display` text: the addresses of the
    /// missing voters, and the reason why a peer to join cannot be reached.
    #[must_use]
    pub fn with_discovery(mut self, discovery: &DiscoveryStatus) -> Self {
        let address =
            |it: &PeerStatus| Some((it.peer, discovery.peer(it.peer)?.address()?.clone()));
        self.addresses = self.missing.iter().filter_map(address).collect();
        let mut problems = discovery.problems.iter();
        // A local fault explains the failures to reach others, so it comes first.
        let local = problems.clone().find(|it| {
            matches!(
                it,
                Problem::AddressLost { .. }
                    | Problem::LoopbackOnly
                    | Problem::NoNetwork
                    | Problem::RelayNeeded { .. }
            )
        });
        self.problem = match self.cause {
            StallReason::NobodyInSight
            | StallReason::Founding { .. }
            | StallReason::NoGroup { .. } => local.or_else(|| problems.next()).cloned(),
            StallReason::NoQuorum { .. } | StallReason::OnlyLearner { .. } => local.cloned(),
            _ => None,
        };
        self
    }

    /// Returns the next step for an operator, as text.
    pub fn help(&self) -> &'static str {
        if let Some((_, CloseCode::WrongKey | CloseCode::WrongNetwork)) = self.refused {
            return "start all peers with the same network name and group key";
        }
        if let Some((_, CloseCode::NotAdmitted)) = self.refused {
            return "run `quorate access status` on another member: a peer that is not listed needs \
                    an invitation, and a revoked one also a new data directory";
        }
        match self.cause {
            StallReason::NoQuorum { .. } | StallReason::OnlyLearner { .. } if self.conflict => {
                "the group has another history; if that is the one to keep, see `quorate \
                 step-aside --help`"
            }
            StallReason::NobodyInSight | StallReason::NoGroup { .. } if self.stepped_aside => {
                "this peer has stepped aside: start a peer of the other history, or give this peer \
                 the address of one"
            }
            StallReason::GroupFull => MAKE_ROOM,
            StallReason::SlowWrites => "write through another peer, or check this peer's uplink",
            StallReason::Closed => "open the network again",
            StallReason::Left => "restart this peer to rejoin as a new member",
            StallReason::Poisoned(reason) => poison_help(reason),
            StallReason::OtherVersion { version, runs } if version > runs.last() => {
                "restart this peer with the program version that the other members run"
            }
            StallReason::OtherVersion { .. } => {
                "upgrade the other members: the group upgrades once all members support a version \
                 that this peer supports"
            }
            StallReason::NobodyInSight => {
                "start another peer of this network, or give this peer the address or ticket of one"
            }
            StallReason::EarlierLifeOver => {
                "start the other members; if there are none, stop this peer and start one with a \
                 new data directory, which begins empty (the old log is kept in this data \
                 directory as lost-*)"
            }
            StallReason::HistoryElsewhere { .. } if self.is_holder_running => AWAIT_HOLDER,
            StallReason::HistoryElsewhere { .. } => USE_OTHER_DIRECTORY,
            StallReason::Founding { .. } => "start the other peers, or check the network to them",
            StallReason::NoGroup { .. } if !self.missing.is_empty() => START_VOTERS,
            StallReason::NoGroup { .. } => {
                "start a member of the group, or check the network to it; this peer then joins"
            }
            StallReason::Dissolved { .. } => {
                "start its members or restore the network to them, and this peer will join it"
            }
            StallReason::NotAdmitted => self.obstacle.map_or(AWAIT_LEADER, Obstacle::help),
            StallReason::CatchingUp { .. } | StallReason::Lagging | StallReason::FullDisk => {
                self.obstacle.map_or(WAIT, Obstacle::help)
            }
            StallReason::StuckVoters if self.do_all_followers_lag => RELIEVE_LEADER,
            StallReason::StuckVoters => RESTORE_QUORUM,
            StallReason::NoQuorum { .. } | StallReason::OnlyLearner { .. } => {
                "start the missing voters with their data directories, or restore the network to \
                 them; `--consistency last_known` reads this peer's own copy meanwhile; if their \
                 data is gone for good, see `quorate recover --help`"
            }
            StallReason::Diverged { doubt, .. } => describe_divergence(doubt).1,
            StallReason::NoLeader => self.election_help(),
            StallReason::LogCutShort => REFILL_LOG,
            StallReason::NoState if self.obstacle == Some(Obstacle::FullDisk) => {
                Obstacle::FullDisk.help()
            }
            StallReason::NoState => {
                "the state is loaded from a checkpoint or fetched from other peers; if this \
                 persists, see the `checkpoint` line of `quorate status`"
            }
        }
    }

    /// Names the voters that keep this peer from having a leader. A link can look alive although it
    /// carries nothing in one direction.
    fn awaited_voters(&self) -> String {
        if self.silent.is_empty() || !self.stuck.is_empty() {
            return self.stuck_voters();
        }
        format!(", and no heartbeat from {}", self.names.list(&self.silent))
    }

    fn election_help(&self) -> &'static str {
        let is_full = |(_, reason): &(PeerId, StuckReason)| *reason == StuckReason::FullDisk;
        if self.stuck.iter().any(is_full) {
            "free space on that disk, or start any missing voter or restore the network to it"
        } else if self.is_learner {
            AWAIT_LEADER
        } else {
            AWAIT_ELECTION
        }
    }

    /// Writes the reason for the stall, and its duration as of `now`.
    /// Returns the problem of discovery that explains the stall, or else the help.
    pub(super) fn next_step(&self) -> String {
        let problem = self.problem.as_ref();
        problem.map_or_else(|| self.help().to_owned(), ToString::to_string)
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>, now: DateTime<Utc>) -> fmt::Result {
        let ago = Ago(now - self.since);
        match &self.cause {
            StallReason::Closed => write!(f, "the network is closed on this peer"),
            StallReason::Poisoned(reason) => {
                write!(f, "this peer stopped participating {ago} ago: {reason}")
            }
            StallReason::OtherVersion { version, runs } => {
                let old = *version > runs.last();
                let how = if old { "old" } else { "new" };
                write!(
                    f,
                    "program too {how} for {ago}: the group's state machine is at version \
                     {version}, this program supports {runs}"
                )
            }
            StallReason::Diverged { anchor, doubt } => {
                let (what, _) = describe_divergence(*doubt);
                write!(
                    f,
                    "state diverged {ago} ago, so no entries are applied: at cursor {anchor} \
                     {what}"
                )
            }
            StallReason::Left => write!(f, "this peer left the group {ago} ago"),
            StallReason::NotAdmitted => write!(f, "{NOT_ADMITTED} for {ago}"),
            StallReason::NoQuorum { voters } => {
                let (missing, voters) = (self.missing.len(), Count(*voters, "voter"));
                write!(f, "no quorum for {ago}: {missing} of {voters} missing")
            }
            StallReason::OnlyLearner { voters } => {
                let voters = Count(*voters, "voter");
                write!(
                    f,
                    "this peer is a learner and has reached none of {voters} for {ago}"
                )
            }
            StallReason::GroupFull => write!(f, "the group has its limit of {LEARNERS} learners"),
            StallReason::NoLeader => write!(f, "no leader for {ago}{}", self.awaited_voters()),
            StallReason::LogCutShort => {
                write!(
                    f,
                    "stalled for {ago}: the end of the log is damaged, and no other voter is known"
                )
            }
            StallReason::NoState => write!(f, "this peer has waited for its state for {ago}"),
            StallReason::StuckVoters => {
                write!(f, "no quorum for writes for {ago}{}", self.stuck_voters())
            }
            StallReason::SlowWrites => write!(f, "{SLOW_WRITES} for {ago}"),
            StallReason::FullDisk => write!(f, "this peer's disk has been full for {ago}"),
            StallReason::Lagging => write!(f, "{LAGGING}, and has been behind for {ago}"),
            StallReason::CatchingUp {
                phase,
                items,
                total,
            } => {
                write!(f, "catching up for {ago}: ")?;
                self.describe_catch_up(f, *phase, *items, *total)
            }
            StallReason::NoGroup { .. } if !self.missing.is_empty() => {
                write!(f, "waiting to join for {ago}: the group has no quorum")
            }
            cause @ (StallReason::NobodyInSight
            | StallReason::EarlierLifeOver
            | StallReason::HistoryElsewhere { .. }
            | StallReason::Founding { .. }
            | StallReason::NoGroup { .. }
            | StallReason::Dissolved { .. }) => describe_waiting(f, cause, &ago),
        }
    }

    /// Returns a colon and the stuck voters with their reasons, or nothing if no voter is stuck.
    fn stuck_voters(&self) -> String {
        if self.stuck.is_empty() {
            return String::new();
        }
        let describe = |(peer, reason): &(PeerId, StuckReason)| {
            format!("voter {} {reason}", self.names.describe(*peer))
        };
        let voters = Vec::from_iter(self.stuck.iter().map(describe)).join(", ");
        format!(": {voters}")
    }

    fn describe_catch_up(
        &self,
        f: &mut fmt::Formatter<'_>,
        phase: SessionPhase,
        items: u64,
        total: u64,
    ) -> fmt::Result {
        let (bytes, total_bytes) = self.restored_bytes;
        let has_large_items = total_bytes / total.max(1) > quorate_state::limits::INLINE_VALUE;
        match phase {
            SessionPhase::Asking => write!(f, "requesting a snapshot"),
            // The pieces of large values arrive after their items.
            SessionPhase::Restoring
                if (items == total || has_large_items) && bytes < total_bytes =>
            {
                write!(f, "{bytes} of at most {total_bytes} bytes restored")
            }
            SessionPhase::Restoring => write!(f, "{items} of {total} items restored"),
            SessionPhase::Replaying => write!(f, "applying the entries after the snapshot"),
            SessionPhase::FetchingLog => write!(f, "fetching the missed entries"),
        }?;
        match self.earlier_bytes {
            0 => Ok(()),
            bytes => write!(f, ", and {bytes} bytes from earlier snapshots to reuse"),
        }
    }
}

/// Returns the description of a divergence, and the next step.
fn describe_divergence(doubt: DivergenceState) -> (&'static str, &'static str) {
    match doubt {
        DivergenceState::Outvoted => (
            "this peer's state differs from that of a majority of the voters",
            "this peer fetches the majority's state automatically; look for the cause: a \
             non-deterministic state machine, a different program or faulty memory",
        ),
        DivergenceState::Disputed => (
            "the peers' states differ, and no state is known to have a majority of the voters",
            "restart the missing voters; if none is missing, choose a state by comparing local \
             reads, then have each peer with a different state leave and restart it with an empty \
             data directory, which discards its state",
        ),
    }
}

/// Writes what a peer without a history is waiting for.
fn describe_waiting(f: &mut fmt::Formatter<'_>, cause: &StallReason, ago: &Ago) -> fmt::Result {
    match cause {
        StallReason::NobodyInSight => {
            write!(f, "waiting for peers: none discovered for {ago}")
        }
        StallReason::EarlierLifeOver => write!(f, "{INCARNATION_ENDED} for {ago}"),
        StallReason::HistoryElsewhere { directory } => write!(
            f,
            "waiting for {ago} for the peer with data directory {}, which already holds this group",
            directory.display()
        ),
        StallReason::Founding { wanted, here } => {
            write!(
                f,
                "waiting to bootstrap for {ago}: {here} of {wanted} peers are connected"
            )
        }
        StallReason::NoGroup { in_sight } => {
            let peers = Count(*in_sight, "peer");
            write!(f, "no group found for {ago}, with {peers} discovered")
        }
        StallReason::Dissolved { into } => {
            write!(
                f,
                "the group was bootstrapped twice; waiting for {ago} to join history {into}"
            )
        }
        _ => write!(f, "waiting for {ago}"),
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", Situation(self), self.next_step())
    }
}

/// The text of a stall without its next step.
pub(super) struct Situation<'a>(pub(super) &'a Stall);

impl fmt::Display for Situation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(stall) = self;
        let now = clock::today();
        stall.describe(f, now)?;
        for (at, peer) in stall.missing.iter().enumerate() {
            let before = if at == 0 { " (" } else { ", " };
            write!(f, "{before}{}", stall.names.describe(peer.peer))?;
            if let Some((_, address)) = stall.addresses.iter().find(|it| it.0 == peer.peer) {
                write!(f, " at {address}")?;
            }
            let ago = Ago(now - peer.since);
            match stall.absent.iter().find(|it| it.0 == peer.peer) {
                Some((_, Absence::Silent)) => write!(f, " does not respond")?,
                Some((_, Absence::WithoutLog)) => write!(f, " runs without this group's log")?,
                Some((_, Absence::OtherHistory)) => write!(f, " is in another history")?,
                None if peer.said_goodbye() => write!(f, " stopped for {ago}")?,
                None if peer.link == LinkState::Down => write!(f, " disconnected for {ago}")?,
                None => write!(f, " unreachable for {ago}")?,
            }
        }
        if !stall.missing.is_empty() {
            write!(f, ")")?;
        }
        if let (Some((peer, code)), None) = (stall.refused, &stall.problem) {
            write!(f, "; {} was refused: {}", peer.short(), code.reason())?;
        }
        Ok(())
    }
}

/// An elapsed time, displayed in seconds, minutes or hours.
struct Ago(TimeDelta);

impl fmt::Display for Ago {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.num_seconds().max(0) {
            seconds @ 0..120 => write!(f, "{seconds} s"),
            seconds @ 120..7_200 => write!(f, "{} min", seconds / 60),
            seconds => write!(f, "{} h", seconds / 3_600),
        }
    }
}

struct Count(usize, &'static str);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(count, what) = self;
        write!(f, "{count} {what}{}", if *count == 1 { "" } else { "s" })
    }
}

fn poison_help(reason: &str) -> &'static str {
    match reason {
        FILES_LOST => {
            "do not restart this peer before its state is saved, unless other members have it"
        }
        STALE_COPY => {
            "move the directory aside, and start this peer with an empty one and `--bootstrap \
             join`; writes that the copy has accepted are only in the old directory"
        }
        _ => "restart this peer: it rejoins as a new member and fetches the state",
    }
}

#[cfg(test)]
mod tests;
