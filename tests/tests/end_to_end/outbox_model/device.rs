//! A client or a member with an outbox, and the model of what its writes must do.
//!
//! A device numbers its writes and appends each number to a list of its own, so the list shows a
//! lost, repeated or reordered write. A counter of its own shows what its view counts.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, time::Duration};

use quorate::{
    Cbor, Group,
    outbox::{OutboxStatus, QueuedWrite, WriteState},
};
use quorate_client::{
    Client,
    collections::End,
    offline::{Mirror, Offline},
};

/// The map that all devices write to and mirror.
pub(crate) const ITEMS: &str = "items";

/// A counter that stays 0, and one for which no token has a grant.
pub(crate) const ZERO: &str = "zero";
const FORBIDDEN: &str = "forbidden";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Appends its number, adds 1 to the counter and sets a key of the shared map.
    Plain,
    /// Its condition fails, and its other branch appends the negated number.
    Conflict,
    /// It is refused as a whole.
    Invalid,
}

pub(crate) enum Handle {
    Client(Box<Opened>),
    Member(Group, quorate::outbox::Outbox),
}

pub(crate) struct Opened {
    client: Client,
    pub(crate) offline: Offline,
    count: Mirror<i64, ()>,
    items: Mirror<i64>,
}

/// Runs the same code on either kind of outbox.
macro_rules! with_outbox {
    ($handle:expr, |$outbox:ident| $body:expr) => {
        match $handle {
            Handle::Client(it) => {
                let $outbox = &it.offline.outbox();
                $body
            }
            Handle::Member(_, $outbox) => $body,
        }
    };
}

/// Waits for a member's view. After a restart, its checkpoint may load for longer than one timeout.
async fn view(outbox: &quorate::outbox::Outbox) -> quorate::outbox::OutboxView {
    let is_loaded = |it: &Result<_, _>| !matches!(it, Err(quorate::ReadError::Unavailable));
    let view = crate::common::eventually(async || Some(outbox.view().await).filter(is_loaded));
    view.await.unwrap()
}

pub(crate) fn log_of(name: &str) -> String {
    format!("log-{name}")
}

pub(crate) fn count_of(name: &str) -> String {
    format!("count-{name}")
}

impl Handle {
    pub(crate) async fn client(name: &str, link: SocketAddr, token: &str, path: &Path) -> Self {
        let builder = Client::builder().addresses([link.to_string()]).token(token);
        let client = builder.timeout(Duration::from_secs(3)).build().unwrap();
        let offline = Offline::open(&client, path).await.unwrap();
        let count = client.counter(&count_of(name));
        Self::Client(Box::new(Opened {
            count: count.mirror(&offline).await.unwrap(),
            items: client.map(ITEMS).mirror(&offline).await.unwrap(),
            client,
            offline,
        }))
    }

    pub(crate) async fn member(group: &Group) -> Self {
        Self::Member(group.clone(), group.outbox().await.unwrap())
    }

    pub(crate) async fn push(&self, name: &str, kind: Kind, number: i64) -> u64 {
        let (label, key) = (number.to_string(), (number % 7).to_string());
        let (log, count) = (log_of(name), count_of(name));
        match self {
            Self::Client(it) => {
                let (client, log) = (&it.client, it.client.list(&log));
                let write = client.transaction().then(log.push(End::Back, &number));
                let write = match kind {
                    Kind::Plain => write
                        .then(client.counter(&count).add(1))
                        .then(client.map(ITEMS).insert(&key, &number)),
                    Kind::Conflict => write
                        .when(client.counter(ZERO).equals(1))
                        .otherwise(log.push(End::Back, &-number)),
                    Kind::Invalid => write.then(client.counter(FORBIDDEN).add(1)),
                };
                it.offline.outbox().push(&label, &write).await.unwrap()
            }
            Self::Member(group, outbox) => {
                let log = group.list(&log);
                let (write, logged) = (group.transaction(), log.push_back(Cbor(number)));
                let pushed = match kind {
                    Kind::Plain => {
                        let item = group.map(ITEMS).insert(key, Cbor(number));
                        let write = write.then((logged, group.counter(&count).add(1), item));
                        outbox.push(label, write.commit()).await
                    }
                    Kind::Conflict => {
                        let write = write.when(group.counter(ZERO).value_is(1)).then(logged);
                        let write = write.otherwise(log.push_back(Cbor(-number)));
                        outbox.push(label, write.commit()).await
                    }
                    Kind::Invalid => {
                        let invalid = group.counter(ZERO).with_bounds(0, 0).add(1);
                        outbox
                            .push(label, write.then((logged, invalid)).commit())
                            .await
                    }
                };
                pushed.unwrap()
            }
        }
    }

    pub(crate) fn status(&self) -> OutboxStatus {
        with_outbox!(self, |outbox| outbox.status())
    }

    pub(crate) fn writes(&self) -> Vec<QueuedWrite> {
        with_outbox!(self, |outbox| outbox.writes())
    }

    pub(crate) async fn restart(&self) {
        with_outbox!(self, |outbox| outbox.restart(true).await).unwrap();
    }

    /// Ends a client's backoff.
    pub(crate) fn wake(&self) {
        if let Self::Client(it) = self {
            it.offline.outbox().wake();
        }
    }

    pub(crate) async fn close(&self) {
        if let Self::Client(it) = self {
            it.offline.close().await;
        }
    }

    /// Returns the shared map once the device's own copies are current.
    pub(crate) async fn synced(&self) -> Option<BTreeMap<String, i64>> {
        match self {
            Self::Client(it) => {
                tokio::try_join!(it.count.sync(), it.items.sync()).ok()?;
                let items = it.items.stored().unwrap().items().unwrap().into_iter();
                Some(items.map(|it| (it.key, it.value)).collect())
            }
            Self::Member(group, outbox) => {
                group.snapshot(quorate::Read::Linearizable).await.ok()?;
                let map = group.map::<String, Cbor<i64>>(ITEMS);
                let view = view(outbox).await.get(&map).unwrap();
                let items = view.iter().map(Result::unwrap);
                Some(items.map(|(key, value)| (key, value.0)).collect())
            }
        }
    }

    async fn counted(&self, name: &str) -> i64 {
        match self {
            Self::Client(it) => {
                let item = it.count.view().unwrap().get(&()).unwrap();
                item.map_or(0, |it| it.value)
            }
            Self::Member(group, outbox) => {
                let view = view(outbox).await;
                view.get(&group.counter(&count_of(name))).unwrap().get()
            }
        }
    }
}

pub(crate) struct Device {
    pub(crate) name: &'static str,
    pub(crate) handle: Handle,
    /// The kind of every write that was pushed. A write's number and id are its index plus 1.
    pushed: Vec<Kind>,
    /// The first outcome that the device has shown for each write.
    outcomes: Vec<WriteState>,
    dismissed: usize,
    /// The writes that the view may lack, because the device has dismissed them and restarted with
    /// an older state.
    pub(crate) may_lack: usize,
    /// Whether a member has crashed since it was last known to have caught up.
    pub(crate) has_crashed: bool,
}

impl Device {
    pub(crate) fn new(name: &'static str, handle: Handle) -> Self {
        Self {
            name,
            handle,
            pushed: Vec::new(),
            outcomes: Vec::new(),
            dismissed: 0,
            may_lack: 0,
            has_crashed: false,
        }
    }

    pub(crate) fn reopened(&mut self, handle: Handle) {
        self.has_crashed = matches!(handle, Handle::Member(..));
        (self.handle, self.may_lack) = (handle, self.may_lack.max(self.dismissed));
    }

    pub(crate) async fn push(&mut self, kind: Kind) {
        self.pushed.push(kind);
        let number = self.pushed.len();
        let id = self.handle.push(self.name, kind, number as i64).await;
        assert_eq!(id, number as u64);
    }

    /// Dismisses the writes whose outcomes [`Self::check`] has seen.
    pub(crate) async fn dismiss(&mut self) {
        self.dismissed = self.outcomes.len();
        if self.has_crashed {
            // The state that has survived the crash may be older than these outcomes.
            self.may_lack = self.may_lack.max(self.dismissed);
        }
        let ids = 1..=self.dismissed as u64;
        with_outbox!(&self.handle, |outbox| outbox.dismiss(ids).await).unwrap();
    }

    /// Checks what must hold at every moment.
    pub(crate) async fn check(&mut self) {
        let (name, writes) = (self.name, self.handle.writes());
        assert_eq!(self.dismissed + writes.len(), self.pushed.len(), "{name}");
        for (at, write) in (self.dismissed..).zip(writes) {
            assert_eq!(write.label, (at + 1).to_string(), "{name}");
            if let Some(outcome) = self.outcomes.get(at) {
                assert_eq!(write.state, *outcome, "{name}");
            } else if write.state != WriteState::Pending {
                let is_applied = matches!(write.state, WriteState::Applied { .. });
                let is_right = is_applied == (self.pushed[at] == Kind::Plain);
                assert!(is_right && at == self.outcomes.len(), "{name}: {write:?}");
                self.outcomes.push(write.state);
            }
        }
        let plain = self.pushed.iter().filter(|it| **it == Kind::Plain).count() as i64;
        let allowed = plain.saturating_sub_unsigned(self.may_lack as u64)..=plain;
        let counted = self.handle.counted(name).await;
        assert!(allowed.contains(&counted), "{name}: {counted}, {allowed:?}");
    }

    /// Returns what the device's list must hold once no write is pending.
    pub(crate) fn log(&self) -> Vec<i64> {
        let entry = |(number, kind): (i64, &Kind)| match kind {
            Kind::Plain => Some(number),
            Kind::Conflict => Some(-number),
            Kind::Invalid => None,
        };
        (1..).zip(&self.pushed).filter_map(entry).collect()
    }
}
