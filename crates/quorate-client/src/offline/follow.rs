//! The task that keeps one mirror current.
//!
//! Invariants:
//!
//! - The stored items are the state that the group had at the stored cursor.
//! - They all have the stored representation. A peer with other types causes a reload.
//! - They include no write that the outbox has as pending, because a view would count it twice.
//!
//! The pages of a reload share one snapshot. If the peer lacks it, they have different cursors.
//! Puts and removals do not depend on the old value, so replaying them from the first page's cursor
//! to the last one's gives an exact state.
//!
//! A queue is reloaded at every change, and a list unless it grows at its back or shrinks at its
//! front, because their items move. So is a collection after the removal of a range, whose bounds
//! need not follow the order of the stored keys, and after a `reset`, which may belong to another
//! history.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_api::wire::{CollectionItem, CollectionPage, OperationResult, STORED_REPRESENTATION};
use quorate_env::unstable::{self as env, Locked as _};
use quorate_outbox::{Entry, Queue};
use redb::ReadableTableMetadata as _;
use serde_json::value::RawValue;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    outbox,
    store::{Edit, Header, Store, Target, key_of},
};
use crate::{
    client::body,
    collections::Handle,
    error::{Error, ErrorKind},
    kv::Cursor,
    limits::{
        MIRROR_CHECK, MIRROR_COMMIT, MIRROR_INQUIRY, MIRROR_PAUSES, MIRROR_RECEIPTS,
        TRANSFER_SILENCE,
    },
    unstable::watcher::Watcher,
};

/// One mirror's file and source.
#[derive(Debug)]
pub(super) struct Follower {
    pub(super) handle: Handle,
    pub(super) prefix: Option<String>,
    pub(super) store: Store,
    pub(super) queue: Queue,
    pub(super) status: watch::Sender<Status>,
    /// Whether the items stay if the group has another history.
    pub(super) pins_history: Arc<AtomicBool>,
    /// Asks for a check at once.
    pub(super) wake: Notify,
    /// The dismissed writes that the stored items do not include yet.
    pub(super) dismissed: Mutex<Vec<Arc<Entry>>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    /// The start of the last check that the items have passed in this process.
    pub(super) current: Option<Instant>,
    /// The failure of the last attempt, with the start of that attempt.
    pub(super) problem: Option<(Instant, Error)>,
}

/// A linearizable read: the group had reached `cursor` at this time.
struct Check {
    cursor: String,
    representation: String,
    at: (Instant, SystemTime),
}

impl Check {
    fn header(&self, cursor: &str) -> Header {
        Header::new(cursor.to_owned(), self.representation.clone(), self.at.1)
    }
}

/// The parameters of a further page.
struct Next {
    start: String,
    snapshot: Option<String>,
}

impl Next {
    fn of(page: &CollectionPage) -> Option<Self> {
        let (start, snapshot) = (page.next.clone()?, page.snapshot.clone());
        Some(Self { start, snapshot })
    }
}

/// The edits up to a cursor, or `None` for a change that needs a reload.
type Changes = Option<(Vec<Edit>, String)>;

/// A watch without an end. The stream keeps a read in progress while a check interrupts the wait,
/// so the watcher still notices a silent connection.
type Feed = BoxStream<'static, Result<Changes, Error>>;

/// Returns true if both cursors are of one history, and `cursor` is the later one.
pub(super) fn is_after(cursor: &str, other: &str) -> bool {
    let parts = |it| {
        let (genesis, rest) = str::split_once(it, '/')?;
        Some((genesis, rest.rsplit_once('/')?.1.parse::<u64>().ok()?))
    };
    let both = parts(cursor).zip(parts(other));
    both.is_some_and(|(one, other)| one.0 == other.0 && one.1 > other.1)
}

fn history(cursor: &str) -> Option<&str> {
    cursor.split('/').next()
}

impl Follower {
    pub(super) async fn run(self: Arc<Self>) {
        let (mut pause, mut reloads) = (MIRROR_PAUSES[0], false);
        loop {
            let began = Instant::now();
            // Without an error, the changes do not suffice.
            let error = self.follow(reloads).await.err();
            let is_expired = |it: &Error| it.kind() == ErrorKind::CursorExpired && !reloads;
            let error = error.filter(|it| !is_expired(it));
            reloads = error.is_none();
            // During a deployment, a proxy may alternate between peers with different types.
            let is_flapping = began.elapsed() < MIRROR_CHECK
                && error
                    .as_ref()
                    .is_some_and(|it| it.kind() == ErrorKind::CursorExpired);
            if self.status.borrow().current >= Some(began) && !is_flapping {
                pause = MIRROR_PAUSES[0];
            }
            if let Some(error) = error {
                self.status
                    .send_modify(|it| it.problem = Some((began, error)));
                tokio::select! {
                    () = sleep(pause) => pause = MIRROR_PAUSES[1].min(pause * 2),
                    () = self.wake.notified() => {}
                }
            }
        }
    }

    /// Applies changes until one needs a reload.
    async fn follow(&self, reloads: bool) -> Result<(), Error> {
        self.store.recover().await?;
        let mut header = match self.store.read()?.filter(|_| !reloads).map(|it| it.0) {
            Some(header) => header,
            None => self.reload().await?,
        };
        let mut feed = self.watch(&header).await?;
        // The oldest and the newest check that the items have not reached.
        let (mut ticks, mut awaited) = (interval(MIRROR_CHECK), Vec::<Check>::new());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (changes, is_asked) = tokio::select! {
                Some(changes) = feed.next() => (Some(changes?), false),
                _ = ticks.tick() => (None, false),
                () = self.wake.notified() => (None, true),
            };
            let mut edits = Vec::new();
            match changes {
                Some(Some(changes)) if self.only_appends(&changes.0)? => {
                    (edits, header.cursor) = changes;
                }
                Some(_) => return Ok(()),
                None => {
                    let (page, check) = self.page(None, (!is_asked).then_some(1)).await?;
                    self.check_types(&header, &check)?;
                    if is_asked && page.next.is_none() && check.cursor != header.cursor {
                        // A watch reports an idle position late, and the page is the whole content.
                        let edits = self.first_edits(page);
                        header = self.swap(edits, &check.cursor, &check).await?;
                        (feed, awaited) = (self.watch(&header).await?, Vec::new());
                        continue;
                    }
                    if history(&check.cursor) != history(&header.cursor) {
                        return Ok(());
                    }
                    awaited.truncate(1);
                    awaited.push(check);
                }
            }
            let reached = awaited.partition_point(|it| !is_after(&it.cursor, &header.cursor));
            let passed = awaited.drain(..reached).next_back();
            header.current = passed.as_ref().map_or(header.current, |it| it.at.1);
            let target = Target::Items(header.clone());
            self.commit(edits, target, &header.cursor, passed.as_ref())
                .await?;
        }
    }

    /// Fails if a peer's items do not fit those of `header`.
    fn check_types(&self, header: &Header, check: &Check) -> Result<(), Error> {
        if header.representation.as_ref() == Some(&check.representation) {
            return Ok(());
        }
        let handle = &self.handle;
        let message = format!("the peers have different types for the {handle:?}; try again");
        Err(Error::new(ErrorKind::CursorExpired, message))
    }

    /// Returns true if each insertion into a list is at its end.
    fn only_appends(&self, edits: &[Edit]) -> Result<bool, Error> {
        if self.handle.kind != "list" {
            return Ok(true);
        }
        let len = self.store.read()?.and_then(|it| it.1.len().ok());
        let after = |len: u64, edit: &Edit| match edit {
            Edit::Push(item) => (item.index == Some(len)).then_some(len + 1),
            _ => len.checked_sub(1),
        };
        Ok(len
            .and_then(|len| edits.iter().try_fold(len, after))
            .is_some())
    }

    /// Replaces all items. Fails if a change between two pages cannot be replayed.
    async fn reload(&self) -> Result<Header, Error> {
        let (page, first) = self.page(None, None).await?;
        let (mut next, mut last) = (Next::of(&page), first.cursor.clone());
        let start = first.header(&first.cursor);
        let mut count = page.items.len();
        let mut edits = self.first_edits(page);
        while let Some(following) = next {
            self.store.commit(edits, Target::Staged).await?;
            let (page, check) = self.page(Some(&following), None).await?;
            self.check_types(&start, &check)?;
            (next, last) = (Next::of(&page), check.cursor);
            edits = self.puts(page.items, count);
            count += edits.len();
        }
        let mut cursor = first.cursor.clone();
        if last != cursor {
            let mut feed = self.watch(&start).await?;
            while is_after(&last, &cursor) {
                self.store.commit(edits, Target::Staged).await?;
                let changes = feed.next().await.transpose()?.flatten();
                let changes = changes.filter(|it| it.0.is_empty() || !self.is_positional());
                (edits, cursor) = changes.ok_or_else(|| {
                    let message = format!("the {:?} changed while it was loaded", self.handle);
                    Error::new(ErrorKind::Unavailable, message)
                })?;
            }
        }
        self.swap(edits, &cursor, &first).await
    }

    async fn swap(&self, edits: Vec<Edit>, cursor: &str, check: &Check) -> Result<Header, Error> {
        let header = check.header(cursor);
        let target = Target::Swap(header.clone());
        self.commit(edits, target, cursor, Some(check)).await?;
        Ok(header)
    }

    async fn commit(
        &self,
        edits: Vec<Edit>,
        target: Target,
        cursor: &str,
        passed: Option<&Check>,
    ) -> Result<(), Error> {
        // The edits were read before this wait, so the outbox may go on during the commit.
        self.wait_for_receipts().await?;
        self.store.commit(edits, target).await?;
        self.dismissed().retain(|it| is_decided_after(it, cursor));
        self.status.send_modify(|status| {
            status.current = passed.map(|it| it.at.0).or(status.current);
            status.problem = None;
        });
        Ok(())
    }

    /// Waits until it is known that the group had applied no pending write before this call.
    async fn wait_for_receipts(&self) -> Result<(), Error> {
        if self.queue.settled().now_or_never().is_some() {
            return Ok(());
        }
        // A write may be stuck for long, and its receipt with it. The group then confirms that the
        // last decided write is still the device's last. A refusal here proves nothing.
        let confirmed = async {
            if self.queue.status().problem.is_none() {
                sleep(MIRROR_INQUIRY).await;
            }
            let answer = outbox::exchange(&self.handle.client, self.queue.position()).await;
            if answer.is_err() {
                // The group has just responded, so the outbox need not finish its backoff.
                self.queue.wake();
                std::future::pending().await
            }
        };
        let known = async {
            tokio::select! {
                biased;
                _ = self.queue.settled() => {}
                () = Box::pin(confirmed) => {}
            }
        };
        timeout(MIRROR_RECEIPTS, known).await.map_err(|_| {
            let why = self.queue.status().problem;
            let why = why.as_deref().unwrap_or("the group has not responded");
            let message = format!("the mirror waits for the outcome of a queued write: {why}");
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    /// Reads one page, or the only item of a counter or a cell.
    async fn page(
        &self,
        next: Option<&Next>,
        limit: Option<u32>,
    ) -> Result<(CollectionPage, Check), Error> {
        let at = (Instant::now(), env::wall_time());
        let is_single = self.is_single();
        let step = self.handle.step(if is_single { "get" } else { "list" });
        let step = step
            .maybe("prefix", self.prefix.as_ref())
            .maybe("start", next.map(|it| &it.start));
        let step = step.maybe("limit", limit.as_ref().filter(|_| !is_single));
        let snapshot = next.and_then(|it| it.snapshot.as_deref());
        let mut request = step.get()?;
        request.silence = request.silence.max(TRANSFER_SILENCE);
        let answer = self.handle.client.page(&request, snapshot).await?;
        let OperationResult::<Box<RawValue>> {
            result,
            cursor,
            representation,
        } = body(&answer)?;
        let page = match (self.handle.kind, result.get()) {
            ("counter", number) => format!(r#"{{"items":[{{"value":{number}}}]}}"#),
            (_, "null") => r#"{"items":[]}"#.to_owned(),
            (_, item) if is_single => format!(r#"{{"items":[{item}]}}"#),
            (_, page) => page.to_owned(),
        };
        let page = serde_json::from_str(&page).map_err(|it| Error::foreign(it.to_string()))?;
        let cursor = Cursor::from_peer(cursor.as_deref())?.0;
        if self.pins_history.load(Relaxed)
            && let Some((stored, _)) = self.store.read()?
            && history(&stored.cursor) != history(&cursor)
        {
            let message = "the group has another history than this mirror, which keeps its items; \
                           save what you need, then remove the mirror and open it again";
            return Err(Error::new(ErrorKind::OtherHistory, message));
        }
        let representation = representation.unwrap_or_else(|| STORED_REPRESENTATION.to_owned());
        Ok((
            page,
            Check {
                cursor,
                representation,
                at,
            },
        ))
    }

    fn first_edits(&self, page: CollectionPage) -> Vec<Edit> {
        Vec::from_iter([Edit::Clear].into_iter().chain(self.puts(page.items, 0)))
    }

    fn puts(&self, items: Vec<CollectionItem>, first: usize) -> Vec<Edit> {
        let put = |(at, item): (u64, CollectionItem)| match self.is_positional() {
            true => Edit::Put(at.to_be_bytes().to_vec(), Box::new(item)),
            false => Edit::Put(key_of(&item), Box::new(item)),
        };
        (first as u64..).zip(items).map(put).collect()
    }

    pub(super) fn is_positional(&self) -> bool {
        matches!(self.handle.kind, "list" | "queue" | "priority_queue")
    }

    pub(super) fn is_single(&self) -> bool {
        matches!(self.handle.kind, "counter" | "cell" | "once")
    }

    async fn watch(&self, header: &Header) -> Result<Feed, Error> {
        let (route, after) = (self.handle.route("watch")?, Cursor(header.cursor.clone()));
        let (client, prefix) = (&self.handle.client, self.prefix.as_deref());
        let watcher = client.watcher(&route, prefix.map(str::as_bytes), Some(&after));
        let (kind, is_positional) = (self.handle.kind, self.is_positional());
        let next = move |mut watcher| async move {
            Some((changes(&mut watcher, kind, is_positional).await, watcher))
        };
        let watcher = watcher
            .await?
            .with_representation(header.representation.as_deref());
        Ok(stream::unfold(watcher.map_err(Error::of)?, next).boxed())
    }

    /// Keeps writes that are being dismissed in the view until the items include them.
    pub(super) fn keep_until_mirrored(&self, entries: impl Iterator<Item = Arc<Entry>>) {
        let mut dismissed = self.dismissed();
        // A first load that is in progress may end before these writes.
        let cursor = self.store.read().ok().flatten().map(|it| it.0.cursor);
        let is_missing =
            |it: &Arc<Entry>| cursor.as_ref().is_none_or(|at| is_decided_after(it, at));
        dismissed.extend(entries.filter(is_missing));
        let excess = dismissed
            .len()
            .saturating_sub(quorate_outbox::limits::OUTCOMES);
        dismissed.drain(..excess);
    }

    pub(super) fn dismissed(&self) -> MutexGuard<'_, Vec<Arc<Entry>>> {
        self.dismissed.locked()
    }

    pub(super) async fn close(&self) {
        self.store.close().await;
        self.status.send_modify(|_| {});
    }
}

/// Waits for the next changes, and adds those that have already arrived.
async fn changes(watcher: &mut Watcher, kind: &str, is_positional: bool) -> Result<Changes, Error> {
    let (mut edits, mut bytes) = (Vec::new(), 0);
    let mut batch = Some(watcher.next_batch().await);
    while let Some(events) = batch {
        for event in events.map_err(Error::of)? {
            match event.kind.as_str() {
                "change" if !is_positional || kind == "list" => bytes += event.data.len(),
                "change" | "reset" => return Ok(None),
                _ => continue,
            }
            let item = serde_json::from_str::<CollectionItem>(&event.data);
            let mut item = item.map_err(|it| Error::foreign(it.to_string()))?;
            edits.push(match item.change.take().as_deref() {
                Some("insert") => Edit::Push(Box::new(item)),
                Some("remove") if item.index == Some(0) => Edit::PopFront,
                _ if is_positional => return Ok(None),
                Some("put") => Edit::Put(key_of(&item), Box::new(item)),
                Some("remove") if kind != "counter" => Edit::Remove(key_of(&item)),
                _ => return Ok(None),
            });
        }
        let more = (bytes < MIRROR_COMMIT).then(|| watcher.next_batch().now_or_never());
        batch = more.flatten();
    }
    Ok(Some((edits, Cursor::from_peer(watcher.cursor())?.0)))
}

pub(super) fn is_decided_after(entry: &Entry, cursor: &str) -> bool {
    let receipt = entry.receipt.as_ref();
    receipt.is_some_and(|it| is_after(&it.cursor, cursor))
}
