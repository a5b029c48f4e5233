//! The name, description and source of each planted bug.

use super::{Bug, Canary};

/// One row of the catalog.
pub(super) struct Description {
    bug: Bug,
    pub(super) name: &'static str,
    pub(super) story: &'static str,
    pub(super) link: Option<&'static str>,
}

/// Returns the catalog's row for `bug`.
pub(super) fn describe(bug: Bug) -> &'static Description {
    let row = CATALOG.iter().find(|row| row.bug == bug);
    row.expect("the catalog lists every bug")
}

const fn own(bug: Bug, name: &'static str, story: &'static str) -> Description {
    Description {
        bug,
        name,
        story,
        link: None,
    }
}

const fn published(
    bug: Bug,
    name: &'static str,
    story: &'static str,
    link: &'static str,
) -> Description {
    Description {
        link: Some(link),
        ..own(bug, name, story)
    }
}

static CATALOG: [Description; 96] = [
    own(
        Bug::Canary(Canary::AckBeforeSync),
        "ack-before-sync",
        "A follower acknowledges entries, and a leader counts its own copy, before fsync.",
    ),
    own(
        Bug::Canary(Canary::VoteBeforeSync),
        "vote-before-sync",
        "A peer sends its vote before the hard state is durable. After a crash it can vote \
         again in that term.",
    ),
    own(
        Bug::Canary(Canary::TermNotWritten),
        "term-not-written",
        "A peer adopts a higher term without persisting it. After a crash it is back in the \
         older term.",
    ),
    own(
        Bug::Canary(Canary::SecondVote),
        "second-vote",
        "A peer grants its vote to more than one candidate in a term.",
    ),
    own(
        Bug::Canary(Canary::VoteByTermAlone),
        "vote-by-term-alone",
        "A peer grants a vote without checking that the candidate's log is up to date.",
    ),
    own(
        Bug::Canary(Canary::FigureEight),
        "figure-eight",
        "A leader commits entries of an earlier term by counting replicas. Another leader can \
         still overwrite them (figure 8 of the Raft paper).",
    ),
    own(
        Bug::Canary(Canary::QuorumOffByOne),
        "quorum-off-by-one",
        "A leader commits with one voter fewer than a majority.",
    ),
    own(
        Bug::Canary(Canary::VisibleQuorum),
        "visible-quorum",
        "A leader counts a majority of the reachable voters, not of all voters. Both sides of a \
         partition then commit.",
    ),
    own(
        Bug::Canary(Canary::LearnersCount),
        "learners-count",
        "A leader counts learners toward the commit quorum.",
    ),
    own(
        Bug::Canary(Canary::JointAsUnion),
        "joint-as-union",
        "In a joint configuration, a leader commits with one majority of all voters, not with a \
         majority of each half.",
    ),
    own(
        Bug::Canary(Canary::InstallKeepsConfiguration),
        "install-keeps-configuration",
        "A peer that installs a snapshot keeps its old configuration and ignores the \
         snapshot's.",
    ),
    own(
        Bug::Canary(Canary::ConflictKept),
        "conflict-kept",
        "A follower keeps entries that conflict with the leader's, and acknowledges the \
         leader's.",
    ),
    own(
        Bug::Canary(Canary::StaleAppendTruncates),
        "stale-append-truncates",
        "A follower truncates its log at the end of every AppendEntries, even a delayed one.",
    ),
    own(
        Bug::Canary(Canary::CommitPastMatch),
        "commit-past-match",
        "A follower applies the leader's commit index to entries that it has not matched \
         against the leader's log.",
    ),
    own(
        Bug::Canary(Canary::ReadWithoutRound),
        "read-without-round",
        "A leader answers linearizable reads without confirming with a quorum that it still \
         leads.",
    ),
    own(
        Bug::Canary(Canary::ReadBeforeOwnEntry),
        "read-before-own-entry",
        "A new leader answers reads before it has committed an entry of its own term, so its \
         commit index may be stale.",
    ),
    own(
        Bug::Canary(Canary::DeposedMeansSuperseded),
        "deposed-means-superseded",
        "A deposed leader tells clients that their writes will never apply, although the next \
         leader may commit them.",
    ),
    own(
        Bug::Canary(Canary::UnnamedResent),
        "unnamed-resent",
        "A command without an idempotency key is resent when its reply is missing, and is \
         applied twice.",
    ),
    own(
        Bug::Canary(Canary::StagedIsAcked),
        "staged-is-acked",
        "A follower acknowledges entries that it has only staged while it restores a snapshot.",
    ),
    own(
        Bug::Canary(Canary::CutPastTheMarker),
        "cut-past-the-marker",
        "An apply batch continues past a marker, so snapshots with the same anchor hold \
         different states.",
    ),
    own(
        Bug::Canary(Canary::ClientTableDropped),
        "client-table-dropped",
        "A restored snapshot lacks the client table, so retried commands are applied again.",
    ),
    own(
        Bug::Canary(Canary::MixedAnchors),
        "mixed-anchors",
        "A restore that moves to a newer anchor keeps ranges of the older snapshot without \
         verifying them.",
    ),
    own(
        Bug::Canary(Canary::FounderBySight),
        "founder-by-sight",
        "A peer that has discovered nobody bootstraps the group without holding the bootstrap \
         lock. Slow discovery then causes a split brain.",
    ),
    own(
        Bug::Canary(Canary::FollowedGenesisDropped),
        "followed-genesis-dropped",
        "A peer drops a genesis that too many peers have refused, although entries already \
         follow it.",
    ),
    own(
        Bug::Canary(Canary::UsedDissolves),
        "used-dissolves",
        "A history is dissolved in favour of another although it contains a command, so an \
         acknowledged write is lost.",
    ),
    own(
        Bug::Canary(Canary::DissolvedWhenProposed),
        "dissolved-when-proposed",
        "A leader discards its history when it proposes the dissolve entry, which may never \
         commit.",
    ),
    own(
        Bug::Canary(Canary::TombstoneForgotten),
        "tombstone-forgotten",
        "A restarted peer forgets that its history was dissolved. It returns to that history or \
         bootstraps another.",
    ),
    own(
        Bug::Canary(Canary::KeyIsIdentity),
        "key-is-identity",
        "A member is identified by its key without its incarnation, so a peer that has lost its \
         data still counts as the old member.",
    ),
    own(
        Bug::Canary(Canary::FailedSyncSwallowed),
        "failed-sync-swallowed",
        "A failed fsync is treated as a success. The kernel has marked the pages clean, so no \
         later fsync writes them either.",
    ),
    own(
        Bug::Canary(Canary::NameNotSynced),
        "name-not-synced",
        "A new log segment is synced but its directory is not. A power loss removes the segment \
         with its acknowledged entries.",
    ),
    own(
        Bug::Canary(Canary::OneSuperblockCopy),
        "one-superblock-copy",
        "The hard state is written to only one of the two superblock copies. If that copy is \
         corrupted, the older term and vote return.",
    ),
    own(
        Bug::Canary(Canary::DamageIsTornTail),
        "damage-is-torn-tail",
        "Corruption in the sealed part of the log is treated as a torn write. The log is \
         truncated there and the loss goes unnoticed.",
    ),
    own(
        Bug::Canary(Canary::LimitedVoteIgnored),
        "limited-vote-ignored",
        "A peer that has lost the end of its log to corruption compares candidates only with \
         the remaining entries.",
    ),
    own(
        Bug::Canary(Canary::CopyBelieved),
        "copy-believed",
        "Peers ignore boot numbers, so a copied or restored data directory votes and \
         acknowledges as the original member.",
    ),
    own(
        Bug::Canary(Canary::UpgradeUnheard),
        "upgrade-unheard",
        "A leader upgrades the state machine version before every member has reported that it \
         can run the new version.",
    ),
    own(
        Bug::Canary(Canary::RemovedIsSilent),
        "removed-is-silent",
        "A peer stops campaigning once its own log contains its uncommitted removal. Peers \
         without that entry cannot win, because the peer refuses to vote for a shorter log.",
    ),
    own(
        Bug::Canary(Canary::AllMustHaveIt),
        "all-must-have-it",
        "A leader commits only entries that every voter has, so one stopped voter stalls the \
         group.",
    ),
    own(
        Bug::Canary(Canary::PrunedBeforeKept),
        "pruned-before-kept",
        "The log is compacted when a checkpoint starts, not when it is durable. If the \
         checkpoint fails, both are gone.",
    ),
    own(
        Bug::Canary(Canary::LatestCheckpointTrusted),
        "latest-checkpoint-trusted",
        "The log is compacted up to the latest checkpoint. If that one is corrupt, the previous \
         one no longer connects to the log.",
    ),
    own(
        Bug::Canary(Canary::CheckpointBehindItsState),
        "checkpoint-behind-its-state",
        "A checkpoint is labelled with the cursor before its own, so a restart applies its last \
         entry twice.",
    ),
    own(
        Bug::Canary(Canary::ResumedOverAGap),
        "resumed-over-a-gap",
        "A peer loads a checkpoint that is ahead of its log, and continues as if the log had no \
         gap.",
    ),
    own(
        Bug::Canary(Canary::BusyGroupFrees),
        "busy-group-frees",
        "A log segment is deleted as soon as one of the groups that share it no longer needs \
         it.",
    ),
    own(
        Bug::Canary(Canary::UnboundProof),
        "unbound-proof",
        "The proof of a group key is not bound to the TLS session, so a recorded proof can be \
         replayed.",
    ),
    own(
        Bug::Canary(Canary::ConfigurationCountsLate),
        "configuration-counts-late",
        "A configuration takes effect when it is committed, not when it is appended. Two peers \
         can then use majorities that do not overlap.",
    ),
    own(
        Bug::Canary(Canary::ChunkUnchecked),
        "chunk-unchecked",
        "A snapshot chunk is not verified against the digest, so a faulty provider can corrupt \
         the state.",
    ),
    own(
        Bug::Canary(Canary::ChecksumIgnored),
        "checksum-ignored",
        "Recovery ignores the checksums of log records.",
    ),
    own(
        Bug::Canary(Canary::WindowUnbounded),
        "window-unbounded",
        "A leader sends entries to a follower with no limit on the unacknowledged bytes.",
    ),
    own(
        Bug::Canary(Canary::ReplayUnchecked),
        "replay-unchecked",
        "Entries fetched from another follower are not verified against the leader's hash, so a \
         faulty member can corrupt the log.",
    ),
    own(
        Bug::Canary(Canary::OneOfferTrusted),
        "one-offer-trusted",
        "A restoring peer treats the first offered digest as confirmed, so one diverged \
         provider can pass on its state.",
    ),
    own(
        Bug::Canary(Canary::TtlByWallClock),
        "ttl-by-wall-clock",
        "A marker's age is computed from the leader's timestamp and the local wall clock, so a \
         peer with a skewed clock never serves snapshots.",
    ),
    own(
        Bug::Canary(Canary::TailPruned),
        "tail-pruned",
        "The log is compacted past the anchor of a live snapshot, so a peer that restores it \
         cannot get the entries after it.",
    ),
    published(
        Bug::Canary(Canary::Openraft1802),
        "openraft-1802",
        "The match indexes are kept sorted, but a voter that was already ahead is not moved \
         when it advances. An unsorted prefix then counts as a quorum.",
        "https://github.com/databendlabs/openraft/issues/1802",
    ),
    published(
        Bug::Canary(Canary::Openraft1220),
        "openraft-1220",
        "A leader that sees a higher vote adopts it as its own vote without comparing logs. \
         (That system has no pre-vote by default, so the bug also disables it here.)",
        "https://github.com/databendlabs/openraft/pull/1220",
    ),
    published(
        Bug::Canary(Canary::Openraft1960),
        "openraft-1960",
        "The last reported write sets the durable index, so out-of-order completions move the \
         index too far forward or back.",
        "https://github.com/databendlabs/openraft/issues/1960",
    ),
    published(
        Bug::Canary(Canary::RaftRs571),
        "raft-rs-571",
        "Replies carry no stream id, so a reply sent before a peer was removed counts after the \
         peer has rejoined.",
        "https://github.com/tikv/raft-rs/issues/571",
    ),
    published(
        Bug::Canary(Canary::Etcd20418),
        "etcd-20418",
        "A retried ReadIndex request reuses its old number. Delayed replies to the first round \
         then confirm the second round and all reads batched with it.",
        "https://github.com/etcd-io/etcd/issues/20418",
    ),
    published(
        Bug::Canary(Canary::Cockroach87581),
        "cockroach-87581",
        "A follower restores another peer's snapshot. The leader assumes that it reached the \
         requested index, although the snapshot may be older.",
        "https://github.com/cockroachdb/cockroach/issues/87581",
    ),
    published(
        Bug::Canary(Canary::RaftSingleServer2015),
        "raft-single-server-2015",
        "Voters change one at a time without joint consensus, and a leader may start a change \
         before it commits an entry of its own term. Changes by two leaders then create \
         majorities that do not overlap.",
        "https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E/m/d2D9LrWRza8J",
    ),
    published(
        Bug::Canary(Canary::NatsLazyFsync),
        "nats-lazy-fsync",
        "Writes are acknowledged once they are in the page cache, and are synced only when the \
         store is next idle.",
        "https://github.com/nats-io/nats-server/issues/7564",
    ),
    own(
        Bug::StaleVoteCounted,
        "stale-vote-counted",
        "A candidate counts a delayed vote that was granted in an earlier term.",
    ),
    own(
        Bug::StaleLeaderAccepted,
        "stale-leader-accepted",
        "A follower that knows no leader accepts a leader of an older term.",
    ),
    own(
        Bug::RemovedPromoted,
        "removed-promoted",
        "The leader promotes a removed peer that has returned, without an operator's request.",
    ),
    own(
        Bug::LastConditionSkipped,
        "last-condition-skipped",
        "A transaction with several conditions ignores the last one.",
    ),
    own(
        Bug::LockStolen,
        "lock-stolen",
        "An attempt to lock without waiting takes a lock that another lease holds.",
    ),
    own(
        Bug::TokenWithoutEpoch,
        "token-without-epoch",
        "A fencing token omits the history's epoch, so tokens can fall after a recovery.",
    ),
    published(
        Bug::ElectionRenewsLeases,
        "etcd-9888",
        "Each new leader gives every lease a full TTL, so frequent elections keep it alive.",
        "https://github.com/etcd-io/etcd/issues/9888",
    ),
    published(
        Bug::StaleLeaderExpires,
        "etcd-15247",
        "A stalled former leader expires leases that were renewed through its successor.",
        "https://github.com/etcd-io/etcd/issues/15247",
    ),
    published(
        Bug::ExpiresWithoutQuorum,
        "etcd-2660",
        "Time without a quorum counts against leases, although nobody can renew them then.",
        "https://github.com/etcd-io/etcd/issues/2660",
    ),
    own(
        Bug::UnlistedJoins,
        "unlisted-joins",
        "The leader of a closed group makes an unlisted peer a member.",
    ),
    own(
        Bug::RevokedLinkKept,
        "revoked-link-kept",
        "A member keeps its link to a peer whose revocation it has applied.",
    ),
    own(
        Bug::RetiredSecretAccepted,
        "retired-secret-accepted",
        "A retired secret still admits an unlisted peer.",
    ),
    own(
        Bug::FingerprintNotEchoed,
        "fingerprint-not-echoed",
        "An outcome does not name its request, so another request under that key is acknowledged.",
    ),
    own(
        Bug::RevokedTokenWrites,
        "revoked-token-writes",
        "A write takes effect although an earlier entry has revoked its token.",
    ),
    own(
        Bug::NoReserveForOtherTokens,
        "no-reserve-for-other-tokens",
        "The clients of one token can fill the client table for all tokens.",
    ),
    own(
        Bug::LostInsertApplied,
        "lost-insert-applied",
        "A queued insert that found its key taken is reported as applied.",
    ),
    own(
        Bug::PromotedWithoutLinks,
        "promoted-without-links",
        "A learner is promoted although it cannot reach a voter that stays.",
    ),
    own(
        Bug::ZonesIgnored,
        "zones-ignored",
        "The choice of voters ignores their zones.",
    ),
    own(
        Bug::SwapWithoutGain,
        "swap-without-gain",
        "A voter is swapped for an equal learner, so a steady group never stops changing.",
    ),
    own(
        Bug::UncommittedRelayed,
        "uncommitted-relayed",
        "A parent sends its children entries that are not committed.",
    ),
    own(
        Bug::RelayedLogUnchecked,
        "relayed-log-unchecked",
        "A learner is promoted with entries that only its parent has vouched for.",
    ),
    own(
        Bug::UntrustedParent,
        "untrusted-parent",
        "An uninvited peer of a group with a name-derived key becomes a parent.",
    ),
    own(
        Bug::ParentCycle,
        "parent-cycle",
        "The leader gives a learner one of its own descendants as its parent.",
    ),
    own(
        Bug::StuckParentKept,
        "stuck-parent-kept",
        "A stuck member keeps its children in the replication tree.",
    ),
    own(
        Bug::StuckVoterKept,
        "stuck-voter-kept",
        "A voter is replaced only if it is silent, and not if it is stuck.",
    ),
    own(
        Bug::StuckVoterCounted,
        "stuck-voter-counted",
        "A stuck voter counts for the failures that the group survives.",
    ),
    own(
        Bug::BlockedWritesHidden,
        "blocked-writes-hidden",
        "A group whose quorum needs a stuck voter claims to be available.",
    ),
    own(
        Bug::MemoryMajority,
        "memory-majority",
        "Peers without a disk get the majority of a durable group.",
    ),
    own(
        Bug::SmallPeerPromoted,
        "small-peer-promoted",
        "A peer that cannot hold the state gets a vote.",
    ),
    own(
        Bug::AbsentVotersKept,
        "absent-voters-kept",
        "Absent voters keep their votes unless a learner replaces them.",
    ),
    own(
        Bug::SlowLeaderKept,
        "slow-leader-kept",
        "A leader stays however slow it is.",
    ),
    own(
        Bug::LastVoteToMemory,
        "last-vote-to-memory",
        "A lone voter that stops gives its vote to any learner, even one without a disk.",
    ),
    own(
        Bug::ExpectIsConsent,
        "expect-is-consent",
        "The number of peers for the bootstrap lets peers in memory vote for ever.",
    ),
    own(
        Bug::ShrinkWithoutWait,
        "shrink-without-wait",
        "Durable voters are removed without a successor after less time than a reboot takes.",
    ),
    own(
        Bug::StopLeavesTwoVoters,
        "stop-leaves-two-voters",
        "The first of three voters to stop gives up its vote, so both others are needed.",
    ),
    own(
        Bug::ReturnedVoterCounted,
        "returned-voter-counted",
        "A voter that returns counts as a spare before it has caught up.",
    ),
    own(
        Bug::GrowthIgnoresZones,
        "growth-ignores-zones",
        "New voters give one zone the majority of a group that survived the loss of any zone.",
    ),
];
