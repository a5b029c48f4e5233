//! The fault generator. Magnitudes follow a log scale, because most bugs need either a disturbance
//! too short to be noticed or one long enough for every peer to notice.

use std::time::Duration;

use super::{FaultKind, Place};
use crate::{
    scenario::packet_faults::PacketFaults,
    util::rng::{DurationRange, MILLION, Rng},
};

impl FaultKind {
    /// Draws a fault of the kind called `name` for a cluster of `peers`.
    pub(crate) fn draw(name: &str, peers: usize, rng: &mut Rng) -> Self {
        let peer = rng.index(peers);
        let other = (peer + 1 + rng.index(peers.saturating_sub(1).max(1))) % peers;
        let lasts = rng.span(DurationRange::micros(5_000, 8_000_000));
        match name {
            "crash-within" => Self::CrashWithin {
                peer,
                effects: rng.below(6),
                away: lasts,
            },
            "pause" => Self::Pause { peer, lasts },
            "partition" => Self::Partition {
                side: draw_side(peers, rng),
                lasts,
            },
            "deaf" => Self::Deaf {
                side: draw_side(peers, rng),
                lasts,
            },
            "apart" => Self::Apart {
                one: peer,
                other,
                lasts,
            },
            "reset" => Self::Reset { one: peer, other },
            "storm" => Self::Storm {
                weather: PacketFaults::draw(rng),
                lasts,
            },
            "narrow" => Self::Narrow {
                one: peer,
                other,
                rate: rng.scaled(4 << 10, 4 << 20),
                lasts,
            },
            "slow-disk" => Self::SlowDisk {
                peer,
                delay: DurationRange::micros(1_000, rng.scaled(2_000, 1_000_000)),
                lasts,
            },
            "slow-peer" => Self::SlowPeer {
                peer,
                delay: DurationRange::micros(100, rng.scaled(200, 300_000)),
                lasts,
            },
            "wall-jump" => Self::WallJump {
                peer,
                by: rng.scaled(1, 100_000_000) as i64 * if rng.coin() { 1 } else { -1 },
            },
            "forgotten" => Self::Forgotten { peer, lasts },
            "no-dials" => Self::NoDials {
                chance: rng.scaled(100_000, u64::from(MILLION)) as u32,
                lasts,
            },
            "late-reports" => Self::LateReports {
                peer,
                delay: DurationRange::micros(1, rng.scaled(1_000, 200_000)),
                lasts,
            },
            name => Self::draw_stop(name, peer, other, lasts, rng),
        }
    }

    /// Continues `draw` with operator actions and state machine panics.
    fn draw_stop(name: &str, peer: usize, other: usize, lasts: Duration, rng: &mut Rng) -> Self {
        match name {
            "transfer" => Self::Transfer {
                peer,
                to: rng.coin().then_some(other),
                patience: rng.span(DurationRange::micros(50_000, 5_000_000)),
            },
            "leave" => Self::Leave {
                peer,
                away: lasts,
                patience: rng.span(DurationRange::micros(50_000, 5_000_000)),
            },
            "stop" => Self::Stop { peer, away: lasts },
            "machine-failure" => Self::MachineFailure {
                peer,
                times: 1 + u32::from(rng.below(4) == 0),
                away: lasts,
            },
            name => Self::draw_hostile(name, peer, lasts, rng),
        }
    }

    /// Continues `draw` with corrupt messages and the power loss of all peers.
    fn draw_hostile(name: &str, peer: usize, lasts: Duration, rng: &mut Rng) -> Self {
        match name {
            "garbled-frames" => Self::GarbledFrames {
                peer,
                chance: rng.scaled(500, u64::from(MILLION)) as u32,
                lasts,
            },
            "wrong-chunks" => Self::WrongChunks {
                peer,
                chance: rng.scaled(50_000, u64::from(MILLION)) as u32,
                lasts,
            },
            "darkness" => Self::Darkness {
                away: lasts,
                apart: rng.span(DurationRange::micros(1, 500_000)),
            },
            name => Self::draw_disk(name, peer, lasts, rng),
        }
    }

    /// Continues `draw` with disk errors and the loss of unsynced writes.
    fn draw_disk(name: &str, peer: usize, lasts: Duration, rng: &mut Rng) -> Self {
        let away = lasts;
        match name {
            "read-error" => Self::ReadError { peer, lasts },
            "write-error" => Self::WriteError { peer, away },
            "sync-error" => Self::SyncError {
                peer,
                power: rng.coin(),
                away,
            },
            "no-space" => Self::NoSpace { peer, lasts },
            "kill" => Self::Kill { peer, away },
            "torn-write" => Self::TornWrite { peer, away },
            "lost-writes" => Self::LostWrites { peer, away },
            "reordered-writes" => Self::ReorderedWrites { peer, away },
            name => Self::draw_damage(name, peer, away, rng),
        }
    }

    /// Continues `draw` with damage to synced data. Any other name draws a crash.
    fn draw_damage(name: &str, peer: usize, away: Duration, rng: &mut Rng) -> Self {
        let mut place = || rng.below(u64::from(MILLION)) as Place;
        match name {
            "bit-rot" => Self::BitRot {
                peer,
                place: place(),
                away,
            },
            "misdirected-write" => Self::MisdirectedWrite {
                peer,
                meant: place(),
                place: place(),
                away,
            },
            "truncated-file" => Self::TruncatedFile {
                peer,
                place: place(),
                away,
            },
            "missing-file" => Self::MissingFile {
                peer,
                place: place(),
                away,
            },
            "lost-name" => Self::LostName { peer, away },
            "bad-superblock" => Self::BadSuperblock {
                peer,
                second: rng.coin(),
                away,
            },
            "bad-superblocks" => Self::BadSuperblocks { peer, away },
            "bad-checkpoint" => Self::BadCheckpoint { peer, away },
            "wiped-disk" => Self::WipedDisk { peer, away },
            "copied-directory" => Self::CopiedDirectory {
                peer,
                away: rng.span(DurationRange::micros(5_000, 1_000_000)),
                after: rng.span(DurationRange::micros(1_000_000, 4_000_000)),
                lasts: away,
            },
            "restored-directory" => Self::RestoredDirectory {
                peer,
                away: rng.span(DurationRange::micros(5_000, 1_000_000)),
                after: rng.span(DurationRange::micros(1_000_000, 4_000_000)),
            },
            _ => Self::Crash { peer, away },
        }
    }
}

/// Draws one side of a partition: half the time a single peer, otherwise any proper subset.
fn draw_side(peers: usize, rng: &mut Rng) -> Vec<usize> {
    let mut order: Vec<usize> = (0..peers).collect();
    rng.shuffle(&mut order);
    let size = if rng.coin() {
        1
    } else {
        1 + rng.index(peers.saturating_sub(1).max(1))
    };
    order.truncate(size);
    order.sort_unstable();
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_book_tells_of_every_kind() {
        // The page on compatibility has the old spellings.
        let page = concat!(
            include_str!("../../../../../book/src/simulator.md"),
            include_str!("../../../../../book/src/compatibility.md"),
        );
        for name in FaultKind::NAMES {
            assert!(page.contains(&format!("`{name}`")), "{name} is missing");
        }
    }

    #[test]
    fn a_drawn_fault_has_the_name_it_was_drawn_by_and_names_peers_that_exist() {
        let mut rng = Rng::new(1, "faults", 0);
        for name in FaultKind::NAMES {
            for peers in 1..6 {
                let fault = FaultKind::draw(name, peers, &mut rng);
                assert_eq!(fault.name(), name);
                if let FaultKind::Apart { one, other, .. } = fault {
                    assert!(one < peers && other < peers);
                    assert!(peers == 1 || one != other, "a peer apart from itself");
                }
            }
        }
    }
}
