//! The kinds of problems, and how each is shown.

use std::time::Duration;

/// The kind of a [`Problem`](super::Problem). The book's page "Troubleshooting" explains each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum ProblemKind {
    /// This peer has found a fault in its own storage or state, and has stopped participating.
    Poisoned,
    /// Writes through this peer do not complete, as without a quorum.
    Unavailable,
    /// This peer waits to bootstrap or to join its group.
    NotJoined,
    /// The group is available, but requests through this peer wait.
    Behind,
    /// Another history of the group is reachable.
    SplitBrain,
    /// A catch-up has found different states at one cursor.
    Diverged,
    /// The periodic comparison has found members with another state.
    DigestMismatch,
    /// The log's volume is full.
    FullDisk,
    /// A checkpoint is due and cannot be written.
    CheckpointDelayed,
    /// The state has reached 80 % of its limit.
    Quota,
    /// The group writes faster than this peer receives.
    Outrun,
    /// A member answers the leader, but does not keep up with the log.
    StuckMember,
    /// This peer does not reach a voter.
    MissingVoter,
    /// The quorum depends on voters without a data directory, although another voter has one.
    FragileQuorum,
    /// This peer's limit on the state's size is below what the group stores, so it gets no vote.
    /// Or the state cannot fit into this peer's memory, so it does not catch up.
    TooSmall,
    /// A member has lost the leadership in the last ten minutes, because it was too slow.
    SlowLeader,
    /// The process is close to its memory limit.
    MemoryPressure,
    /// This peer's wall clock differs from the leader's, in a group with access control.
    ClockSkew,
    /// A member holds upgrades.
    UpgradeHold,
    /// Something keeps this peer from reaching others.
    Discovery,
    /// The backup fails, or is a minute or more behind.
    BackupFailing,
    /// The backup's store belongs to another history of the group.
    BackupOtherHistory,
    /// This peer has had a backup, and was started without one.
    BackupOff,
    /// The server cannot write its audit log.
    AuditLog,
    /// The server's changed certificate files are unusable.
    Certificate,
    /// No majority of the voters has the same wall time, so schedules and timers for a date wait.
    NoAgreedTime,
    /// A schedule's run is overdue.
    LateSchedule,
    /// A queue `NAME.failed` has jobs.
    FailedJobs,
    /// A closure has run out of time in the last minute, because of other writers.
    StarvingProcedure,
    /// Several processes have ended during the runs of one job, schedule or queued call.
    CrashingClosure,
    /// The group has removed voters without a successor, and they are not back.
    RemovedVoter,
    /// One zone has half of the votes or more, although the voters are in three zones.
    DominantZone,
    /// The server has refused the files in its site's directory, and serves older ones or none.
    RefusedSite,
    /// The members have run different versions of the application for an hour.
    MixedVersions,
    /// This peer has replaced a value that had a field which its program does not know.
    DroppedField,
    /// A migration waits, runs or fails.
    PendingMigration,
    /// A migration that this program does not know has changed the data.
    UnknownMigration,
    /// A queue has due timers that no member runs.
    UnhandledJobs,
    /// An outbox waits for a call that no member has run.
    BlockedCall,
}

/// The urgency of a [`Problem`](super::Problem).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Severity {
    /// The operator has asked for this condition, and should not forget it.
    Info,
    /// The problem needs attention if it lasts.
    Warning,
    /// The problem needs attention now.
    Error,
}

/// What all problems of one kind share.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Description {
    /// The kind.
    pub kind: ProblemKind,
    name: &'static str,
    /// The first word of the line in `quorate status` and, in lower case, in the log.
    pub label: &'static str,
    /// The heading on the dashboard.
    pub title: &'static str,
    pub(crate) severity: Severity,
    /// How long the problem must last before it is logged. Elections and restarts are shorter.
    pub(super) delay: Duration,
    /// The log's text at the end of the problem.
    pub(super) ended: &'static str,
}

/// Every kind, in the order of [`ProblemKind`].
pub const KINDS: &[Description] = &[
    Description {
        kind: ProblemKind::Poisoned,
        name: "poisoned",
        label: "ALARM",
        title: "This peer has stopped participating",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "this peer participates again",
    },
    Description {
        kind: ProblemKind::Unavailable,
        name: "unavailable",
        label: "UNAVAILABLE",
        title: "The group is stalled",
        severity: Severity::Warning,
        delay: Duration::from_secs(3),
        ended: "the group is no longer stalled",
    },
    Description {
        kind: ProblemKind::NotJoined,
        name: "not_joined",
        label: "WAITING",
        title: "This peer has no group yet",
        severity: Severity::Warning,
        delay: Duration::from_secs(30),
        ended: "this peer has found its group",
    },
    Description {
        kind: ProblemKind::Behind,
        name: "behind",
        label: "BEHIND",
        title: "This peer is behind",
        severity: Severity::Warning,
        delay: Duration::from_secs(10),
        ended: "this peer is no longer behind",
    },
    Description {
        kind: ProblemKind::SplitBrain,
        name: "split_brain",
        label: "CONFLICT",
        title: "Split brain",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "the split brain has ended",
    },
    Description {
        kind: ProblemKind::Diverged,
        name: "diverged",
        label: "ALARM",
        title: "States have diverged",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "the states agree again",
    },
    Description {
        kind: ProblemKind::DigestMismatch,
        name: "digest_mismatch",
        label: "ALARM",
        title: "States differ",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "this peer's state equals the other members' again",
    },
    Description {
        kind: ProblemKind::FullDisk,
        name: "full_disk",
        label: "DISK",
        title: "The disk is full",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "there is space again",
    },
    Description {
        kind: ProblemKind::CheckpointDelayed,
        name: "checkpoint_delayed",
        label: "CHECKPOINTS",
        title: "A checkpoint is delayed",
        severity: Severity::Warning,
        delay: Duration::from_secs(10),
        ended: "no longer delayed",
    },
    Description {
        kind: ProblemKind::Quota,
        name: "quota",
        label: "QUOTA",
        title: "The state is near its limit",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the state is well below its limit again",
    },
    Description {
        kind: ProblemKind::Outrun,
        name: "outrun",
        label: "LAG",
        title: "This peer cannot keep up",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the group's writes no longer outrun this peer",
    },
    Description {
        kind: ProblemKind::StuckMember,
        name: "stuck_member",
        label: "STUCK",
        title: "A member is stuck",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no member is stuck any more",
    },
    Description {
        kind: ProblemKind::MissingVoter,
        name: "missing_voter",
        label: "MISSING",
        title: "A voter is missing",
        severity: Severity::Warning,
        delay: Duration::from_secs(10),
        ended: "no voter is missing any more",
    },
    Description {
        kind: ProblemKind::FragileQuorum,
        name: "fragile_quorum",
        label: "FRAGILE",
        title: "The quorum depends on peers in memory",
        severity: Severity::Warning,
        delay: Duration::from_secs(3),
        ended: "the quorum no longer depends on peers in memory",
    },
    Description {
        kind: ProblemKind::TooSmall,
        name: "too_small",
        label: "SMALL",
        title: "This peer is too small for the state",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the state fits into this peer's limit again",
    },
    Description {
        kind: ProblemKind::SlowLeader,
        name: "slow_leader",
        label: "SLOW",
        title: "A slow leader was replaced",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the member may lead again",
    },
    Description {
        kind: ProblemKind::MemoryPressure,
        name: "memory_pressure",
        label: "MEMORY",
        title: "Memory is short",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the pressure is no longer critical",
    },
    Description {
        kind: ProblemKind::ClockSkew,
        name: "clock_skew",
        label: "CLOCK",
        title: "The clocks differ",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the clocks agree again",
    },
    Description {
        kind: ProblemKind::UpgradeHold,
        name: "upgrade_hold",
        label: "HOLD",
        title: "Upgrades are held",
        severity: Severity::Info,
        delay: Duration::ZERO,
        ended: "no member holds upgrades any more",
    },
    Description {
        kind: ProblemKind::Discovery,
        name: "discovery",
        label: "DISCOVERY",
        title: "Discovery problem",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "working again",
    },
    Description {
        kind: ProblemKind::BackupFailing,
        name: "backup_failing",
        label: "BACKUP",
        title: "The backup is failing",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "working again",
    },
    Description {
        kind: ProblemKind::BackupOtherHistory,
        name: "backup_other_history",
        label: "BACKUP",
        title: "The backup has another history",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no other history is in the way any more",
    },
    Description {
        kind: ProblemKind::BackupOff,
        name: "backup_off",
        label: "BACKUP",
        title: "The backup is off",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "on again",
    },
    Description {
        kind: ProblemKind::AuditLog,
        name: "audit_log",
        label: "AUDIT",
        title: "The audit log is failing",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the audit log works again",
    },
    Description {
        kind: ProblemKind::Certificate,
        name: "certificate",
        label: "TLS",
        title: "The new certificate is unusable",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the certificate files are usable again",
    },
    Description {
        kind: ProblemKind::NoAgreedTime,
        name: "no_agreed_time",
        label: "CLOCK",
        title: "The voters agree on no time",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "a majority of the voters agrees on the time again",
    },
    Description {
        kind: ProblemKind::LateSchedule,
        name: "late_schedule",
        label: "LATE",
        title: "A schedule is late",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no schedule is late any more",
    },
    Description {
        kind: ProblemKind::FailedJobs,
        name: "failed_jobs",
        label: "JOBS",
        title: "Jobs have failed",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no failed job is left",
    },
    Description {
        kind: ProblemKind::StarvingProcedure,
        name: "starving_procedure",
        label: "STARVING",
        title: "A procedure is starving",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no procedure is starving any more",
    },
    Description {
        kind: ProblemKind::CrashingClosure,
        name: "crashing_closure",
        label: "SUSPECT",
        title: "A closure may be ending processes",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no closure is suspected any more",
    },
    Description {
        kind: ProblemKind::RemovedVoter,
        name: "removed_voter",
        label: "WEAKENED",
        title: "The group has lost voters",
        severity: Severity::Warning,
        delay: Duration::from_secs(3),
        ended: "no removed voter is missing any more",
    },
    Description {
        kind: ProblemKind::DominantZone,
        name: "dominant_zone",
        label: "FRAGILE",
        title: "The quorum depends on one zone",
        severity: Severity::Warning,
        delay: Duration::from_secs(10),
        ended: "no zone has half of the votes any more",
    },
    Description {
        kind: ProblemKind::RefusedSite,
        name: "refused_site",
        label: "SITE",
        title: "The site's files were refused",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "the site's files are served again",
    },
    Description {
        kind: ProblemKind::MixedVersions,
        name: "mixed_versions",
        label: "MIXED",
        title: "A deployment is unfinished",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "all members run one version again",
    },
    Description {
        kind: ProblemKind::DroppedField,
        name: "dropped_field",
        label: "DROPPED",
        title: "A stored field was dropped",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no field was dropped for a day",
    },
    Description {
        kind: ProblemKind::PendingMigration,
        name: "pending_migration",
        label: "MIGRATION",
        title: "A migration is unfinished",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no migration is pending any more",
    },
    Description {
        kind: ProblemKind::UnknownMigration,
        name: "unknown_migration",
        label: "MIGRATED",
        title: "The data is newer than this program",
        severity: Severity::Error,
        delay: Duration::ZERO,
        ended: "this program knows every migration again",
    },
    Description {
        kind: ProblemKind::UnhandledJobs,
        name: "unhandled_jobs",
        label: "JOBS",
        title: "No member runs a queue's timers",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no timer waits for a handler any more",
    },
    Description {
        kind: ProblemKind::BlockedCall,
        name: "blocked_call",
        label: "BLOCKED",
        title: "A queued call blocks an outbox",
        severity: Severity::Warning,
        delay: Duration::ZERO,
        ended: "no outbox is blocked any more",
    },
];

/// Returns what all problems of `kind` share.
pub fn describe(kind: ProblemKind) -> &'static Description {
    &KINDS[kind as usize]
}

impl ProblemKind {
    /// Returns the stable name that JSON, the metrics and the log use, such as `full_disk`.
    pub fn name(self) -> &'static str {
        describe(self).name
    }
}

impl Severity {
    /// Returns the stable name that JSON and the metrics use, such as `warning`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_kind_in_order() {
        let (_, variants) = include_str!("kind.rs")
            .split_once("enum ProblemKind {")
            .unwrap();
        let lines = variants.lines().take_while(|line| *line != "}");
        let declared = lines.filter_map(|line| line.trim().strip_suffix(','));
        let listed = KINDS.iter().map(|row| format!("{:?}", row.kind));
        assert_eq!(Vec::from_iter(declared), Vec::from_iter(listed));
    }
}
