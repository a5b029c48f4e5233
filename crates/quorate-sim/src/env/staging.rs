//! The staging files of a simulated machine, which let a restarted peer resume a catch-up.
//!
//! The real files are never synced, so a restart may find them truncated or corrupted. The
//! simulated files often are.

use quorate_core::GenesisId;
use quorate_state::{staged, tree::Assembly};

use crate::util::rng::Rng;

/// The number of files that are kept per history.
const MAX_FILES: usize = 4;

/// One file per snapshot, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Staging(Vec<(GenesisId, Vec<u8>)>);

impl Staging {
    pub(crate) fn begin(&mut self, genesis: GenesisId, header: Vec<u8>) {
        let of_this = self.0.iter().filter(|(of, _)| *of == genesis);
        if of_this.count() == MAX_FILES {
            let oldest = self.0.iter().position(|(of, _)| *of == genesis);
            oldest.map(|place| self.0.remove(place));
        }
        self.0.push((genesis, header));
    }

    pub(crate) fn append(&mut self, genesis: GenesisId, chunk: &[u8]) {
        let last = self.0.iter_mut().rev().find(|(of, _)| *of == genesis);
        if let Some((_, file)) = last {
            file.extend(staged::before(chunk));
            file.extend(chunk);
        }
    }

    pub(crate) fn clear(&mut self, genesis: GenesisId) {
        self.0.retain(|(of, _)| *of != genesis);
    }

    /// Damages the files of a history at random and reads them. Deletes files that yield no item.
    pub(crate) fn load(&mut self, genesis: GenesisId, rng: &mut Rng) -> Vec<Assembly> {
        let mut found = Vec::new();
        self.0.retain_mut(|(of, file)| {
            if *of != genesis {
                return true;
            }
            if rng.coin() {
                file.truncate(rng.index(file.len() + 1));
            }
            if !file.is_empty() && rng.below(4) == 0 {
                let place = rng.index(file.len());
                file[place] ^= 1 << rng.below(8);
            }
            let read = staged::read(genesis, &mut file.as_slice()).ok().flatten();
            let useful = read.filter(|assembly| assembly.items().0 > 0);
            useful.map(|assembly| found.push(assembly)).is_some()
        });
        found
    }
}
