//! The staging files of a simulated machine, which let a restarted peer resume a catch-up.
//!
//! The real files are never synced, so a restart may find them truncated or corrupted. The
//! simulated files often are.

use quorate_core::GenesisId;
use quorate_state::{staged, tree::Assembly};

use crate::util::rng::Rng;

/// The number of files that are kept per history.
const MAX_FILES: usize = 256;

/// The staging files of one machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Staging {
    /// One file per snapshot, the oldest first.
    files: Vec<(GenesisId, Vec<u8>)>,
    /// Whether a restart finds the files undamaged, as after a process was killed.
    pub(crate) is_intact: bool,
}

impl Staging {
    pub(crate) fn begin(&mut self, genesis: GenesisId, header: Vec<u8>) {
        let of_this = self.files.iter().filter(|(of, _)| *of == genesis);
        if of_this.count() == MAX_FILES {
            let oldest = self.files.iter().position(|(of, _)| *of == genesis);
            oldest.map(|place| self.files.remove(place));
        }
        self.files.push((genesis, header));
    }

    pub(crate) fn append(&mut self, genesis: GenesisId, chunk: &[u8]) {
        let last = self.files.iter_mut().rev().find(|(of, _)| *of == genesis);
        if let Some((_, file)) = last {
            file.extend(staged::before(chunk));
            file.extend(chunk);
        }
    }

    pub(crate) fn clear(&mut self, genesis: GenesisId) {
        self.files.retain(|(of, _)| *of != genesis);
    }

    /// Damages the files of a history at random and reads them. Deletes files that yield no item.
    pub(crate) fn load(&mut self, genesis: GenesisId, rng: &mut Rng) -> Vec<Assembly> {
        let mut found = Vec::new();
        self.files.retain_mut(|(of, file)| {
            if *of != genesis {
                return true;
            }
            if !self.is_intact && rng.coin() {
                file.truncate(rng.index(file.len() + 1));
            }
            if !self.is_intact && !file.is_empty() && rng.below(4) == 0 {
                let place = rng.index(file.len());
                file[place] ^= 1 << rng.below(8);
            }
            let read = staged::read(genesis, &mut file.as_slice()).ok().flatten();
            let useful = read.filter(|assembly| assembly.bytes() > 0);
            useful.map(|assembly| found.push(assembly)).is_some()
        });
        found
    }
}
