//! [`Replayer`], which applies committed entries to a private replica.
//!
//! Restores, recoveries from history and watches that resume from an old cursor all use it, so a
//! new kind of entry needs handling only here.

use std::sync::Arc;

use quorate_core::{Applied, Cursor, Entries, GenesisId, Index, StateDone, StateOp};
use quorate_state::{Fork, Machine, Replica};

/// A replica outside the driver. Its methods block for as long as the machine runs.
pub(crate) struct Replayer {
    pub(crate) replica: Replica,
}

/// The reason why entries were not applied.
#[derive(Debug)]
#[cfg_attr(not(feature = "backup"), allow(dead_code))]
pub(crate) enum ReplayError {
    /// The machine lacks the version of the command at `index`. Nothing was applied.
    Version { index: Index, version: u32 },
    /// The machine has panicked, and the state is lost.
    Panicked(String),
}

impl Replayer {
    /// Starts at `state`, or at the beginning of the history. Returns `None` if the machine cannot
    /// read the state.
    pub(crate) fn new(
        machine: Arc<dyn Machine>,
        genesis: GenesisId,
        state: Option<Fork>,
    ) -> Option<Self> {
        let anchor = state.as_ref().map_or(Cursor::ZERO, |it| it.anchor);
        let mut replica = Replica::new(machine);
        replica.begin_from(genesis, state, Index(0));
        (replica.applied() == anchor).then_some(Self { replica })
    }

    pub(crate) fn applied(&self) -> Cursor {
        self.replica.applied()
    }

    /// Applies the entries that follow [`Self::applied`]. With `outcomes`, returns one per entry.
    pub(crate) fn apply(
        &mut self,
        entries: Entries,
        outcomes: bool,
    ) -> Result<Vec<Applied>, ReplayError> {
        let supported = self.replica.machine().versions();
        let (mut index, mut version) = (self.applied().index, self.replica.version());
        for entry in &entries {
            (index, version) = (index.next(), entry.body.version_after(version));
            if entry.body.is_command() && !supported.contains(&version) {
                return Err(ReplayError::Version { index, version });
            }
        }
        let Some(term) = entries.first().map(|entry| entry.term) else {
            return Ok(Vec::new());
        };
        let op = StateOp::Apply {
            first: Cursor::new(term, self.applied().index.next()),
            entries,
            outcomes,
        };
        match self.replica.execute(op) {
            Some(StateDone::Applied { outcomes, .. }) => Ok(outcomes),
            Some(StateDone::Failed { text, .. }) => Err(ReplayError::Panicked(text)),
            _ => Err(ReplayError::Panicked("at an earlier entry".to_owned())),
        }
    }
}
