//! Boot numbers and nonces, which distinguish a restart from a copied data directory.
//!
//! A copied or restored data directory has the original's identity, but lacks the promises that the
//! original has made since. A boot number alone cannot expose it: a copy that is two boots old is
//! refused twice, and then states a number that no peer has seen. So each boot also has a nonce,
//! and states the nonces of its latest predecessors (its *lineage*). A boot continues an earlier
//! boot only if its lineage has that boot's nonce.
//!
//! A lineage holds at most [`limits::LINEAGE`] nonces, and a boot that is further ahead is trusted.
//! A refused copy must not get that far ahead just because a supervisor keeps restarting it. So
//! only *taken* boots count. A boot is taken once a member has talked to it. The peer makes that
//! durable before it tells the others, and they remember the boot only from then on. A boot that
//! was not taken is replaced by the next one, under the same number. A copy that every member
//! refuses therefore never advances.
//!
//! Limit: if a directory was copied during the last boot that others know of, the directory that
//! starts next is accepted as the restart, and the other one is refused as the copy. Never copy the
//! directory of a peer that is running or will run again.

use serde::{Deserialize, Serialize};

use crate::limits;

/// One start of an incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Boot {
    /// The boot number: one more than the number of earlier taken boots.
    pub number: u64,
    /// A random value that distinguishes this boot from a copy's boot with the same number.
    pub nonce: u64,
}

/// The latest boots of one incarnation, as its directory knows them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Lineage {
    number: u64,
    /// The nonces of the latest boots, the present one last.
    nonces: Vec<u64>,
    /// Whether a member has talked to the present boot, and that is durable.
    taken: bool,
}

impl Lineage {
    /// Returns the lineage of a directory before its first boot.
    pub const fn unborn() -> Self {
        Self {
            number: 0,
            nonces: Vec::new(),
            taken: true,
        }
    }

    /// Creates a lineage from its stored parts. Returns `None` if they are inconsistent.
    pub fn from_parts(number: u64, nonces: Vec<u64>, taken: bool) -> Option<Self> {
        if number == 0 && nonces.is_empty() {
            return Some(Self::unborn());
        }
        let lineage = Self {
            number,
            nonces,
            taken,
        };
        lineage.is_plausible().then_some(lineage)
    }

    /// Returns true if a running peer could have this lineage.
    pub(crate) fn is_plausible(&self) -> bool {
        let most = self.number.min(limits::LINEAGE as u64);
        !self.nonces.is_empty() && self.nonces.len() as u64 <= most
    }

    /// Adds a boot, which replaces the previous one if that was not taken. Drops the oldest nonce
    /// beyond the limit.
    pub fn boot(&mut self, nonce: u64) {
        if std::mem::take(&mut self.taken) {
            self.number = self.number.saturating_add(1);
        } else {
            self.nonces.pop();
        }
        self.nonces.push(nonce);
        let beyond = self.nonces.len().saturating_sub(limits::LINEAGE);
        self.nonces.drain(..beyond);
    }

    /// Records that a member has talked to the current boot.
    pub fn take(&mut self) {
        self.taken = true;
    }

    /// Returns true if the current boot is taken, so that other peers may remember it.
    pub fn is_taken(&self) -> bool {
        self.taken
    }

    /// Returns the present boot; zeros before the first.
    pub fn present(&self) -> Boot {
        Boot {
            number: self.number,
            nonce: self.nonces.last().copied().unwrap_or(0),
        }
    }

    /// Returns the nonces of the latest boots, the present one last.
    pub fn nonces(&self) -> &[u64] {
        &self.nonces
    }

    /// Returns true if the current boot is `known` or may descend from it. False means that the two
    /// boots belong to different copies of one directory.
    ///
    /// A boot that is too far ahead to have the nonce of `known` is trusted.
    pub fn continues(&self, known: Boot) -> bool {
        let Some(since) = self.number.checked_sub(known.number) else {
            return false;
        };
        let place = usize::try_from(since)
            .ok()
            .and_then(|since| self.nonces.len().checked_sub(since.saturating_add(1)));
        place.is_none_or(|place| self.nonces[place] == known.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(nonces: &[u64]) -> Lineage {
        let mut lineage = Lineage::unborn();
        for nonce in nonces {
            lineage.boot(*nonce);
            lineage.take();
        }
        lineage
    }

    #[test]
    fn a_restart_continues_every_boot_before_it() {
        let many: Vec<u64> = (100..140).collect();
        for now in 1..=many.len() {
            let present = lineage(&many[..now]);
            for before in 1..=now {
                assert!(present.continues(lineage(&many[..before]).present()));
            }
            for after in now + 1..=many.len() {
                assert!(!present.continues(lineage(&many[..after]).present()));
            }
        }
    }

    #[test]
    fn a_copy_stays_a_copy_however_often_it_is_started() {
        let mut copy = lineage(&[1, 2]);
        let original = lineage(&[1, 2, 3, 4]);
        for start in 0..3 * limits::LINEAGE as u64 {
            copy.boot(1_000 + start);
            assert!(!copy.continues(original.present()), "at start {start}");
        }
        assert!(original.continues(lineage(&[1, 2]).present()));
    }

    #[test]
    fn a_boot_that_was_not_taken_is_followed_by_one_in_its_place() {
        let mut restarted = lineage(&[1, 2, 3]);
        let taken = restarted.present();
        for start in 0..3 * limits::LINEAGE as u64 {
            restarted.boot(1_000 + start);
            assert_eq!(restarted.present().number, 4);
            assert!(restarted.continues(taken));
        }
        restarted.take();
        let present = restarted.present();
        restarted.boot(7);
        assert_eq!(restarted.present().number, 5);
        assert!(restarted.continues(present));
    }

    #[test]
    fn inconsistent_parts_are_not_a_lineage() {
        assert_eq!(Lineage::from_parts(1, vec![1, 2], true), None);
        assert_eq!(Lineage::from_parts(3, Vec::new(), true), None);
        let long = vec![0; limits::LINEAGE + 1];
        assert_eq!(Lineage::from_parts(1_000, long, true), None);
        for taken in [true, false] {
            let unborn = Lineage::from_parts(0, Vec::new(), taken);
            assert_eq!(unborn, Some(Lineage::unborn()));
        }
        let kept = lineage(&[4, 5]);
        let parts = (kept.present().number, kept.nonces().to_vec());
        assert_eq!(Lineage::from_parts(parts.0, parts.1, true), Some(kept));
    }
}
