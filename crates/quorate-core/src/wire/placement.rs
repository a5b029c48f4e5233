//! The extension messages with which a leader places votes and links.
//!
//! Each payload starts with the address of a group. A list of peers is a count and 32 bytes each.
//!
//! | Kind | Message | Fields after the address |
//! |---|---|---|
//! | 7 | `Connect` | the peers to dial at once, the peers to dial in turn |
//! | 8 | `Links` | the linked peers |
//! | 9 | `Directory` | count, entries: peer, capabilities, revision, flags, length, profile |
//! | 10 | `Tolerance` | term, failures, count, zones: name, 1 if the group survives its loss |
//! | 11 | `Full` | none |
//! | 13 | `FullDisk` | none |
//! | 14 | `SlowCommits` | the wait in milliseconds, the pending bytes |
//! | 15 | `Deposed` | term, the leader's key |
//!
//! If a voter is stuck or lacks a link, `Tolerance` continues with 1 if no write can commit, a
//! count, each stuck voter with its reason, and the two ends of a missing link, if there is one.
//! Release 0.1.3 ignores those fields, and skips `FullDisk`. Release 0.1.4 skips the later kinds.

use std::time::Duration;

use super::{
    Capabilities, Malformed, Reader,
    membership::{put_profile, stuck_code, stuck_reason, take_profile},
    put_bytes, put_varint,
};
use crate::{
    access::Progress,
    cursor::Term,
    id::PeerId,
    limits,
    membership::{MemberProfile, StuckReason, zone_name},
};

const CONNECT: u8 = 7;
const LINKS: u8 = 8;
const DIRECTORY: u8 = 9;
const TOLERANCE: u8 = 10;
const FULL: u8 = 11;
const FULL_DISK: u8 = 13;
const SLOW_COMMITS: u8 = 14;
pub(super) const DEPOSED: u8 = 15;

const LINKED: u8 = 1;
const HAS_SECRET: u8 = 2;

/// The most peers in one list.
pub(crate) const LISTED_PEERS: usize = 60;

/// The most entries of one `Directory` message. An entry has less than 320 bytes.
pub(crate) const DIRECTORY_ENTRIES: usize = 12;

/// The same for the releases up to 0.1.5, whose entries are shorter.
const RELEASED_DIRECTORY_ENTRIES: usize = 15;

const _: () = assert!(128 + 2 * 32 * LISTED_PEERS <= limits::CONTROL_FRAME);
const _: () = assert!(128 + 320 * DIRECTORY_ENTRIES <= limits::CONTROL_FRAME);

/// A message for peers with [`Capabilities::PLACEMENT`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum PlacementMessage {
    /// The leader names the peers to which the receiver needs links, and asks for `Links`.
    Connect(Requested),
    /// The peers to which the sender has links.
    Links(Vec<PeerId>),
    /// What the leader knows of members to which the receiver may have no link.
    Directory(Vec<DirectoryEntry>),
    /// What the group survives, according to the leader of this term.
    Tolerance(Term, Tolerance),
    /// The group has no room for the receiver.
    Full,
    /// A follower's answer to a heartbeat while it has no space for entries. A voter without a
    /// leader sends it to all linked peers.
    FullDisk,
    /// A write of the leader or of a learner has `waited` for its commit, and `bytes` are pending.
    SlowCommits { waited: Duration, bytes: u64 },
    /// The sender campaigns, because this leader of this term is too slow.
    Deposed(Term, PeerId),
}

/// The links that a leader has asked for. Each request replaces the last.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Requested {
    pub(crate) urgent: Vec<PeerId>,
    pub(crate) paced: Vec<PeerId>,
}

/// One member's announcements, as the leader passes them on.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DirectoryEntry {
    pub(crate) peer: PeerId,
    pub(crate) capabilities: Capabilities,
    pub(crate) admission: Progress,
    /// Whether the leader has a link or a tunnel to the member.
    pub(crate) is_linked: bool,
    pub(crate) profile: MemberProfile,
}

/// The failures that a group survives.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Tolerance {
    /// The number of further voters that may fail, whichever they are.
    pub(crate) failures: usize,
    /// The voters' zones, sorted, each with whether the group survives its loss.
    pub(crate) zones: Vec<(String, bool)>,
    /// The voters that are reachable and stuck.
    pub(crate) stuck: Vec<(PeerId, StuckReason)>,
    /// Whether the quorum needs one of those voters, so that writes wait.
    pub(crate) is_blocked: bool,
    /// Two healthy voters that have no link to each other.
    pub(crate) unlinked: Option<[PeerId; 2]>,
}

impl Requested {
    pub(crate) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.paced.is_empty()
    }
}

impl PlacementMessage {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Connect(_) => CONNECT,
            Self::Links(_) => LINKS,
            Self::Directory(_) => DIRECTORY,
            Self::Tolerance(..) => TOLERANCE,
            Self::Full => FULL,
            Self::FullDisk => FULL_DISK,
            Self::SlowCommits { .. } => SLOW_COMMITS,
            Self::Deposed(..) => DEPOSED,
        }
    }

    /// Appends the fields after the address.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Connect(requested) => {
                put_peers(out, &requested.urgent);
                put_peers(out, &requested.paced);
            }
            Self::Links(peers) => put_peers(out, peers),
            Self::Directory(entries) => {
                put_varint(out, entries.len() as u64);
                entries.iter().for_each(|entry| put_entry(out, entry));
            }
            Self::Tolerance(term, tolerance) => {
                put_varint(out, term.0);
                put_tolerance(out, tolerance);
            }
            Self::SlowCommits { waited, bytes } => {
                put_varint(out, u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
                put_varint(out, *bytes);
            }
            Self::Deposed(term, leader) => {
                put_varint(out, term.0);
                out.extend_from_slice(&leader.0);
            }
            Self::Full | Self::FullDisk => {}
        }
    }

    pub(super) fn decode(kind: u8, reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(match kind {
            CONNECT => Self::Connect(Requested {
                urgent: take_peers(reader)?,
                paced: take_peers(reader)?,
            }),
            LINKS => Self::Links(take_peers(reader)?),
            DIRECTORY => {
                Self::Directory(take_list(reader, RELEASED_DIRECTORY_ENTRIES, take_entry)?)
            }
            TOLERANCE => Self::Tolerance(Term(reader.varint()?), take_tolerance(reader)?),
            FULL_DISK => Self::FullDisk,
            SLOW_COMMITS => Self::SlowCommits {
                waited: Duration::from_millis(reader.varint()?),
                bytes: reader.varint()?,
            },
            DEPOSED => Self::Deposed(Term(reader.varint()?), PeerId(reader.array()?)),
            _ => Self::Full,
        })
    }
}

fn put_tolerance(out: &mut Vec<u8>, tolerance: &Tolerance) {
    put_varint(out, tolerance.failures as u64);
    put_varint(out, tolerance.zones.len() as u64);
    for (zone, is_survived) in &tolerance.zones {
        put_bytes(out, zone.as_bytes());
        out.push(u8::from(*is_survived));
    }
    if !tolerance.stuck.is_empty() || tolerance.unlinked.is_some() {
        out.push(u8::from(tolerance.is_blocked));
        put_varint(out, tolerance.stuck.len() as u64);
        for (peer, reason) in &tolerance.stuck {
            out.extend_from_slice(&peer.0);
            out.push(stuck_code(*reason));
        }
        out.extend(tolerance.unlinked.iter().flatten().flat_map(|peer| peer.0));
    }
}

fn take_tolerance(reader: &mut Reader) -> Result<Tolerance, Malformed> {
    let failures = reader.varint()?.min(limits::VOTERS as u64) as usize;
    let zones = take_list(reader, limits::VOTERS, |reader| {
        let zone = take_zone(reader)?;
        let is_survived = reader.u8()? == 1;
        Ok(zone.map(|zone| (zone, is_survived)))
    })?;
    let mut tolerance = Tolerance {
        failures,
        zones: zones.into_iter().flatten().collect(),
        ..Tolerance::default()
    };
    if reader.remaining() > 0 {
        let is_blocked = reader.u8()? == 1;
        tolerance.stuck = take_list(reader, 2 * limits::VOTERS, |reader| {
            Ok((PeerId(reader.array()?), stuck_reason(reader.u8()?)))
        })?;
        tolerance.is_blocked = is_blocked && !tolerance.stuck.is_empty();
    }
    if reader.remaining() > 0 {
        tolerance.unlinked = Some([PeerId(reader.array()?), PeerId(reader.array()?)]);
    }
    Ok(tolerance)
}

/// Reads a zone's name. A later release may allow more names, so an invalid one is no error.
pub(super) fn take_zone(reader: &mut Reader) -> Result<Option<String>, Malformed> {
    Ok(str::from_utf8(&reader.bytes()?).map_or(None, |name| zone_name(name).ok()))
}

fn put_peers(out: &mut Vec<u8>, peers: &[PeerId]) {
    let peers = &peers[..peers.len().min(LISTED_PEERS)];
    put_varint(out, peers.len() as u64);
    out.extend(peers.iter().flat_map(|peer| peer.0));
}

fn take_peers(reader: &mut Reader) -> Result<Vec<PeerId>, Malformed> {
    take_list(reader, LISTED_PEERS, |reader| Ok(PeerId(reader.array()?)))
}

fn take_list<T>(
    reader: &mut Reader,
    limit: usize,
    take: impl Fn(&mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = reader.varint()?;
    if count > limit as u64 {
        return Err(Malformed("a list is too long"));
    }
    (0..count).map(|_| take(reader)).collect()
}

fn put_entry(out: &mut Vec<u8>, entry: &DirectoryEntry) {
    out.extend_from_slice(&entry.peer.0);
    put_varint(out, entry.capabilities.0);
    put_varint(out, entry.admission.revision);
    let flag = |is_set, bit| if is_set { bit } else { 0 };
    out.push(flag(entry.is_linked, LINKED) | flag(entry.admission.has_secret, HAS_SECRET));
    let mut profile = Vec::new();
    put_profile(&mut profile, &entry.profile);
    put_bytes(out, &profile);
}

fn take_entry(reader: &mut Reader) -> Result<DirectoryEntry, Malformed> {
    let (peer, capabilities) = (PeerId(reader.array()?), Capabilities(reader.varint()?));
    let (revision, flags) = (reader.varint()?, reader.u8()?);
    Ok(DirectoryEntry {
        peer,
        capabilities,
        admission: Progress {
            revision,
            has_secret: flags & HAS_SECRET != 0,
        },
        is_linked: flags & LINKED != 0,
        profile: take_profile(&mut Reader::new(reader.bytes()?))?,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        id::{GenesisId, GroupId, Incarnation},
        program::{Program, VERSION_BYTES},
        wire::{Address, Extension, MemberMessage},
    };

    fn largest_entry() -> DirectoryEntry {
        let name = "n".repeat(limits::MEMBER_NAME);
        DirectoryEntry {
            peer: PeerId([1; 32]),
            capabilities: Capabilities(u64::MAX),
            admission: Progress {
                revision: u64::MAX,
                has_secret: true,
            },
            is_linked: true,
            profile: MemberProfile {
                name: name.parse().ok(),
                leader_priority: u32::MAX,
                max_state_bytes: Some(u64::MAX - 1),
                held_version: Some(u32::MAX),
                digest_interval: Some(Duration::from_millis(u64::MAX - 1)),
                zone: Some(name),
                voter_priority: u32::MAX,
                is_in_memory: true,
                program: Some(Program {
                    version: "v".repeat(VERSION_BYTES),
                    migrations: u32::MAX,
                }),
                ..MemberProfile::default()
            },
        }
    }

    #[test]
    fn stuck_voters_follow_the_fields_of_a_released_tolerance() {
        let released = Tolerance {
            zones: vec![("z".repeat(limits::MEMBER_NAME), true); limits::VOTERS],
            ..Tolerance::default()
        };
        let tolerance = Tolerance {
            stuck: vec![(PeerId([2; 32]), StuckReason::NoState); 2 * limits::VOTERS],
            is_blocked: true,
            unlinked: Some([PeerId([3; 32]), PeerId([4; 32])]),
            ..released.clone()
        };
        let [before, bytes] = [&released, &tolerance].map(|tolerance| {
            let mut bytes = Vec::new();
            put_tolerance(&mut bytes, tolerance);
            bytes
        });
        assert!(bytes.starts_with(&before) && 128 + bytes.len() <= limits::CONTROL_FRAME);
        assert_eq!(
            take_tolerance(&mut Reader::new(bytes.into())),
            Ok(tolerance)
        );
    }

    #[test]
    fn the_largest_messages_fit_a_frame_and_a_truncated_one_is_refused() {
        let peers = vec![PeerId([2; 32]); LISTED_PEERS];
        let (urgent, paced) = (peers.clone(), peers.clone());
        let zones = vec![("z".repeat(limits::MEMBER_NAME), true); limits::VOTERS];
        let address = Address {
            group: GroupId([1; 16]),
            genesis: GenesisId([2; 16]),
            to: Incarnation(u64::MAX),
        };
        for message in [
            PlacementMessage::Connect(Requested { urgent, paced }),
            PlacementMessage::Links(peers),
            PlacementMessage::Directory(vec![largest_entry(); DIRECTORY_ENTRIES]),
            PlacementMessage::Tolerance(
                Term(3),
                Tolerance {
                    failures: 7,
                    zones,
                    ..Tolerance::default()
                },
            ),
            PlacementMessage::Full,
            PlacementMessage::FullDisk,
        ] {
            let message = Extension::Member(address, MemberMessage::Placement(message));
            let frame = message.encode();
            assert!(frame.len() <= limits::CONTROL_FRAME);
            assert_eq!(message.requires(), Capabilities::PLACEMENT);
            assert_eq!(Extension::decode(&frame), Ok(Some(message)));
            assert!((0..frame.len()).all(|end| Extension::decode(&frame[..end]).is_err()));
        }
    }
}
