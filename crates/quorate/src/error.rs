//! [`Error`], into which `?` converts each of this crate's errors.

use std::{error::Error as StdError, fmt, io};

use quorate_core::{MemberError, MemberNameError};
use quorate_state::{ItemError, SequenceError, collections};

#[cfg(feature = "mesh")]
use crate::mesh;
use crate::{
    access,
    api::{self, write::WriteError},
    base, checkpoints, data_dir, discovery, model, procedure, rendezvous, testing,
};
#[cfg(feature = "backup")]
use crate::{backup, history};

/// Any error of this crate or of `quorate-http`, for a function that does several kinds of things.
/// The feature `client` adds the errors of `quorate-client`. [`Error::other`] wraps all others.
///
/// `Debug` prints the message with its causes, so `main` can return this type.
///
/// ```no_run
/// # use quorate::prelude::*;
/// async fn restock(group: &Group) -> Result<u64, quorate::Error> {
///     let stock = group.map::<String, u64>("stock");
///     stock.insert("apple".to_owned(), 7).await?;
///     Ok(stock.len(Read::Linearizable).await?)
/// }
/// ```
pub struct Error(Box<dyn StdError + Send + Sync>);

impl Error {
    /// Wraps any other error, or a message.
    pub fn other(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self(error.into())
    }

    /// Returns the original error if it is an `E`. That of any write is a `WriteError<()>`.
    pub fn downcast_ref<E: StdError + 'static>(&self) -> Option<&E> {
        self.0.downcast_ref()
    }
}

impl<I> From<WriteError<I>> for Error {
    fn from(error: WriteError<I>) -> Self {
        Self::other(error.without_input())
    }
}

#[cfg(feature = "mesh")]
impl<E> From<mesh::CallError<E>> for Error
where
    mesh::CallError<E>: StdError + Send + Sync + 'static,
{
    fn from(error: mesh::CallError<E>) -> Self {
        Self::other(error)
    }
}

macro_rules! wrap {
    ($($source:ty,)*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Self {
                Self::other(error)
            }
        }
    )*};
}

wrap! {
    access::AccessError,
    access::InvitationError,
    access::RedeemError,
    access::TokenError,
    api::admin::LeaveError,
    api::admin::TransferError,
    api::client::ClientError,
    api::network::AddPeerError,
    api::network::BuildError,
    api::open::OpenError,
    api::outbox_batch::BatchError,
    api::transaction::retry::TransactError,
    api::when::WhenClosed,
    base::host_port::HostPortError,
    base::name::NameError,
    base::position::PositionError,
    base::ticket::TicketError,
    checkpoints::ChangeError,
    checkpoints::CreateError,
    checkpoints::IdentifierError,
    checkpoints::LatestError,
    checkpoints::RestoreError,
    checkpoints::VaultError,
    collections::ParseRevisionError,
    collections::Refusal,
    collections::lease::ParseLeaseIdError,
    collections::lock::ParseFencingTokenError,
    data_dir::DataDirError,
    data_dir::HistoryError,
    data_dir::RecoveryError,
    data_dir::ReplayError,
    discovery::OptionError,
    io::Error,
    model::changes::ChangesError,
    checkpoints::CheckpointError,
    checkpoints::NamingError,
    model::event::EventsClosed,
    model::event::EventsLagged,
    model::query::ReadError,
    procedure::CallError,
    rendezvous::RendezvousError,
    testing::ClusterError,
    ItemError,
    MemberError,
    MemberNameError,
    SequenceError,
}

#[cfg(feature = "mesh")]
wrap! {
    mesh::ConnectError,
    mesh::JoinError,
    mesh::MeshClosed,
    mesh::OpenStreamError,
    mesh::PayloadError,
    mesh::RecordError,
    mesh::RecvError,
    mesh::SendError,
    mesh::ServeError,
    mesh::SubjectError,
}

#[cfg(feature = "backup")]
wrap! {
    backup::BackupError,
    backup::RestoreError,
    backup::store::StoreError,
    history::Conflict,
    history::RecoveryError,
}

#[cfg(feature = "client")]
wrap! {
    quorate_client::Error,
}

#[cfg(feature = "outbox")]
wrap! {
    quorate_outbox::OutboxError,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quorate_net::with_causes(self))
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source()
    }
}

#[cfg(all(test, feature = "client"))]
mod tests {
    use super::*;

    #[test]
    fn the_remote_clients_error_converts_and_can_be_recovered() {
        let error = Error::from(quorate_client::Client::builder().build().unwrap_err());
        assert!(error.downcast_ref::<quorate_client::Error>().is_some());
    }
}
