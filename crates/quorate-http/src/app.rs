//! The state that all HTTP handlers share: the peer, its group and its map.

use std::{sync::Arc, time::Duration};

use axum::{
    http::{HeaderName, HeaderValue, StatusCode},
    response::Response,
};
use quorate::{
    Cursor, Group, GroupStatus, Map, Network, Position, Read, ReadError, Snapshot, StallReason,
    WriteError, discovery::DiscoveryStatus,
};
use serde::Serialize;
use tokio::sync::{Notify, Semaphore, watch};

use crate::{
    blob::Blob,
    limits::{EXPORTS, LOCK_WAITS, WATCHERS},
};

use super::{
    error::{ApiError, json},
    event_cache::SharedEvents,
    writer::Writer,
};

/// The header that says where an answer stands in the group's log.
pub(crate) const CURSOR: HeaderName = HeaderName::from_static("quorate-cursor");

/// What a peer's HTTP interface serves from.
#[derive(Debug)]
pub(crate) struct App {
    /// The peer.
    pub(crate) net: Network,
    /// The name of the network.
    pub(crate) network: String,
    /// The group.
    pub(crate) group: Group,
    /// Its keys and values.
    pub(crate) kv: Map<Vec<u8>, Blob>,
    /// What gives writes without a name one.
    pub(crate) writer: Writer,
    /// Room for watchers.
    pub(crate) watchers: Arc<Semaphore>,
    /// The encoded events that watchers share.
    pub(super) events: SharedEvents,
    /// Room for exports.
    pub(super) exports: Arc<Semaphore>,
    /// Room for requests that wait for a lock.
    pub(super) lock_waits: Semaphore,
    /// Says that the peer stops: answers without an end must end.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Told once the peer has left the group.
    pub(crate) left: Notify,
    /// Why this peer only joins, if its options do not make that obvious.
    pub(crate) join_reason: Option<String>,
    /// The group's backup on this peer.
    pub(crate) backup: Option<Arc<quorate::backup::Backup>>,
    /// Set if this peer has had a backup and was started without one.
    pub(crate) backup_warning: Option<String>,
}

impl App {
    /// Puts together what serves `group` of `net`.
    pub(crate) fn new(net: Network, group: Group, stopping: watch::Receiver<bool>) -> Self {
        Self {
            network: net.name().to_owned(),
            net,
            kv: group.map(crate::blob::KV),
            group,
            writer: Writer::default(),
            watchers: Arc::new(Semaphore::new(WATCHERS)),
            events: SharedEvents::default(),
            exports: Arc::new(Semaphore::new(EXPORTS)),
            lock_waits: Semaphore::new(LOCK_WAITS),
            stopping,
            left: Notify::new(),
            join_reason: None,
            backup: None,
            backup_warning: None,
        }
    }

    /// Adds the backup that the status reports.
    pub(crate) fn with_backup(self, backup: Option<Arc<quorate::backup::Backup>>) -> Self {
        Self { backup, ..self }
    }

    /// Returns where this peer's state stands, once it is part of a history.
    pub(crate) fn position(&self) -> Option<Position> {
        let status = self.group.status();
        Some(Position {
            genesis: status.genesis?,
            cursor: status.applied,
        })
    }

    /// Returns the position of `cursor`.
    pub(crate) fn place(&self, cursor: Cursor) -> Option<Position> {
        Some(Position {
            genesis: self.group.status().genesis?,
            cursor,
        })
    }

    /// Responds with the JSON that `body` makes of the position of `cursor`.
    pub(super) fn respond<T: Serialize>(
        &self,
        cursor: Cursor,
        body: impl FnOnce(Option<String>) -> T,
    ) -> Response {
        let position = self.place(cursor);
        let mut response = json(StatusCode::OK, &body(position.map(|it| it.to_string())));
        mark(&mut response, position);
        response
    }

    /// Returns true if writes record revisions, which they do from machine version 2 on.
    pub(super) fn has_revisions(&self) -> bool {
        self.group.status().version >= 2
    }

    /// Returns the history that this peer is part of.
    ///
    /// # Errors
    /// It is part of none yet.
    pub(crate) fn joined(&self) -> Result<Position, ApiError> {
        self.position().ok_or_else(|| {
            ApiError::no_quorum(Some("this peer has not joined a group yet".to_owned()))
        })
    }

    /// Refuses where this peer takes no part in its group any more.
    pub(crate) fn check_participating(&self) -> Result<(), ApiError> {
        match self.group.status().poisoned {
            Some(reason) => Err(ApiError::poisoned(reason)),
            None => Ok(()),
        }
    }

    /// Says why the group is stalled, if it is.
    pub(crate) fn why(&self) -> Option<String> {
        self.stall(&self.group.status(), None)
    }

    /// Says why the group is stalled, with the addresses and problems in `discovery`.
    pub(crate) fn stall(
        &self,
        status: &GroupStatus,
        discovery: Option<&DiscoveryStatus>,
    ) -> Option<String> {
        let has_problem = discovery.is_some_and(|it| !it.problems.is_empty());
        let waits_to_join = status.stall().is_some_and(|stall| {
            use StallReason::{NoGroup, NobodyInSight};
            matches!(stall.cause, NobodyInSight | NoGroup { .. })
        });
        match &self.join_reason {
            Some(reason) if waits_to_join && !has_problem => Some(reason.clone()),
            _ => crate::words::stall(status, discovery),
        }
    }

    /// Takes a snapshot that is as fresh as `read` asks for.
    pub(crate) async fn read(&self, read: Read, timeout: Duration) -> Result<Snapshot, ApiError> {
        self.joined()?;
        let taken = self.group.snapshot(read).timeout(timeout).await;
        taken.map_err(|error| {
            let status = self.group.status();
            if let Some(reason) = status.poisoned {
                return ApiError::poisoned(reason);
            }
            match (&error, read) {
                // There is a leader; what was asked for just has not come here yet.
                (ReadError::Unavailable, Read::AtLeast(cursor)) if status.leader.is_some() => {
                    ApiError::not_here_yet(cursor, status.applied)
                }
                _ => ApiError::of_read(&error, self.why()),
            }
        })
    }

    /// Says why a write was not committed.
    pub(crate) fn write_error<I>(&self, error: &WriteError<I>) -> ApiError
    where
        WriteError<I>: std::fmt::Display,
    {
        match (error, self.group.status().poisoned) {
            (WriteError::Closed { .. }, Some(reason)) => ApiError::poisoned(reason),
            _ => ApiError::of_write(error, self.why()),
        }
    }
}

/// Says in an answer where it stands in the log.
pub(crate) fn mark(response: &mut Response, position: Option<Position>) {
    let Some(position) = position else { return };
    let text = position.to_string();
    if let Ok(value) = HeaderValue::try_from(text) {
        response.headers_mut().insert(CURSOR, value);
    }
}
