//! How many connections and watches a server takes, and how it divides its memory.

use tokio::sync::Semaphore;

use crate::base::{
    limits::{
        ASSUMED_MEMORY, CONNECTION_BYTES, CONNECTIONS, FEW_CONNECTIONS, LEAST_BUDGET, REFUSALS,
        RESERVED_FILES, UNSENT_EVENT_BYTES,
    },
    platform::open_files,
};

/// The limits of one server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Capacity {
    pub(crate) connections: usize,
    pub(crate) watches: usize,
    /// Bytes of events that the watches' connections have not taken yet.
    pub(crate) unsent_bytes: usize,
    /// Bytes of large requests and responses.
    pub(crate) body_bytes: usize,
    /// Bytes that the snapshots of listings and exports pin, apart from the newest one.
    pub(crate) snapshot_bytes: usize,
}

impl Capacity {
    /// Returns the same counts, with the limits in bytes that fit into `memory`.
    pub(crate) fn with_memory(self, memory: Option<u64>) -> Self {
        Self::new(self.connections, self.watches, memory)
    }

    fn new(connections: usize, watches: usize, memory: Option<u64>) -> Self {
        let memory = usize::try_from(memory.unwrap_or(ASSUMED_MEMORY)).unwrap_or(usize::MAX);
        Self {
            connections,
            watches,
            unsent_bytes: (memory / 32).clamp(UNSENT_EVENT_BYTES / 8, UNSENT_EVENT_BYTES),
            body_bytes: (memory / 8).clamp(LEAST_BUDGET, Semaphore::MAX_PERMITS),
            snapshot_bytes: memory / 16,
        }
    }
}

/// The limits that the operator has asked for.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Wanted {
    /// Open TCP connections.
    pub(crate) connections: Option<usize>,
    /// Open watches.
    pub(crate) watches: Option<usize>,
}

impl Wanted {
    /// Returns the number of open files that the process needs for these limits.
    pub(crate) fn files(self) -> u64 {
        (self.or_connections(CONNECTIONS) as u64).saturating_add((RESERVED_FILES + REFUSALS) as u64)
    }

    /// Fills in the defaults that the limit on open files and `memory`, in bytes, allow.
    ///
    /// # Errors
    /// A limit cannot be reached. The text names the cause.
    pub(crate) fn capacity(self, memory: Option<u64>) -> Result<Capacity, String> {
        self.within(open_files(), memory)
    }

    fn within(self, files: Option<u64>, memory: Option<u64>) -> Result<Capacity, String> {
        let capacity = self.clamp(files, memory);
        let Capacity { connections, .. } = capacity;
        match (self.connections, self.watches, files) {
            (Some(0), ..) => Err("a server needs at least 1 connection".to_owned()),
            (Some(wanted), _, Some(files)) if wanted > connections => Err(format!(
                "{wanted} connections need {} open files, but the limit is {files}",
                self.files()
            )),
            (_, Some(watches), _) if watches.saturating_add(watches / 4) >= connections => {
                Err(format!(
                    "{watches} watches and their reserve of a quarter would leave none of the \
                 {connections} connections for other requests"
                ))
            }
            _ => Ok(capacity),
        }
    }

    fn clamp(self, files: Option<u64>, memory: Option<u64>) -> Capacity {
        let size = |number: Option<u64>| number.and_then(|it| usize::try_from(it).ok());
        // Clients must not take the files that the log needs.
        let by_files = size(files).map_or(usize::MAX, |files| {
            let spare = files.saturating_sub(RESERVED_FILES + REFUSALS);
            spare.max(files / 8)
        });
        let by_memory = size(memory.map(|it| it / 8 / CONNECTION_BYTES)).unwrap_or(usize::MAX);
        let default = by_memory.clamp(FEW_CONNECTIONS, CONNECTIONS);
        let connections = self.or_connections(default).min(by_files);
        let connections = connections.min(Semaphore::MAX_PERMITS);
        // The reserve for other tokens adds a quarter, and other requests need the rest.
        let share = connections * 5 / 8;
        // Every release has served 256 watches, however few files it had.
        let least = self.connections.map_or(FEW_CONNECTIONS / 4, |_| 0);
        let watches = share.max(least);
        Capacity::new(connections, self.watches.unwrap_or(watches), memory)
    }

    fn or_connections(self, default: usize) -> usize {
        let for_watches = self.watches.map_or(0, |it| it.saturating_mul(8) / 5);
        self.connections.unwrap_or(default.max(for_watches))
    }
}

impl Default for Capacity {
    fn default() -> Self {
        Wanted::default().clamp(open_files(), None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(wanted: Wanted, files: u64, mib: u64) -> Result<(usize, usize), String> {
        let capacity = wanted.within(Some(files), Some(mib << 20))?;
        Ok((capacity.connections, capacity.watches))
    }

    #[test]
    fn the_defaults_leave_files_and_memory_for_the_group() {
        let default = |files, mib| limits(Wanted::default(), files, mib).unwrap();
        assert_eq!(default(65_536, 4_096), (16_000, 10_000));
        assert_eq!(default(65_536, 512), (2_048, 1_280));
        assert_eq!(default(65_536, 64), (1_024, 640));
        assert_eq!(default(1_024, 4_096), (832, 520));
        assert_eq!(default(128, 4_096), (16, 256));
    }

    #[test]
    fn unsent_events_get_a_share_of_a_small_memory() {
        let unsent = |mib: u64| Wanted::default().clamp(None, Some(mib << 20)).unsent_bytes >> 20;
        assert_eq!([64, 512, 4_096].map(unsent), [8, 16, 64]);
    }

    #[test]
    fn a_limit_that_cannot_be_reached_is_refused() {
        let wanted = |connections, watches| Wanted {
            connections,
            watches,
        };
        let many = wanted(None, Some(50_000));
        assert_eq!(limits(many, many.files(), 64), Ok((80_000, 50_000)));
        assert!(limits(many, 1_024, 64).unwrap_err().contains("the 832"));
        let refused = limits(wanted(Some(2_000), None), 1_024, 64).unwrap_err();
        assert!(refused.contains("need 2192 open files"), "{refused}");
        assert!(limits(wanted(Some(0), None), 1_024, 64).is_err());
        assert!(limits(wanted(Some(300), Some(256)), 1_024, 64).is_err());
        assert_eq!(limits(wanted(Some(300), None), 1_024, 64), Ok((300, 187)));
    }
}
