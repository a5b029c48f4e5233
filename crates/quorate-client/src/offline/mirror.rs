//! [`Mirror`], the handle to a copy of one collection on disk.

use std::{collections::BTreeMap, fmt, marker::PhantomData, sync::Arc};

use tokio::time::Instant;

use super::{
    Contents, Offline,
    follow::{Follower, is_decided_after},
    overlay::Overlay,
    store::{Header, Items, Store, closed},
};
use crate::{
    collections::Handle,
    error::{Error, ErrorKind},
};

/// A copy of a collection or a prefix on disk, which can be read without a connection. Created by
/// the method `mirror` of a [handle](crate::collections).
///
/// The copy is always a state that the group had. It resumes by cursor, and is reloaded and swapped
/// atomically if the cursor is too old, or if a deployment has changed the collection's types. A
/// queue is reloaded at every change, and so is a list, except for pushes to its back and pops from
/// its front. A key whose TTL ends stays until the group has reported its removal.
pub struct Mirror<V, K = String> {
    follower: Arc<Follower>,
    offline: Offline,
    types: PhantomData<fn() -> (V, K)>,
}

impl<V, K> Mirror<V, K> {
    pub(crate) async fn open(
        offline: &Offline,
        handle: &Handle,
        prefix: Option<&str>,
    ) -> Result<Self, Error> {
        let (shared, prefix) = (&offline.0, prefix.filter(|it| !it.is_empty()));
        let source = handle.route(prefix.unwrap_or_default())?;
        let name = format!(
            "mirror-{:.32}.redb",
            blake3::hash(source.as_bytes()).to_hex().as_str()
        );
        let path = shared.directory.join(name);
        let (mirrors, tasks) = &mut *shared.running.lock().await;
        if tasks.is_empty() {
            return Err(closed());
        }
        if !mirrors.contains_key(&path) {
            let follower = Arc::new(Follower {
                handle: Handle::new(&shared.client, handle.kind, &handle.name),
                prefix: prefix.map(str::to_owned),
                store: Store::open(path.clone()).await?,
                queue: shared.queue.clone(),
                status: Default::default(),
                pins_history: Arc::clone(&shared.pins_history),
                wake: Default::default(),
                dismissed: Default::default(),
            });
            let task = tasks.spawn(Arc::clone(&follower).run());
            mirrors.insert(path.clone(), (follower, task));
        }
        Ok(Self {
            follower: Arc::clone(&mirrors[&path].0),
            offline: offline.clone(),
            types: PhantomData,
        })
    }

    /// Returns the last known state, without queued writes. Reads the local disk; O(1).
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if the mirror has never been loaded, and [`ErrorKind::Other`] if
    /// its file cannot be read.
    pub fn stored(&self) -> Result<Contents<V, K>, Error> {
        let (header, items) = self.load()?;
        Ok(Contents::new(
            &self.follower,
            header,
            items,
            Overlay::default(),
        ))
    }

    /// Returns the last known state of a map, a set or a counter with the outbox's writes on top.
    /// For the other kinds, this is [`Self::stored`]. Costs O(queued writes).
    ///
    /// The view assumes that the conditions of a pending transaction will hold.
    ///
    /// # Errors
    /// As [`Self::stored`].
    pub fn view(&self) -> Result<Contents<V, K>, Error> {
        // The items are taken first, so they include none of the writes that are pending below.
        let dismissed = self.follower.dismissed();
        let (header, items) = self.load()?;
        let queued = self.follower.queue.writes();
        let writes = BTreeMap::from_iter(dismissed.iter().chain(&queued).map(|it| (it.id, it)));
        let mut overlay = Overlay::default();
        for write in writes.into_values() {
            if write.receipt.is_none() || is_decided_after(write, &header.cursor) {
                overlay.add(&self.follower, &items, write)?;
            }
        }
        Ok(Contents::new(&self.follower, header, items, overlay))
    }

    /// Waits until the mirror includes every write that was acknowledged before the call.
    /// Cancel-safe.
    ///
    /// A mirror of up to 1,000 items and 1 MiB is read again if the group has had any write. A
    /// larger one waits for its watch, which reports an idle position after up to 10 s.
    ///
    /// # Errors
    /// The failure of the next attempt, such as [`ErrorKind::Unauthorized`], or
    /// [`ErrorKind::Unavailable`] without a quorum or while the outbox cannot learn the outcome of
    /// a write. The stored items stay, and the mirror keeps trying.
    pub async fn sync(&self) -> Result<(), Error> {
        let (start, mut changes) = (Instant::now(), self.follower.status.subscribe());
        let mut asked_at = None;
        loop {
            self.follower.store.check_open()?;
            let status = changes.borrow_and_update().clone();
            // A check or an attempt that began before this call does not count.
            let ended = Some((status.current, status.problem.as_ref().map(|it| it.0)));
            match status.problem {
                _ if status.current >= Some(start) => return Ok(()),
                Some((began, error)) if began >= start => return Err(error),
                _ if asked_at == ended => {}
                _ => self.follower.wake.notify_one(),
            }
            asked_at = ended;
            changes.changed().await.map_err(|_| closed())?;
        }
    }

    /// Returns why the last attempt to follow the group failed, such as a revoked token.
    pub fn problem(&self) -> Option<Error> {
        self.follower.status.borrow().problem.clone().map(|it| it.1)
    }

    /// Completes when the view, the age or the problem may have changed after this call.
    /// Cancel-safe.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<V, K> {
        let (mut status, queue) = (
            self.follower.status.subscribe(),
            self.follower.queue.changed(),
        );
        async move {
            tokio::select! {
                _ = status.changed() => {}
                () = queue => {}
            }
        }
    }

    /// Stops following the group and deletes the mirror's file. Other handles of this mirror are
    /// closed. Opening it again loads it anew. Queued writes stay.
    ///
    /// # Errors
    /// [`ErrorKind::Other`] if the mirror is closed, or its file cannot be deleted. After that, or
    /// if the future is dropped, open the mirror and remove it again.
    pub async fn remove(self) -> Result<(), Error> {
        let (mirrors, tasks) = &mut *self.offline.0.running.lock().await;
        self.follower.store.check_open()?;
        // The set keeps the results of the tasks of earlier removals until they are taken.
        while tasks.try_join_next().is_some() {}
        mirrors.retain(|_, (follower, task)| {
            let is_this = Arc::ptr_eq(follower, &self.follower);
            is_this.then(|| task.abort()).is_none()
        });
        self.follower.close().await;
        self.follower.store.remove().await
    }

    fn load(&self) -> Result<(Header, Items), Error> {
        self.follower.store.read()?.ok_or_else(|| {
            let why = self
                .problem()
                .map_or(String::new(), |it| format!(" ({it})"));
            let message = format!("the {self:?} has never been loaded{why}: connect to the group");
            Error::new(ErrorKind::Unavailable, message)
        })
    }
}

impl<V, K> fmt::Debug for Mirror<V, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mirror of the {:?}", self.follower.handle)
    }
}
