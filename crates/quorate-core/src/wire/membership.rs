//! The extension messages for names, operator membership changes and member reports.
//!
//! Each payload starts with the [`Address`] of a group, as on the entries lane. Numbers are
//! varints unless the table gives a width.
//!
//! | Kind | Message | Fields after the address |
//! |---|---|---|
//! | 1 | `Profile` | leader priority, name (length and UTF-8), the settings below |
//! | 2 | `Change` | term, number, change (u8), peer (32 bytes) |
//! | 3 | `Changed` | term, number, outcome (u8), the outcome's fields |
//! | 4 | `Query` | number |
//! | 5 | `Report` | number, target, count, rows: key (8 bytes), flags (u8), lag (u32) |
//! | 6 | `Digest` | term, index, digest (32 bytes) |
//!
//! A profile's settings are the limit on the state's size, 1 if that limit is a default, the held
//! version, and the digest interval in milliseconds. A setting is written as its value plus one, or
//! as 0 if it is absent. The settings are left out if all are absent, as release 0.1.1 does. The
//! zone, the voter priority and flags follow them, unless all are defaults. The flags are 1 for a
//! peer in memory, 2 if it declines children, 4 if it turns the replication tree off, and 8 if it
//! stops. The number of voters that the peer has asked for and the fault of its disk follow,
//! unless the peer reports nothing. An application's version and the hash of its migrations come
//! last, if the peer runs one.
//!
//! If a member is stuck or a swap is blocked, a report continues with four bits for each row, the
//! low ones first: 0, or the reason why the member is stuck. Whole bytes would not fit into a
//! frame. The two keys of a [`BlockedSwap`] follow.
//!
//! [`super::placement`] has the kinds from 7 to 15, apart from kind 12 of [`super::tree`].

use std::time::Duration;

use bytes::Bytes;

use super::{
    Address, Malformed, PlacementMessage, Reader, TreeMessage,
    clock::{self, ClockMessage},
    placement, put_bytes, put_varint,
    replication::{put_address, take_address},
    tree,
    voters::{self, LastVoters},
};
use crate::{
    cursor::{Cursor, Index, Term},
    id::{Digest, Member, PeerId, derive},
    limits,
    membership::{
        LearnerReason, MemberChange, MemberError, MemberProfile, Reports, StuckReason, Unfit,
    },
    program::{Program, VERSION_BYTES},
};

const PROFILE: u8 = 1;
const CHANGE: u8 = 2;
const CHANGED: u8 = 3;
const QUERY: u8 = 4;
const REPORT: u8 = 5;
const DIGEST: u8 = 6;

/// The extension kinds of this module.
pub(super) const KINDS: std::ops::RangeInclusive<u8> = PROFILE..=placement::DEPOSED;

const ROW_BYTES: usize = 13;
const SWAP_BYTES: usize = 16;
const REACHABLE: u8 = 0x80;
const OUTDATED: u8 = 0x40;
const LACKS_LINKS: u8 = 0x20;

/// The codes that follow those of the learner reasons. Earlier releases read them as no reason.
const IN_MEMORY: u8 = 10;
const TOO_SMALL: u8 = 11;
const ZONE: u8 = 12;

const MOST_ROWS: usize = limits::LEARNERS + 2 * limits::VOTERS;
const _: () =
    assert!(128 + ROW_BYTES * MOST_ROWS + MOST_ROWS / 2 + SWAP_BYTES <= limits::CONTROL_FRAME);

/// The changes, in the order of their codes.
const CHANGES: [MemberChange; 3] = [
    MemberChange::Remove,
    MemberChange::Promote,
    MemberChange::Demote,
];

/// The learner reasons, in the order of their codes, which start at 1.
const REASONS: [LearnerReason; 9] = [
    LearnerReason::NotCaughtUp,
    LearnerReason::NotSteady,
    LearnerReason::Enough,
    LearnerReason::Odd,
    LearnerReason::Leaving,
    LearnerReason::Reader,
    LearnerReason::Stranger,
    LearnerReason::OtherVersion,
    LearnerReason::Next,
];

/// The errors without fields, in the order of their codes, which start at [`FIRST_PLAIN`].
const PLAIN: [MemberError; 8] = [
    MemberError::Unavailable,
    MemberError::Busy,
    MemberError::NotMember,
    MemberError::LastVoter,
    MemberError::LastWithState,
    MemberError::Untrusted,
    MemberError::TooManyVoters,
    MemberError::TooManyLearners,
];
const FIRST_PLAIN: u8 = 16;

/// A message for peers with [`super::Capabilities::MEMBERSHIP`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum MemberMessage {
    /// The sender's name and settings.
    Profile(MemberProfile),
    /// An operator's request, for the leader of `term`.
    Change {
        term: Term,
        number: u64,
        change: MemberChange,
        peer: PeerId,
    },
    /// The answer to `Change`: the index of the committed configuration, or a refusal.
    Changed {
        term: Term,
        number: u64,
        outcome: Result<Index, MemberError>,
    },
    /// A request for the leader's report.
    Query { number: u64 },
    /// The answer to `Query`.
    Report { number: u64, report: Report },
    /// The sender's digest in a periodic comparison.
    Digest { anchor: Cursor, digest: Digest },
    /// A message that also needs [`super::Capabilities::PLACEMENT`].
    Placement(PlacementMessage),
    /// A message that also needs [`super::Capabilities::REPLICATION_TREE`].
    Tree(TreeMessage),
    /// A reading of a wall clock, or the request for it.
    Clock(ClockMessage),
    /// The newest voters that a peer without a quorum knows of.
    Voters(LastVoters),
}

/// The leader's view of the members.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Report {
    pub(crate) target_voters: usize,
    pub(crate) rows: Vec<Row>,
    pub(crate) blocked_swap: Option<BlockedSwap>,
}

/// A learner that should vote, and the member that prevents the swap. Both are keys of rows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BlockedSwap {
    pub(crate) learner: [u8; 8],
    pub(crate) blocker: [u8; 8],
}

/// The leader's view of one member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Row {
    /// [`Row::key_of`] the member. Whole ids would not fit into one control frame.
    pub(crate) key: [u8; 8],
    pub(crate) reachable: bool,
    pub(crate) stuck: Option<StuckReason>,
    /// Whether another member supports a newer state machine version.
    pub(crate) outdated: bool,
    /// Whether missing links keep the member from being promoted.
    pub(crate) lacks_links: bool,
    pub(crate) unfit: Option<Unfit>,
    pub(crate) learner: Option<LearnerReason>,
    /// [`Row::UNKNOWN_LAG`] if the member has acknowledged nothing to this leader.
    pub(crate) lag: u32,
}

impl Row {
    pub(crate) const UNKNOWN_LAG: u32 = u32::MAX;

    pub(crate) fn key_of(member: Member) -> [u8; 8] {
        let parts: [&[u8]; 2] = [&member.peer.0, &member.incarnation.0.to_le_bytes()];
        let [a, b, c, d, e, f, g, h, ..] = derive("quorate 2026 member report", &parts);
        [a, b, c, d, e, f, g, h]
    }
}

impl MemberMessage {
    /// Appends the message's kind and payload.
    pub(super) fn encode(&self, address: &Address, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Profile(_) => PROFILE,
            Self::Change { .. } => CHANGE,
            Self::Changed { .. } => CHANGED,
            Self::Query { .. } => QUERY,
            Self::Report { .. } => REPORT,
            Self::Digest { .. } => DIGEST,
            Self::Placement(message) => message.kind(),
            Self::Tree(_) => tree::KIND,
            Self::Clock(_) => clock::KIND,
            Self::Voters(_) => voters::KIND,
        });
        put_address(out, address);
        match self {
            Self::Profile(profile) => put_profile(out, profile),
            Self::Change {
                term,
                number,
                change,
                peer,
            } => {
                put_varint(out, term.0);
                put_varint(out, *number);
                out.push(code(&CHANGES, change));
                out.extend_from_slice(&peer.0);
            }
            Self::Changed {
                term,
                number,
                outcome,
            } => {
                put_varint(out, term.0);
                put_varint(out, *number);
                put_outcome(out, outcome);
            }
            Self::Query { number } => put_varint(out, *number),
            Self::Report { number, report } => {
                put_varint(out, *number);
                put_report(out, report);
            }
            Self::Digest { anchor, digest } => {
                put_varint(out, anchor.term.0);
                put_varint(out, anchor.index.0);
                out.extend_from_slice(&digest.0);
            }
            Self::Placement(message) => message.encode(out),
            Self::Tree(message) => message.encode(out),
            Self::Clock(message) => message.encode(out),
            Self::Voters(message) => message.encode(out),
        }
    }

    /// Decodes the payload of a message whose kind is in [`KINDS`], or is that of another variant.
    pub(super) fn decode(kind: u8, payload: Bytes) -> Result<(Address, Self), Malformed> {
        let reader = &mut Reader::new(payload);
        let address = take_address(reader)?;
        let message = match kind {
            PROFILE => Self::Profile(take_profile(reader)?),
            CHANGE => Self::Change {
                term: Term(reader.varint()?),
                number: reader.varint()?,
                change: *CHANGES
                    .get(usize::from(reader.u8()?))
                    .ok_or(Malformed("unknown membership change"))?,
                peer: PeerId(reader.array()?),
            },
            CHANGED => Self::Changed {
                term: Term(reader.varint()?),
                number: reader.varint()?,
                outcome: take_outcome(reader)?,
            },
            QUERY => Self::Query {
                number: reader.varint()?,
            },
            DIGEST => Self::Digest {
                anchor: Cursor::new(Term(reader.varint()?), Index(reader.varint()?)),
                digest: Digest(reader.array()?),
            },
            REPORT => Self::Report {
                number: reader.varint()?,
                report: take_report(reader)?,
            },
            clock::KIND => Self::Clock(ClockMessage::decode(reader)?),
            voters::KIND => Self::Voters(LastVoters::decode(reader)?),
            tree::KIND => Self::Tree(TreeMessage::decode(reader)?),
            _ => Self::Placement(PlacementMessage::decode(kind, reader)?),
        };
        Ok((address, message))
    }
}

pub(super) fn put_profile(out: &mut Vec<u8>, profile: &MemberProfile) {
    put_varint(out, profile.leader_priority.into());
    let name = profile.name.as_ref().map_or("", |name| name.as_str());
    put_bytes(out, name.as_bytes());
    let millis = |interval: Duration| u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    let settings = [
        profile.max_state_bytes,
        profile.is_default_limit.then_some(0),
        profile.held_version.map(u64::from),
        profile.digest_interval.map(millis),
    ];
    let flags = u8::from(profile.is_in_memory)
        | u8::from(profile.declines_children) << 1
        | u8::from(profile.disables_tree) << 2
        | u8::from(profile.reports.is_stopping) << 3;
    let has_reports = profile.reports != Reports::default() || profile.program.is_some();
    let is_placed =
        has_reports || profile.zone.is_some() || profile.voter_priority > 0 || flags != 0;
    if is_placed || settings.iter().any(Option::is_some) {
        for setting in settings {
            put_varint(out, setting.map_or(0, |value| value.saturating_add(1)));
        }
    }
    if is_placed {
        put_bytes(out, profile.zone.as_deref().unwrap_or("").as_bytes());
        put_varint(out, profile.voter_priority.into());
        out.push(flags);
    }
    if has_reports {
        put_varint(out, profile.reports.asked_voters as u64);
        out.push(profile.reports.disk_fault.map_or(0, stuck_code));
    }
    if let Some(program) = &profile.program {
        put_bytes(out, program.version.as_bytes());
        out.extend(program.migrations.to_le_bytes());
    }
}

pub(super) fn take_profile(reader: &mut Reader) -> Result<MemberProfile, Malformed> {
    let narrow = |value| u32::try_from(value).unwrap_or(u32::MAX);
    let leader_priority = narrow(reader.varint()?);
    // A later release may allow more names, so an invalid one is no protocol error.
    let name = str::from_utf8(&reader.bytes()?).map_or(None, |name| name.parse().ok());
    let mut setting = || match reader.remaining() {
        0 => Ok(None),
        _ => reader.varint().map(|value| value.checked_sub(1)),
    };
    let mut profile = MemberProfile {
        name,
        leader_priority,
        max_state_bytes: setting()?,
        is_default_limit: setting()?.is_some(),
        held_version: setting()?.map(narrow),
        digest_interval: setting()?.map(Duration::from_millis),
        ..MemberProfile::default()
    };
    if reader.remaining() > 0 {
        profile.zone = placement::take_zone(reader)?;
        profile.voter_priority = narrow(reader.varint()?);
        let flags = reader.u8()?;
        profile.is_in_memory = flags & 1 != 0;
        profile.declines_children = flags & 2 != 0;
        profile.disables_tree = flags & 4 != 0;
        profile.reports.is_stopping = flags & 8 != 0;
    }
    if reader.remaining() > 0 {
        profile.reports.asked_voters = reader.varint()?.min(limits::VOTERS as u64) as usize;
        let code = reader.u8()?;
        profile.reports.disk_fault = (code != 0).then(|| stuck_reason(code));
    }
    if reader.remaining() > 0 {
        let version = reader.bytes()?;
        let version = str::from_utf8(&version).ok();
        let version = version.filter(|version| version.len() <= VERSION_BYTES);
        profile.program = Some(Program {
            version: version.unwrap_or_default().to_owned(),
            migrations: u32::from_le_bytes(reader.array()?),
        });
    }
    Ok(profile)
}

/// Returns the position of `value` in `table`, or 0 if the table lacks it.
fn code<T: PartialEq>(table: &[T], value: &T) -> u8 {
    table.iter().position(|it| it == value).unwrap_or(0) as u8
}

fn reason_of(code: u8) -> Option<LearnerReason> {
    REASONS.get(usize::from(code.checked_sub(1)?)).copied()
}

pub(super) fn stuck_code(reason: StuckReason) -> u8 {
    match reason {
        StuckReason::Lagging => 1,
        StuckReason::FullDisk => 2,
        StuckReason::Restoring => 3,
        StuckReason::NoState => 4,
    }
}

/// Reads a reason. A member that is stuck for a reason of a later release also lags.
pub(super) fn stuck_reason(code: u8) -> StuckReason {
    match code {
        2 => StuckReason::FullDisk,
        3 => StuckReason::Restoring,
        4 => StuckReason::NoState,
        _ => StuckReason::Lagging,
    }
}

fn put_outcome(out: &mut Vec<u8>, outcome: &Result<Index, MemberError>) {
    match outcome {
        Ok(index) => {
            out.push(0);
            put_varint(out, index.0);
        }
        Err(MemberError::WouldLoseQuorum { reachable, voters }) => {
            out.extend([1, *reachable as u8, *voters as u8]);
        }
        Err(MemberError::TooOld { peer }) => out.extend([2].iter().chain(&peer.0)),
        Err(MemberError::UnknownRelease { peer }) => out.extend([3].iter().chain(&peer.0)),
        Err(MemberError::NotReady { reason }) => out.extend([4, 1 + code(&REASONS, reason)]),
        Err(plain) => out.push(FIRST_PLAIN + code(&PLAIN, plain)),
    }
}

fn take_outcome(reader: &mut Reader) -> Result<Result<Index, MemberError>, Malformed> {
    Ok(Err(match reader.u8()? {
        0 => return Ok(Ok(Index(reader.varint()?))),
        1 => MemberError::WouldLoseQuorum {
            reachable: reader.u8()?.into(),
            voters: reader.u8()?.into(),
        },
        2 => MemberError::TooOld {
            peer: PeerId(reader.array()?),
        },
        3 => MemberError::UnknownRelease {
            peer: PeerId(reader.array()?),
        },
        4 => MemberError::NotReady {
            reason: reason_of(reader.u8()?).unwrap_or(LearnerReason::NotSteady),
        },
        // The outcome of a later release is unknown here, which `Unavailable` allows.
        code => *PLAIN
            .get(usize::from(code.wrapping_sub(FIRST_PLAIN)))
            .unwrap_or(&MemberError::Unavailable),
    }))
}

fn put_report(out: &mut Vec<u8>, report: &Report) {
    put_varint(out, report.target_voters as u64);
    put_varint(out, report.rows.len() as u64);
    for row in &report.rows {
        let reason = match row.unfit {
            Some(Unfit::InMemory) => IN_MEMORY,
            Some(Unfit::TooSmall) => TOO_SMALL,
            Some(Unfit::Zone) => ZONE,
            None => row.learner.map_or(0, |reason| 1 + code(&REASONS, &reason)),
        };
        out.extend_from_slice(&row.key);
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let flags = flag(row.reachable, REACHABLE) | flag(row.outdated, OUTDATED);
        out.push(reason | flags | flag(row.lacks_links, LACKS_LINKS));
        out.extend_from_slice(&row.lag.to_le_bytes());
    }
    if report.blocked_swap.is_some() || report.rows.iter().any(|row| row.stuck.is_some()) {
        let code = |row: Option<&Row>| row.and_then(|row| row.stuck).map_or(0, stuck_code);
        let pairs = report.rows.chunks(2);
        out.extend(pairs.map(|pair| code(pair.first()) | code(pair.get(1)) << 4));
    }
    if let Some(swap) = report.blocked_swap {
        out.extend(swap.learner);
        out.extend(swap.blocker);
    }
}

fn take_report(reader: &mut Reader) -> Result<Report, Malformed> {
    let target_voters = reader.varint()?.min(limits::VOTERS as u64) as usize;
    let count = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
    if count > reader.remaining() / ROW_BYTES {
        return Err(Malformed("more rows than bytes"));
    }
    let mut rows = Vec::with_capacity(count);
    for _ in 0..count {
        let (key, flags) = (reader.array()?, reader.u8()?);
        let reason = flags & !(REACHABLE | OUTDATED | LACKS_LINKS);
        rows.push(Row {
            key,
            reachable: flags & REACHABLE != 0,
            stuck: None,
            outdated: flags & OUTDATED != 0,
            lacks_links: flags & LACKS_LINKS != 0,
            unfit: match reason {
                IN_MEMORY => Some(Unfit::InMemory),
                TOO_SMALL => Some(Unfit::TooSmall),
                ZONE => Some(Unfit::Zone),
                _ => None,
            },
            learner: reason_of(reason),
            lag: u32::from_le_bytes(reader.array()?),
        });
    }
    if reader.remaining() >= count.div_ceil(2) {
        for pair in rows.chunks_mut(2) {
            let codes = reader.u8()?;
            for (row, code) in pair.iter_mut().zip([codes & 0xf, codes >> 4]) {
                row.stuck = (code != 0).then(|| stuck_reason(code));
            }
        }
    }
    let mut blocked_swap = None;
    if reader.remaining() >= SWAP_BYTES {
        blocked_swap = Some(BlockedSwap {
            learner: reader.array()?,
            blocker: reader.array()?,
        });
    }
    Ok(Report {
        target_voters,
        rows,
        blocked_swap,
    })
}

#[cfg(test)]
mod tests;
