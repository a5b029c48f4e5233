//! [`Handler`], the application's part of a recovery, and the [`Segment`] that it consumes.

use std::{future::Future, slice};

use quorate_state::View;
use tokio::time::Instant;

use super::{
    change::{Change, Command},
    error::BoxError,
};

/// An application's derived state.
///
/// The default of [`handle_segment`](Self::handle_segment) calls
/// [`handle_command`](Self::handle_command), whose default calls
/// [`handle_change`](Self::handle_change). Override the level that fits. These methods change only
/// the handler's memory, and [`save`](Self::save) writes that memory to the store. Any other effect
/// is repeated after a crash.
///
/// An error ends the run, and nothing since the last save is committed.
#[allow(unused_variables, reason = "the names document the defaults")]
pub trait Handler: Send {
    /// The transaction of the application's [`Store`](super::Store).
    type Transaction: Send;

    /// The prefix of the recovery's keys in the store. Handlers that share a store need different
    /// names.
    const NAME: &'static str;

    /// The version of the saved state. Raise it when older states can no longer be continued.
    const VERSION: u32 = 1;

    /// Replaces the handler's memory with the saved state. Called at the start of every run, also
    /// if nothing was saved yet. The transaction is not committed.
    fn load(
        &mut self,
        transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }

    /// Reads the group's state at the start, if the recovery starts from a snapshot. Its items
    /// follow as changes. Only the state of an [`OpaqueMachine`](crate::OpaqueMachine), which has
    /// no items, needs this method.
    ///
    /// # Errors
    /// Any error ends the run.
    fn handle_snapshot(&mut self, state: View<'_>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Handles consecutive commands. Every command that is taken from `segment` counts as handled,
    /// and the others are offered again. Taking none is an error.
    fn handle_segment(
        &mut self,
        segment: &mut Segment<'_>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async move {
            for command in segment {
                self.handle_command(command).await?;
            }
            Ok(())
        }
    }

    /// Handles one command. A retry of a command with an idempotency key is not delivered.
    fn handle_command(
        &mut self,
        command: &Command,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async move {
            for change in &command.changes {
                self.handle_change(change).await?;
            }
            Ok(())
        }
    }

    /// Handles one change. The items of a starting snapshot and live changes have no command, and
    /// arrive only here.
    fn handle_change(
        &mut self,
        change: &Change,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }

    /// Writes the state, or what changed since the last save. The position is committed in the same
    /// transaction. Called again after a [`Conflict`](super::Conflict), so keep buffered changes
    /// until [`saved`](Self::saved).
    fn save(
        &mut self,
        transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Called when a transaction with a [`save`](Self::save) has been committed.
    fn saved(&mut self) {}

    /// Does slow or external work after the last command, outside any transaction. A save follows.
    /// Called again if the run stops before it is finalized, so the work must be idempotent.
    fn pre_finalize(&mut self) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }

    /// Completes the recovery, in the transaction that marks it as finalized. Called again after a
    /// [`Conflict`](super::Conflict) or a crash, but exactly one such transaction commits.
    fn finalize(
        &mut self,
        transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }

    /// Returns the saved state to what it was before the first run, in the transaction that deletes
    /// the position. The default fails, because a new run would add to the old state.
    fn reset(
        &mut self,
        transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Err("the handler does not implement `reset`".into()) }
    }
}

/// An iterator over consecutive commands, in log order.
///
/// The iterator ends early when a save is due, so a slow handler does not delay saves.
#[derive(Debug)]
pub struct Segment<'a> {
    commands: slice::Iter<'a, Command>,
    due: Instant,
    pub(super) taken: usize,
}

impl<'a> Segment<'a> {
    pub(super) fn new(commands: &'a [Command], due: Instant) -> Self {
        Self {
            commands: commands.iter(),
            due,
            taken: 0,
        }
    }
}

impl<'a> Iterator for Segment<'a> {
    type Item = &'a Command;

    fn next(&mut self) -> Option<&'a Command> {
        if self.taken > 0 && Instant::now() >= self.due {
            return None;
        }
        let command = self.commands.next()?;
        self.taken += 1;
        Some(command)
    }
}
