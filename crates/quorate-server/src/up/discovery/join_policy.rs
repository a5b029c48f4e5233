//! Decides whether this machine knows of a history that forbids a peer to bootstrap alone.
//!
//! The library's bootstrap guards cover the data directories on this machine. They cannot cover
//! members elsewhere, which outlive a lost data directory. So a durable peer that shares its group
//! with another machine leaves a record outside its data directory:
//!
//! ```text
//! DATA/quorate/NETWORK/GROUP/history-<group id>      DATA is the user's directory for data
//!   quorate-history 1
//!   genesis <genesis id>
//! ```
//!
//! Only the file's name is read. The group id depends on the secret, so a record with another id
//! shows a peer that was started without the ticket or key file of the others.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use quorate::{Bootstrap, GenesisId, Network, NetworkBuilder, Ticket, rendezvous};
use quorate_env::unstable::is_simulated;
use quorate_http::unstable::GROUP_NOTE;

use crate::{
    base::secret_file,
    up::{UpArgs, default_dir, rescue::earlier_rescues},
};

const PREFIX: &str = "history-";

/// The note in the rendezvous record of a peer with a ticket. It identifies the ticket's secret.
const TICKET_NOTE: &str = "ticket-id";

const THROUGH_PEER: &str = "waiting for a group to join through --peer; if the group does not \
    exist yet, start each of its N peers with --expect N";

const START_AGAIN: &str = "to start a new, empty group instead, which can never be merged with \
    the other, add --bootstrap alone";

/// What this machine knows about the group's history.
#[derive(Clone, Debug)]
pub(in crate::up) struct JoinPolicy {
    /// The path of the record, if the user has a directory for data.
    record: Option<PathBuf>,
    /// The bootstrap mode, unless the library's default applies.
    pub(in crate::up) mode: Option<Bootstrap>,
    /// What the peer logs while it waits for a group.
    pub(in crate::up) reason: Option<String>,
}

impl JoinPolicy {
    /// Looks for records and for running peers. `has_secret` is true if an option gave the secret.
    pub(in crate::up) fn new(
        args: &UpArgs,
        network: &Network,
        ticket: &Ticket,
        has_secret: bool,
    ) -> Self {
        let group = args.group_id(network, &ticket.secret);
        let place = default_dir::of_group(network.name(), &args.group).ok();
        let record = place.as_ref().map(|it| it.join(format!("{PREFIX}{group}")));
        let is_stored = network
            .recovery()
            .is_some_and(|it| it.groups.contains(&group));
        // This rule overrides `--bootstrap`, because a supervisor repeats that flag by itself.
        if !is_stored && let Some(reason) = saved_state(network) {
            return Self {
                record,
                mode: Some(Bootstrap::Join),
                reason: Some(reason),
            };
        }
        if let Some(record) = &record
            && args.bootstrap() == Some(Bootstrap::Alone)
            && !is_stored
        {
            // The user bootstraps anew. If the removal fails, the flag is just needed once more.
            fs::remove_file(record).unwrap_or_default();
        }
        let has_other_secret =
            || place.is_some_and(|it| has_record(&it)) || has_joiner(args, ticket);
        let name = &args.group;
        let reason = if args.invite.is_some() {
            Some("waiting to join the group through the inviter".to_owned())
        } else if args.bootstrap().is_some() || !args.peer.is_empty() {
            None
        } else if network.only_joins() {
            Some(THROUGH_PEER.to_owned())
        } else if is_stored {
            None
        } else if let Some(record) = record.as_ref().filter(|it| it.exists()) {
            Some(format!(
                "waiting to join group {name}, which has members on other machines according to \
                 {}: start them, or name one with --peer; {START_AGAIN}",
                record.display()
            ))
        } else if !has_secret && has_other_secret() {
            Some(format!(
                "waiting to join group {name}: another peer on this machine shares it with other \
                 machines, so give this peer the same --peer TICKET or --key-file; {START_AGAIN}"
            ))
        } else {
            None
        };
        Self {
            record,
            mode: args
                .bootstrap()
                .or(reason.as_ref().map(|_| Bootstrap::Join)),
            reason,
        }
    }

    /// Records that `genesis` has members on other machines. Blocks for an fsync.
    pub(super) fn record(&self, genesis: GenesisId) -> io::Result<()> {
        let Some((path, directory)) = self.record.as_ref().and_then(|it| Some((it, it.parent()?)))
        else {
            return Ok(());
        };
        secret_file::make_directory(directory)?;
        fs::write(path, format!("quorate-history 1\ngenesis {genesis}\n"))?;
        secret_file::sync_directory(directory);
        Ok(())
    }
}

/// Returns the reason to wait, if this data directory has lost its files and its state was saved.
fn saved_state(network: &Network) -> Option<String> {
    let saved = earlier_rescues(&network.recovery()?.path)
        .into_iter()
        .max()?;
    Some(format!(
        "waiting to join the group, because this data directory has lost its files: if no other \
         member is left, start the saved state with --data-dir {}; to start a new, empty group \
         instead, first move that directory elsewhere",
        saved.display()
    ))
}

fn has_record(place: &Path) -> bool {
    let mut entries = fs::read_dir(place).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
}

/// Adds the note by which other peers on this machine see that this peer has a ticket.
pub(super) fn note(builder: NetworkBuilder, ticket: &Ticket, group: &str) -> NetworkBuilder {
    builder.note(TICKET_NOTE, &secret_id(ticket, group))
}

/// Returns a hash that tells secrets apart without revealing them.
fn secret_id(ticket: &Ticket, group: &str) -> String {
    ticket.group_key(group).group_id(TICKET_NOTE).to_string()
}

/// Returns true if a running peer of the same group name has a ticket with another secret than
/// `own`. Such a peer may be in memory, and then leaves no record.
fn has_joiner(args: &UpArgs, own: &Ticket) -> bool {
    if is_simulated() {
        return false;
    }
    let id = secret_id(own, &args.group);
    let peers = rendezvous::live(&own.network, None).unwrap_or_default();
    peers.iter().any(|(_, record)| {
        record.notes.get(GROUP_NOTE) == Some(&args.group)
            && record
                .notes
                .get(TICKET_NOTE)
                .is_some_and(|other| *other != id)
    })
}
