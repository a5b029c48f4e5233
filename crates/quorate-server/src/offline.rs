//! The subcommands that rebuild a data directory. They replay the log, so a program with its own
//! state machine has to run them itself.

pub mod recover;
pub mod restore;
pub mod store;

use std::fmt;

use quorate::{StateMachine, backup::Restore, data_dir::Recovery, unstable::recover_with};

/// The program that runs such a subcommand. The default is the `quorate` command.
#[derive(Default)]
pub struct Replayer {
    pub(crate) name: Option<String>,
    pub(crate) machine: Option<Box<dyn OwnMachine>>,
}

/// A program's state machine, without its type.
pub(crate) trait OwnMachine {
    fn restore(self: Box<Self>, restore: Restore) -> Restore;
    fn recover(self: Box<Self>, recovery: Recovery) -> Recovery;
}

impl<M: StateMachine> OwnMachine for M {
    fn restore(self: Box<Self>, restore: Restore) -> Restore {
        restore.machine(*self)
    }

    fn recover(self: Box<Self>, recovery: Recovery) -> Recovery {
        recover_with(recovery, *self)
    }
}

impl fmt::Debug for Replayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replayer")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
