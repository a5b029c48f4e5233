//! Writing and loading checkpoints off the driver task.
//!
//! The log reaches back to the second-latest checkpoint, because a file can be damaged. The state
//! is not stored as a WAL record: the WAL is small and synced per write, while a checkpoint is
//! large and shares its unchanged sections with earlier ones.

pub(crate) mod background;
pub(crate) mod task;
mod writer_thread;
