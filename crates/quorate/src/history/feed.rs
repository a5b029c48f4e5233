//! The live changes after a recovery, without gaps.
//!
//! The peer's own change feed reports a gap when its buffer has moved on, when the subscriber is
//! slow, and when the peer installs a snapshot. This feed fills each such gap by a replay from the
//! recovery's sources, and then subscribes again. It also replays an entry that removed more keys
//! than the peer's feed reports one by one.
//!
//! Invariant: exactly the changes up to `position` have been queued.

use std::{collections::VecDeque, future::poll_fn, sync::Arc, time::Duration};

use futures::{Stream, stream};
use quorate_core::Index;
use quorate_state::collections::Event;
use tokio::time::sleep;

use super::{
    change::{Change, Update},
    error::RecoveryError,
    peers::Peers,
    replay::Replay,
    sources::{Options, Sources},
};
use crate::{
    api::group::request,
    base::{broadcast::Taken, position::Position},
    mailbox::request::Request,
    model::changes::{ChangesError, Notification, Replayed, Since, Subscription},
};

/// The wait before subscribing again to a peer that has no history yet or is busy with replays.
const SUBSCRIBE_AGAIN: Duration = Duration::from_millis(100);

struct Feed {
    sources: Arc<Sources>,
    position: Position,
    source: Source,
    /// The replay of the last gap. A busy group may have moved on again when that replay ends.
    replay: Option<Box<Replay>>,
    /// The updates of one batch.
    queue: VecDeque<Update>,
}

enum Source {
    Unsubscribed,
    Peer(Subscription),
    /// The entries up to this index must be replayed.
    Gap(Index),
    Replay,
    End,
}

/// Streams the updates after `position`. The stream ends after an error.
pub(super) fn updates(
    options: &Arc<Options>,
    position: Position,
) -> impl Stream<Item = Result<Update, RecoveryError>> + Send + Unpin + use<> {
    let feed = Feed {
        sources: Sources::new(options, position.genesis),
        position,
        source: Source::Unsubscribed,
        replay: None,
        queue: VecDeque::new(),
    };
    Box::pin(stream::unfold(Some(feed), |feed| async {
        let mut feed = feed?;
        match feed.next().await {
            Ok(update) => Some((Ok(update?), Some(feed))),
            Err(RecoveryError::Closed) => None,
            Err(error) => Some((Err(error), None)),
        }
    }))
}

impl Feed {
    async fn next(&mut self) -> Result<Option<Update>, RecoveryError> {
        let peers = self.sources.options.peers.clone();
        let peers = peers.ok_or(RecoveryError::NoPeers)?;
        while self.queue.is_empty() {
            self.source = match std::mem::replace(&mut self.source, Source::End) {
                Source::Unsubscribed => self.subscribe(&peers).await?,
                Source::Peer(subscription) => self.receive(subscription).await?,
                Source::Gap(last) => self.fill_gap(&peers, last).await?,
                Source::Replay => self.replay().await?,
                Source::End => return Ok(None),
            };
        }
        Ok(self.queue.pop_front())
    }

    async fn subscribe(&mut self, peers: &Peers) -> Result<Source, RecoveryError> {
        let subscribing = request(&peers.group.shared, |reply| Request::Changes {
            group: peers.group.id(),
            prefix: self.sources.options.scope.prefix.clone(),
            since: Since::Position(self.position),
            reply,
        });
        match subscribing.await.ok_or(RecoveryError::Closed)? {
            Ok(subscription) => Ok(Source::Peer(subscription)),
            Err(refusal) => after_refusal(refusal).await,
        }
    }

    async fn receive(&mut self, mut subscription: Subscription) -> Result<Source, RecoveryError> {
        let batch = match &mut subscription {
            Subscription::Replay(replay) => match replay.recv().await {
                Some(Replayed::Changes(batch)) => batch,
                Some(Replayed::Live(live, _)) => return Ok(Source::Peer(Subscription::Live(live))),
                Some(Replayed::Failed(refusal)) => return after_refusal(refusal).await,
                None => return Ok(Source::End),
            },
            Subscription::Live(live) => match poll_fn(|cx| live.poll_take(cx)).await {
                Taken::Item(Notification::Changes(batch)) => batch,
                Taken::Item(Notification::Replaced(_)) | Taken::Lagged(_) => {
                    return Ok(Source::Unsubscribed);
                }
                Taken::End => return Ok(Source::End),
            },
        };
        self.replay = None;
        for entry in batch.chunk_by(|a, b| a.cursor == b.cursor) {
            let cursor = entry[0].cursor;
            if cursor.index <= self.position.cursor.index {
                continue;
            }
            let changes = self.sources.options.changes(entry);
            let is_range =
                |it: &Change| matches!(it.encoded_event(), Some(Event::RangeRemoved { .. }));
            if changes.iter().any(is_range) {
                return Ok(Source::Gap(cursor.index));
            }
            self.position.cursor = cursor;
            if !changes.is_empty() {
                let position = self.position;
                self.queue.push_back(Update { position, changes });
            }
        }
        Ok(Source::Peer(subscription))
    }

    /// Starts a replay up to the peer's current state.
    async fn fill_gap(&mut self, peers: &Peers, last: Index) -> Result<Source, RecoveryError> {
        let (at, end) = (self.position.cursor, peers.group.status().applied.index);
        let end = end.max(last).max(at.index);
        self.sources.options.refresh_backup().await;
        match &mut self.replay {
            Some(replay) => replay.extend(end).await?,
            None => {
                let replay = Box::pin(Replay::open(&self.sources, None, at.index, end)).await?;
                replay.check_position(at)?;
                self.replay = Some(Box::new(replay));
            }
        }
        Ok(Source::Replay)
    }

    async fn replay(&mut self) -> Result<Source, RecoveryError> {
        let Some(replay) = &mut self.replay else {
            return Ok(Source::Unsubscribed);
        };
        let Some(commands) = replay.next().await? else {
            return Ok(Source::Unsubscribed);
        };
        self.position.cursor = replay.applied();
        let changing = commands.into_iter().filter(|it| !it.changes.is_empty());
        self.queue.extend(changing.map(|command| Update {
            position: Position::new(self.sources.genesis, command.cursor),
            changes: command.changes,
        }));
        Ok(Source::Replay)
    }
}

/// Decides how to continue after the peer's feed has refused a position.
async fn after_refusal(why: ChangesError) -> Result<Source, RecoveryError> {
    match why {
        ChangesError::Forgotten { first, .. } => Ok(Source::Gap(first.index)),
        ChangesError::OtherHistory {
            asked: position,
            here: Some(found),
        } => Err(RecoveryError::OtherHistory { position, found }),
        _ => {
            sleep(SUBSCRIBE_AGAIN).await;
            Ok(Source::Unsubscribed)
        }
    }
}
