//! What a simulated machine keeps of a catch-up: whoever dies in the middle of one goes on with it.
//!
//! The real files are written while chunks come, and nothing is synced. So a start may find any
//! beginning of them, and may find it changed; here it often does.

use quorate_core::GenesisId;
use quorate_state::staged;

/// Files that stay for one history.
const STAY: usize = 4;

/// What came for one snapshot each, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Staging(pub(crate) Vec<(GenesisId, Vec<u8>)>);

impl Staging {
    pub(crate) fn begin(&mut self, genesis: GenesisId, header: Vec<u8>) {
        let of_this = self.0.iter().filter(|(of, _)| *of == genesis);
        if of_this.count() == STAY {
            let oldest = self.0.iter().position(|(of, _)| *of == genesis);
            oldest.map(|place| self.0.remove(place));
        }
        self.0.push((genesis, header));
    }

    pub(crate) fn keep(&mut self, genesis: GenesisId, chunk: &[u8]) {
        let last = self.0.iter_mut().rev().find(|(of, _)| *of == genesis);
        if let Some((_, file)) = last {
            file.extend(staged::before(chunk));
            file.extend(chunk);
        }
    }

    pub(crate) fn clear(&mut self, genesis: GenesisId) {
        self.0.retain(|(of, _)| *of != genesis);
    }
}
