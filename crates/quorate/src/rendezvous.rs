//! Lookup of the running peers on this machine, for programs that are not peers themselves.

use std::path::Path;

use quorate_core::{NetworkId, PeerId};

use quorate_net::rendezvous::Rendezvous;
pub use quorate_net::rendezvous::{BootstrapGuard, PeerRecord, RendezvousError};

#[allow(deprecated)]
pub use crate::compat::rendezvous::*;

/// Returns the running peers of `network` on this machine with their records, sorted by id.
///
/// Reads the rendezvous directory `directory`, or the user's default. A record may say where its
/// peer serves clients; see [`crate::NetworkBuilder::note`]. Removes the records of dead processes,
/// and never creates the directory. Blocks for about a millisecond.
///
/// ```no_run
/// # fn main() -> Result<(), quorate::rendezvous::RendezvousError> {
/// for (peer, record) in quorate::rendezvous::live("shop", None)? {
///     println!("{peer} is process {} and serves {:?}", record.pid, record.notes.get("http"));
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// The directory is accessible to other users, belongs to another user, or cannot be read.
pub fn live(
    network: &str,
    directory: Option<&Path>,
) -> Result<Vec<(PeerId, PeerRecord)>, RendezvousError> {
    let Some(found) = Rendezvous::find(directory, NetworkId::from_name(network))? else {
        return Ok(Vec::new());
    };
    let peers = found.scan()?.into_iter();
    Ok(peers.map(|found| (found.peer, found.card)).collect())
}
