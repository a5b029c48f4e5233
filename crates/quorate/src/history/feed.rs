//! The live changes after a recovery, without gaps.
//!
//! The peer's own change feed reports a gap when its buffer has moved on, when the subscriber is
//! slow, and when the peer installs a snapshot. This feed fills each such gap by a replay from the
//! recovery's sources, and then subscribes again. It also replays an entry that removed more keys
//! than the peer's feed reports one by one.
//!
//! The peer reports only the changes within the scope, so the feed also takes a snapshot of the
//! peer's state now and then. Once the subscription has nothing more, the position moves to that
//! snapshot and so stays ahead of log compaction. The next replay also starts from the snapshot,
//! because a peer without a data directory has no other.
//!
//! Invariant: exactly the changes up to `position` have been queued.

use std::{collections::VecDeque, future::poll_fn, sync::Arc, time::Duration};

use futures::{FutureExt as _, Stream, stream};
use quorate_core::{Cursor, Index};
use quorate_state::collections::Event;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    change::{Change, Update},
    error::RecoveryError,
    limits::PROGRESS_INTERVAL,
    peers::Peers,
    replay::ReplayingReplica,
    sources::{Options, Sources},
};
use crate::{
    api::{group::request, read::Read},
    base::{broadcast::Taken, position::Position},
    mailbox::request::Request,
    model::{
        changes::{ChangesError, ChangesSubscriber, Notification, Replayed, Since, Subscription},
        snapshot::Snapshot,
    },
};

/// The wait before subscribing again to a peer that has no history yet or is busy with replays.
const SUBSCRIBE_AGAIN: Duration = Duration::from_millis(100);

struct HistoryFeed {
    sources: Arc<Sources>,
    position: Position,
    source: Source,
    /// The replay of the last gap. A busy group may have moved on again when that replay ends.
    replay: Option<Box<ReplayingReplica>>,
    /// The updates of one batch.
    queue: VecDeque<Update>,
    /// The newest snapshot that is not after the position.
    base: Option<Snapshot>,
    /// A snapshot that the position has yet to reach.
    ahead: Option<Snapshot>,
    /// The time of the next report of the position, unless the log is compacted earlier.
    due: Instant,
    /// The base of the peer's log at the last snapshot.
    compacted: Index,
}

enum Source {
    Unsubscribed,
    Peer(Subscription),
    /// The entries after `after` must be replayed, at least up to `last`. None between the position
    /// and `after` has a change within the scope.
    Gap {
        after: Index,
        last: Index,
    },
    Replay,
    End,
}

/// Streams the updates after `position`, some without changes. The stream ends after an error.
pub(super) fn updates(
    options: &Arc<Options>,
    position: Position,
) -> impl Stream<Item = Result<Update, RecoveryError>> + Send + Unpin + use<> {
    let feed = HistoryFeed {
        sources: Sources::new(options, position.genesis),
        position,
        source: Source::Unsubscribed,
        replay: None,
        queue: VecDeque::new(),
        base: None,
        ahead: None,
        due: Instant::now(),
        compacted: Index(0),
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

impl HistoryFeed {
    async fn next(&mut self) -> Result<Option<Update>, RecoveryError> {
        let peers = self.sources.options.peers.clone();
        let peers = peers.ok_or(RecoveryError::NoPeers)?;
        while self.queue.is_empty() {
            self.source = match std::mem::replace(&mut self.source, Source::End) {
                Source::Unsubscribed => self.subscribe(&peers).await?,
                Source::Peer(subscription) => self.receive(&peers, subscription).await?,
                Source::Gap { after, last } => self.fill_gap(&peers, after, last).await?,
                Source::Replay => self.replay().await?,
                Source::End => return Ok(None),
            };
        }
        Ok(self.queue.pop_front())
    }

    async fn subscribe(&mut self, peers: &Peers) -> Result<Source, RecoveryError> {
        let subscribing = request(&peers.group.shared, |reply| Request::Changes {
            group: peers.group.id(),
            prefixes: self.sources.options.scope.prefix.clone().into(),
            since: Since::Position(self.position),
            reply,
        });
        match subscribing.await.ok_or(RecoveryError::Closed)? {
            Ok(subscription) => Ok(Source::Peer(subscription)),
            Err(refusal) => after_refusal(refusal, self.position).await,
        }
    }

    async fn receive(
        &mut self,
        peers: &Peers,
        mut subscription: Subscription,
    ) -> Result<Source, RecoveryError> {
        let batch = match &mut subscription {
            Subscription::Replay(replay) => match replay.recv().await {
                Some(Replayed::Changes(batch)) => batch,
                Some(Replayed::Live(live, _)) => return Ok(Source::Peer(Subscription::Live(live))),
                Some(Replayed::Failed(refusal)) => {
                    return after_refusal(refusal, self.position).await;
                }
                None => return Ok(Source::End),
            },
            Subscription::Live(live) => match self.take(peers, live).await {
                Some(Taken::Item(Notification::Changes(batch))) => batch,
                Some(Taken::Item(Notification::Replaced(_)) | Taken::Lagged(_)) => {
                    return Ok(Source::Unsubscribed);
                }
                Some(Taken::End) => return Ok(Source::End),
                None => return Ok(Source::Peer(subscription)),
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
                let (after, last) = (cursor.index.previous(), cursor.index);
                return Ok(Source::Gap { after, last });
            }
            self.advance(cursor);
            if !changes.is_empty() {
                let position = self.position;
                self.queue.push_back(Update { position, changes });
            }
        }
        Ok(Source::Peer(subscription))
    }

    /// Waits for the next item of the subscription. Returns `None` if there is none, but the
    /// position has advanced or a snapshot is due.
    async fn take(
        &mut self,
        peers: &Peers,
        live: &ChangesSubscriber,
    ) -> Option<Taken<Notification, Cursor>> {
        let mut status = peers.group.group_shared.status.clone();
        let compacted = status.borrow().base.index;
        if self.ahead.is_none() && (Instant::now() >= self.due || compacted != self.compacted) {
            (self.due, self.compacted) = (Instant::now() + PROGRESS_INTERVAL, compacted);
            // A peer that has not caught up has no snapshot yet.
            let reading = peers.group.snapshot(Read::Local).timeout(SUBSCRIBE_AGAIN);
            self.ahead = reading.await.ok();
        }
        let take = || poll_fn(|cx| live.poll_take(cx));
        if let Some(taken) = take().now_or_never() {
            return Some(taken);
        }
        // The peer queues the changes of an entry before a snapshot can have that entry.
        if let Some(snapshot) = self.ahead.take() {
            let (cursor, at) = (snapshot.cursor(), self.position.cursor);
            (self.base, self.replay) = (Some(snapshot), None);
            if cursor.index > at.index {
                self.advance(cursor);
                self.report_position();
                return None;
            }
        }
        let (due, seen) = (self.due, self.base.as_ref().map(Snapshot::cursor));
        let mut log = status.clone();
        let advanced = async {
            sleep_until(due).await;
            let moved = status.wait_for(|it| Some(it.applied) != seen);
            moved.await.is_ok()
        };
        let compacting = async { log.wait_for(|it| it.base.index != compacted).await.is_ok() };
        tokio::select! {
            taken = take() => Some(taken),
            true = advanced => None,
            true = compacting => None,
        }
    }

    /// Starts a replay up to the peer's current state.
    async fn fill_gap(
        &mut self,
        peers: &Peers,
        after: Index,
        last: Index,
    ) -> Result<Source, RecoveryError> {
        let end = peers.group.status().applied.index.max(last).max(after);
        self.sources.options.refresh_backup().await;
        match &mut self.replay {
            Some(replay) => replay.extend(end).await?,
            None => {
                let opening = ReplayingReplica::open(&self.sources, self.base.clone(), after, end);
                let replay = Box::pin(opening).await?;
                if after == self.position.cursor.index {
                    replay.check_position(self.position.cursor)?;
                }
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
        let applied = replay.applied();
        self.advance(applied);
        let changing = commands.into_iter().filter(|it| !it.changes.is_empty());
        self.queue.extend(changing.map(|command| Update {
            position: Position::new(self.sources.genesis, command.cursor),
            changes: command.changes,
        }));
        if self.queue.is_empty() && Instant::now() >= self.due {
            self.due = Instant::now() + PROGRESS_INTERVAL;
            self.report_position();
        }
        Ok(Source::Replay)
    }

    fn advance(&mut self, cursor: Cursor) {
        self.position.cursor = cursor;
        if let Some(reached) = self.ahead.take_if(|it| it.cursor().index <= cursor.index) {
            self.base = Some(reached);
        }
    }

    fn report_position(&mut self) {
        let (position, changes) = (self.position, Vec::new());
        self.queue.push_back(Update { position, changes });
    }
}

/// Decides how to continue after the peer's feed has refused a position.
async fn after_refusal(why: ChangesError, at: Position) -> Result<Source, RecoveryError> {
    match why {
        ChangesError::Forgotten { first, .. } => Ok(Source::Gap {
            after: at.cursor.index,
            last: first.index,
        }),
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
