//! Writing and loading checkpoints off the driver task.

pub(crate) mod background;
pub(crate) mod task;
