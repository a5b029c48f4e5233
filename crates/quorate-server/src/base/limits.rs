//! Every limit of the server, with the reason for its number.

use std::time::Duration;

/// How long a peer waits for a lock that another starting peer holds, such as while that peer
/// chooses its data directory and reads the log.
pub(crate) const TURN: Duration = Duration::from_secs(5);

/// The interval between two attempts to take that lock.
pub(crate) const TURN_LOOK: Duration = Duration::from_millis(10);

/// How long an orderly stop may take in all.
pub const STOP_TIME: Duration = Duration::from_secs(2);

/// Bytes that are read of a key file or a token file. A longer file is some other kind of file.
pub(crate) const SECRET_FILE: usize = 4 << 10;

/// Bytes of a configuration file: hundreds of tickets.
pub(crate) const CONFIG_FILE: usize = 256 << 10;

/// Characters of a network's or a group's name.
pub const NAME: usize = 64;

/// How often a joiner checks whether discovery has found its inviter at a new address.
pub(crate) const INVITER_LOOK: Duration = Duration::from_millis(100);

/// The writes a minute of each token once visitors can sign in. A page that writes at each key
/// press makes about 300.
pub(crate) const USER_WRITES: u32 = 1_200;
