//! The state that every route shares: the peer, and its group with any state machine.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use axum::{http::StatusCode, response::Response};
use quorate::{
    CollectionKind, Cursor, Group, Network, Position, Read, ReadError, Snapshot, StallReason,
    WriteError,
    access::Access,
    backup::Backup,
    health::{Problem, ProblemKind as Kind},
    procedure::Procedures,
    unstable::{self, Memory},
};
use serde::Serialize;
use tokio::sync::{Notify, Semaphore, watch};

use crate::{
    base::{
        capacity::Capacity,
        codec::Codec,
        consistency::{Consistency, note_known},
        error::{ApiError, json},
        response::{CURSOR, mark},
    },
    peer::{shared_read, write_limit::WriteLimit},
};

/// The first machine version whose writes record revisions.
pub(crate) const REVISIONS_VERSION: u32 = 2;

/// The peer whose routes a server serves.
#[derive(Debug)]
pub struct LocalPeer {
    /// The peer.
    pub(crate) net: Network,
    /// The name of the network.
    pub(crate) network: String,
    /// The group.
    pub(crate) group: Group<()>,
    /// The group's tokens and admissions.
    pub access: Access,
    /// Becomes true when the server stops, which ends watches and long polls.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Notified once the peer has left the group.
    pub(crate) left: Notify,
    /// The group's backup on this peer.
    pub(crate) backup: Option<Arc<Backup>>,
    /// Whether clients can dial this server by key.
    pub(crate) serves_by_key: AtomicBool,
    /// Whether the program has yet to start serving.
    pub(crate) is_starting: bool,
    /// The limits on connections and watches.
    pub(crate) capacity: Capacity,
    /// The collections whose types the program has exposed.
    pub(crate) exposed: Exposed,
    /// The program's procedures, if the server offers them.
    pub(crate) procedures: Option<Procedures>,
    /// The procedures that the program has described.
    pub(crate) schemas: Schemas,
    /// Whether the program serves `/v1/session`.
    pub(crate) has_sign_in: bool,
    /// The limit on each stored token's writes, if the program has set one.
    pub(crate) write_limit: Option<WriteLimit>,
    /// Held while a digest is computed, because each computation pins a snapshot.
    pub(crate) digest_turn: Semaphore,
}

pub(crate) type Exposed = BTreeMap<&'static str, (CollectionKind, Codec)>;

/// The JSON Schemas of each procedure's arguments and result.
pub(crate) type Schemas = BTreeMap<&'static str, [serde_json::Value; 2]>;

/// Returns the text of the first problem that has one of these kinds.
pub(crate) fn first_text(problems: &[Problem], kinds: &[Kind]) -> Option<String> {
    let found = problems
        .iter()
        .find(|problem| kinds.contains(&problem.kind));
    found.map(Problem::to_string)
}

impl LocalPeer {
    /// Returns the state for `group` of `net`, without a backup.
    pub fn new<M>(net: Network, group: Group<M>, stopping: watch::Receiver<bool>) -> Self {
        Self {
            network: net.name().to_owned(),
            net,
            access: group.access(),
            group: unstable::untyped(&group),
            stopping,
            left: Notify::new(),
            backup: None,
            serves_by_key: false.into(),
            is_starting: false,
            capacity: Capacity::default(),
            exposed: Exposed::new(),
            procedures: None,
            schemas: Schemas::new(),
            has_sign_in: false,
            write_limit: None,
            digest_turn: Semaphore::new(1),
        }
    }

    /// Returns the memory budget that the peer and the server share.
    pub(crate) fn memory(&self) -> &Arc<Memory> {
        unstable::memory(&self.net)
    }

    /// Returns this peer's applied position, or `None` if it has not joined a history yet.
    pub(crate) fn position(&self) -> Option<Position> {
        let applied = unstable::applied(&self.group);
        Some(Position {
            genesis: applied.genesis?,
            cursor: applied.cursor,
        })
    }

    /// Returns the position of `cursor`.
    pub(crate) fn place(&self, cursor: Cursor) -> Option<Position> {
        Some(Position {
            genesis: unstable::applied(&self.group).genesis?,
            cursor,
        })
    }

    /// Responds with the JSON that `body` makes of the position of `cursor`.
    pub(crate) fn respond<T: Serialize>(
        &self,
        cursor: Cursor,
        body: impl FnOnce(Option<String>) -> T,
    ) -> Response {
        let position = self.place(cursor);
        let mut response = json(StatusCode::OK, &body(position.map(|it| it.to_string())));
        mark(&mut response, position);
        response
    }

    /// Adds this peer's applied position to a response that has none.
    pub(crate) fn with_cursor(&self, mut response: Response) -> Response {
        if !response.headers().contains_key(CURSOR) {
            mark(&mut response, self.position());
        }
        response
    }

    /// Returns true if writes record revisions.
    pub(crate) fn has_revisions(&self) -> bool {
        unstable::applied(&self.group).version >= REVISIONS_VERSION
    }

    /// Returns this peer's applied position.
    ///
    /// # Errors
    /// The peer has not joined a history yet.
    pub(crate) fn joined(&self) -> Result<Position, ApiError> {
        self.position().ok_or_else(|| {
            ApiError::no_quorum(Some("this peer has not joined a group yet".to_owned()))
        })
    }

    /// Fails if this peer has stopped participating in its group.
    pub(crate) fn check_participating(&self) -> Result<(), ApiError> {
        match self.group.status().poisoned {
            Some(reason) => Err(ApiError::poisoned(reason)),
            None => Ok(()),
        }
    }

    /// Says why requests through this peer do not complete, if the cause is known.
    pub(crate) fn why(&self) -> Option<String> {
        let problems = self.group.problems();
        first_text(
            &problems,
            &[Kind::Unavailable, Kind::NotJoined, Kind::Behind],
        )
    }

    /// Says why a watch should move to another peer, if it should.
    pub(crate) fn why_not_following(&self) -> Option<String> {
        match self.group.status().stall()?.cause {
            // This peer still has every change.
            StallReason::StuckVoters | StallReason::SlowWrites => None,
            _ => self.why(),
        }
    }

    /// Takes a snapshot that is as fresh as `read` asks for. Its client table may be stale.
    pub(crate) async fn read(
        &self,
        read: impl Into<Consistency>,
        timeout: Duration,
    ) -> Result<Snapshot, ApiError> {
        let read = read.into();
        if matches!(read, Consistency::Read(Read::Linearizable))
            && let Some(shared) = shared_read::join(timeout)
        {
            let take = || Box::pin(self.read_alone(read, timeout));
            return shared.get_or_init(take).await.clone();
        }
        self.read_alone(read, timeout).await
    }

    async fn read_alone(&self, read: Consistency, timeout: Duration) -> Result<Snapshot, ApiError> {
        self.joined()?;
        let taken = match read {
            Consistency::Read(read) => unstable::items(&self.group, read).timeout(timeout).await,
            Consistency::LastKnown => {
                let known = tokio::time::timeout(timeout, self.group.last_known()).await;
                known.unwrap_or(Err(ReadError::Unavailable)).map(|known| {
                    note_known(&known);
                    known.snapshot
                })
            }
        };
        taken.map_err(|error| self.read_error(&error, read))
    }

    /// Converts the error of a read, and adds the cause if this peer is poisoned or stalled.
    pub(crate) fn read_error(&self, error: &ReadError, read: Consistency) -> ApiError {
        let status = self.group.status();
        if let Some(reason) = status.poisoned {
            return ApiError::poisoned(reason);
        }
        match (error, read) {
            // The group has a leader, but this peer has not applied the cursor yet.
            (ReadError::Unavailable, Consistency::Read(Read::AtLeast(cursor)))
                if status.leader.is_some() =>
            {
                ApiError::not_here_yet(cursor, status.applied)
            }
            _ => ApiError::of_read(error, self.why()),
        }
    }

    /// Converts the error of a write, and adds the cause if this peer is poisoned or stalled.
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
