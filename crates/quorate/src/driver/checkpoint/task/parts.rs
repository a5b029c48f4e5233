//! The parts of a checkpoint, which free the fork as they are written.

use std::sync::Arc;

use quorate_state::{tree::Tree, unstable::OwnedSections};
use quorate_vault::Part;

use super::space::halves;
use crate::{driver::checkpoint::background::Pace, limits::THROTTLED_FORK_BYTES};

/// How often a fork is weighed while it is written. A weighing can visit most of its nodes.
const WEIGHINGS: u64 = 32;

/// The parts of a fork. The checkpoint's throttle ends once they pin an eighth of the state.
pub(super) struct ForkParts {
    sections: OwnedSections,
    total: u64,
    taken: u64,
    /// Whether each section is cut in two, so that the checkpoint has files of its own.
    is_halved: bool,
    second_half: Option<Part<'static>>,
    pace: Arc<Pace>,
    throttled_bytes: u64,
}

impl ForkParts {
    pub(super) fn new(tree: Tree, is_halved: bool, pace: Arc<Pace>) -> Self {
        Self {
            total: tree.sections().count() as u64,
            throttled_bytes: (tree.bytes() / 8).max(THROTTLED_FORK_BYTES),
            sections: OwnedSections::new(tree),
            taken: 0,
            is_halved,
            second_half: None,
            pace,
        }
    }

    /// Returns the number of all parts.
    pub(super) fn total(&self) -> u64 {
        self.total * if self.is_halved { 2 } else { 1 }
    }

    /// Returns the state's digest, after the last part.
    pub(super) fn digest(self) -> [u8; 32] {
        self.sections.digest().expect("all parts were taken").0
    }
}

impl Iterator for ForkParts {
    type Item = Part<'static>;

    fn next(&mut self) -> Option<Part<'static>> {
        if let Some(half) = self.second_half.take() {
            return Some(half);
        }
        let section = self.sections.next()?;
        self.taken += 1;
        if self.taken.is_multiple_of(self.total.div_ceil(WEIGHINGS))
            && !self.pace.is_urgent()
            && self.sections.unshared_bytes() > self.throttled_bytes
        {
            self.pace.set_urgent(true);
        }
        if !self.is_halved {
            return Some(Part::new(section.get().key(), move || {
                section.get().encode()
            }));
        }
        let [first, second] = halves(section.get().encode());
        self.second_half = Some(second);
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::tree::Salt;

    use super::*;

    #[test]
    fn overwrites_end_the_throttle_and_appends_do_not() {
        let mut state = Tree::new(Salt([1; 32]));
        let mut write = |keys: std::ops::Range<u32>, byte| {
            for key in keys {
                state.insert(&key.to_be_bytes(), &[byte; 1_000]).unwrap();
            }
            state.clone()
        };
        let pace = Arc::new(Pace::new(Arc::default()));
        let mut parts = ForkParts::new(write(0..12_000, 1), false, Arc::clone(&pace));
        write(12_000..24_000, 1);
        assert!(parts.nth(1).is_some() && !pace.is_urgent());
        write(0..12_000, 2);
        assert!(parts.nth(1).is_some() && pace.is_urgent());
    }
}
