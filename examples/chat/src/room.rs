//! The chat room: its messages and its list of people.
//!
//! The messages are a map from consecutive numbers to messages. A sender claims the next number by
//! compare-and-swap, and tries the following number if another sender was first. As a result:
//!
//! - No message overwrites another.
//! - The numbers follow the log order, so a late peer reads the order that the others saw live.
//! - A retry after a timeout is safe, because it finds its own message if the first try committed.
//!
//! Timestamps would not work as keys, because clocks differ and can collide. A counter per peer
//! would not collide, but would sort the messages in an order that no user saw.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use chrono::{DateTime, TimeDelta, Utc};
use futures::StreamExt as _;
use quorate::{KeyRange, LinkState, prelude::*};
use serde::{Deserialize, Serialize};

/// How many messages the room keeps.
pub(crate) const KEPT: u64 = 200;

/// How long a link may be down before its peer is shown as silent.
const MOMENT: TimeDelta = TimeDelta::seconds(5);

/// A stored message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Said {
    /// The sender's name.
    pub(crate) name: String,
    /// The sender's Unix time in seconds, for display only.
    pub(crate) at: i64,
    /// The content.
    pub(crate) what: What,
    /// The sending peer and its counter, which make each message unique.
    by: (String, u64),
}

/// The content of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum What {
    /// The sender joined.
    Came,
    /// A line of text.
    Said(String),
    /// The sender left.
    Left,
}

/// A person in the room.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Person {
    /// The person's name.
    pub(crate) name: String,
    /// When the person joined, in the format of [`Said::at`].
    pub(crate) since: i64,
}

/// One peer's handle to the room. Clones share their counters.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    group: Group,
    messages: Map<u64, Said>,
    people: Map<String, Person>,
    name: String,
    peer: String,
    /// How many messages this peer has tried to send.
    mine: Arc<AtomicU64>,
    /// The highest message number that this peer has seen.
    latest: Arc<AtomicU64>,
    /// The wall clock. A simulation replaces it, so that a seed gives one run.
    pub(crate) clock: fn() -> DateTime<Utc>,
}

impl Room {
    /// Creates a handle to the room in `group`, without writing anything.
    pub(crate) fn new(net: &Network, group: &Group, name: &str) -> Self {
        Self {
            group: group.clone(),
            messages: group.map("messages"),
            people: group.map("people"),
            name: name.to_owned(),
            peer: net.peer().to_string(),
            mine: Arc::default(),
            latest: Arc::default(),
            clock: Utc::now,
        }
    }

    /// Sends a message. Returns its number once a quorum has it.
    pub(crate) async fn say(&self, what: What) -> anyhow::Result<u64> {
        let said = Said {
            name: self.name.clone(),
            at: (self.clock)().timestamp(),
            what,
            by: (self.peer.clone(), self.mine.fetch_add(1, Ordering::Relaxed)),
        };
        let mut number = self.latest.load(Ordering::Relaxed) + 1;
        let mut doubtful = false;
        loop {
            let put = self
                .messages
                .compare_exchange(number, None, Some(said.clone()));
            match put.await {
                // This attempt or an earlier one stored the message.
                Ok(done) if done.outcome.current.as_ref() == Some(&said) => break,
                // Another message took this number.
                Ok(_) => number += 1,
                // The write may have been applied. Repeating it reveals the result.
                Err(WriteError::Unknown) => doubtful = true,
                Err(WriteError::Unavailable { .. }) if doubtful => {}
                // The other errors are not retried.
                Err(error) => return Err(error.into()),
            }
        }
        self.latest.fetch_max(number, Ordering::Relaxed);
        if number > KEPT {
            let old = KeyRange::all().at_most(&(number - KEPT));
            self.messages.remove_range(&old).await?;
        }
        Ok(number)
    }

    /// Adds this peer to the list of people and announces it.
    pub(crate) async fn come(&self) -> anyhow::Result<()> {
        let me = Person {
            name: self.name.clone(),
            since: (self.clock)().timestamp(),
        };
        self.people.insert(self.peer.clone(), me).await?;
        self.say(What::Came).await?;
        Ok(())
    }

    /// Removes this peer from the list of people and announces it.
    pub(crate) async fn leave(&self) -> anyhow::Result<()> {
        self.people.remove(self.peer.clone()).await?;
        self.say(What::Left).await?;
        Ok(())
    }

    /// Returns the people sorted by name, each with the time since when it is unreachable, if it
    /// is.
    ///
    /// A crashed peer cannot remove itself from the list, so the link state marks it as silent.
    pub(crate) async fn people(
        &self,
        now: DateTime<Utc>,
    ) -> anyhow::Result<Vec<(Person, Option<i64>)>> {
        let mut here = Vec::new();
        let status = self.group.status();
        for item in self.people.iter(Read::Local).await? {
            let (peer, person) = item?;
            let known = status.peers.iter().find(|it| it.peer.to_string() == peer);
            let known = known.filter(|it| !status.idle_members.contains(&it.peer));
            let lost = known.filter(|it| it.link != LinkState::Up && it.since < now - MOMENT);
            here.push((person, lost.map(|it| it.since.timestamp())));
        }
        here.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        Ok(here)
    }

    /// Subscribes to the stored messages, followed by all new ones.
    pub(crate) async fn news(&self) -> anyhow::Result<News> {
        // The changes after the snapshot's cursor are exactly those that the snapshot lacks.
        let kept = self.messages.iter(Read::Local).await?;
        let changes = self.messages.changes(Since::Cursor(kept.cursor()));
        Ok(News {
            room: self.clone(),
            read: kept.collect::<Result<_, _>>()?,
            missed: None,
            changes,
            shown: 0,
        })
    }
}

/// The room's messages in order; see [`Room::news`].
pub(crate) struct News {
    room: Room,
    /// Messages that were read but not yet returned.
    read: VecDeque<(u64, Said)>,
    /// The cursor up to which changes are missing.
    missed: Option<Cursor>,
    changes: Changes<u64, Said>,
    /// The number of the last returned message.
    shown: u64,
}

impl News {
    /// Waits for the next message. Returns `None` once the network is closed.
    ///
    /// Cancel-safe: a received change stays in `self` until it is returned.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Said>> {
        loop {
            while let Some((number, said)) = self.read.pop_front() {
                self.room.latest.fetch_max(number, Ordering::Relaxed);
                if number > self.shown {
                    self.shown = number;
                    return Ok(Some(said));
                }
            }
            // Rereads the map after missed changes. The loop above skips duplicates.
            if let Some(cursor) = self.missed {
                let kept = self.room.messages.iter(Read::AtLeast(cursor)).await?;
                self.read = kept.collect::<Result<_, _>>()?;
                self.missed = None;
                continue;
            }
            match self.changes.next().await {
                // The removal of an old message has no value.
                Some(Ok(change)) => {
                    let said = change.value.map(|said| (change.key, said));
                    self.read.extend(said);
                }
                // This peer restored a snapshot. The differences follow as changes.
                Some(Err(ChangesError::Lagged(_))) => {}
                // This task read too slowly, and changes were dropped.
                Some(Err(ChangesError::Missed(cursor))) => self.missed = Some(cursor),
                Some(Err(error)) => return Err(error.into()),
                None => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::future::join_all;
    use quorate::testing::Cluster;

    use super::*;

    async fn rooms() -> (Cluster, Vec<Room>) {
        let cluster = Cluster::local(3).await.unwrap();
        let mut rooms = Vec::new();
        for (i, name) in ["ada", "grace", "alan"].into_iter().enumerate() {
            let peer = cluster.peer(i);
            rooms.push(Room::new(&peer.net, &peer.group, name));
        }
        (cluster, rooms)
    }

    fn text(n: u64) -> What {
        What::Said(n.to_string())
    }

    async fn take(news: &mut News, n: usize) -> Vec<Said> {
        let mut taken = Vec::new();
        while taken.len() < n {
            taken.push(news.next().await.unwrap().unwrap());
        }
        taken
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn who_speaks_at_once_is_heard_in_one_order_and_nothing_is_lost() {
        let (_cluster, rooms) = rooms().await;
        let mut live = rooms[0].news().await.unwrap();
        let speak = |room: Room| async move {
            let mut numbers = Vec::new();
            for n in 0..20 {
                numbers.push(room.say(text(n)).await.unwrap());
            }
            assert!(numbers.is_sorted(), "a person's own lines stay in order");
            numbers
        };
        let numbers = join_all(rooms.iter().cloned().map(speak)).await.concat();
        let taken: BTreeSet<u64> = numbers.iter().copied().collect();
        assert_eq!(taken, (1..=60).collect(), "each has a place of its own");
        let seen = take(&mut live, 60).await;
        // A late reader sees the same order.
        let last = rooms[2].messages.len(Read::Linearizable).await.unwrap();
        assert_eq!(last, 60);
        let mut late = rooms[2].news().await.unwrap();
        assert_eq!(take(&mut late, 60).await, seen);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_room_keeps_the_last_messages_and_shows_none_twice() {
        let (_cluster, rooms) = rooms().await;
        let room = &rooms[1];
        let mut news = room.news().await.unwrap();
        for n in 1..=KEPT + 20 {
            assert_eq!(room.say(text(n)).await.unwrap(), n);
        }
        assert_eq!(room.messages.len(Read::Linearizable).await, Ok(KEPT));
        let seen = take(&mut news, KEPT as usize + 20).await;
        assert_eq!(seen[0].what, text(1));
        // Simulates missed changes: no message is shown twice.
        news.missed = Some(room.group.status().applied);
        room.say(What::Left).await.unwrap();
        assert_eq!(take(&mut news, 1).await[0].what, What::Left);
        // A write can be acknowledged before this peer has applied it.
        assert_eq!(room.messages.len(Read::Linearizable).await, Ok(KEPT));
        let mut late = room.news().await.unwrap();
        assert_eq!(take(&mut late, 1).await[0].what, text(22));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn people_are_listed_while_they_are_there() {
        let (mut cluster, rooms) = rooms().await;
        // A group may have a leader before all of its peers have a link to each other.
        let grace = cluster.peer(1).net.peer();
        let linked = |status: &quorate::GroupStatus| {
            let known = status.peers.iter().find(|it| it.peer == grace);
            known.is_some_and(|it| it.link == LinkState::Up)
        };
        rooms[0].group.when().holds(linked).await.unwrap();
        rooms[0].come().await.unwrap();
        rooms[1].come().await.unwrap();
        rooms[0].leave().await.unwrap();
        rooms[0].messages.len(Read::Linearizable).await.unwrap();
        let later = Utc::now() + MOMENT * 2;
        let here = rooms[0].people(later).await.unwrap();
        assert_eq!(here.len(), 1);
        assert_eq!((here[0].0.name.as_str(), here[0].1), ("grace", None));
        // After Grace's peer crashes, she is still listed, but as silent.
        cluster.kill(1);
        let lost = |status: &quorate::GroupStatus| !linked(status);
        rooms[0].group.when().holds(lost).await.unwrap();
        let later = Utc::now() + MOMENT * 2;
        assert!(rooms[0].people(later).await.unwrap()[0].1.is_some());
    }
}
