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
pub(crate) const MAX_MESSAGES: u64 = 200;

/// How long a link may be down before its peer is shown as unreachable.
const GRACE_PERIOD: TimeDelta = TimeDelta::seconds(5);

/// A stored message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Message {
    /// The sender's name.
    pub(crate) name: String,
    /// The sender's Unix time in seconds, for display only.
    pub(crate) sent_at: i64,
    /// The content.
    pub(crate) content: Content,
    /// The id of the sending peer.
    peer: String,
    /// The sending peer's counter. Together with `peer`, it makes each message unique.
    sequence: u64,
}

/// The content of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    /// The sender joined.
    Joined,
    /// A line of text.
    Text(String),
    /// The sender left.
    Left,
}

/// A person in the room.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Person {
    /// The person's name.
    pub(crate) name: String,
    /// When the person joined, in the format of [`Message::sent_at`].
    pub(crate) joined_at: i64,
}

/// A person, and the state of this peer's link to that person.
#[derive(Debug)]
pub(crate) struct Presence {
    pub(crate) person: Person,
    /// The Unix time in seconds when the link went down, unless the person is reachable.
    pub(crate) unreachable_since: Option<i64>,
}

/// One peer's handle to the room. Clones share their counters.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    group: Group,
    messages: Map<u64, Message>,
    people: Map<String, Person>,
    name: String,
    peer: String,
    /// How many messages this peer has tried to send.
    next_sequence: Arc<AtomicU64>,
    /// The highest message number that this peer has seen.
    highest_number: Arc<AtomicU64>,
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
            next_sequence: Arc::default(),
            highest_number: Arc::default(),
            clock: Utc::now,
        }
    }

    /// Sends a message. Returns its number once a quorum has it.
    pub(crate) async fn send(&self, content: Content) -> anyhow::Result<u64> {
        let message = Message {
            name: self.name.clone(),
            sent_at: (self.clock)().timestamp(),
            content,
            peer: self.peer.clone(),
            sequence: self.next_sequence.fetch_add(1, Ordering::Relaxed),
        };
        let mut number = self.highest_number.load(Ordering::Relaxed) + 1;
        let mut may_be_stored = false;
        loop {
            let exchange = self
                .messages
                .compare_exchange(number, None, Some(message.clone()));
            match exchange.await {
                // This attempt or an earlier one stored the message.
                Ok(done) if done.outcome.current.as_ref() == Some(&message) => break,
                // Another message took this number.
                Ok(_) => number += 1,
                // The write may have been applied. Repeating it reveals the result.
                Err(WriteError::Unknown) => may_be_stored = true,
                Err(WriteError::Unavailable { .. }) if may_be_stored => {}
                // The other errors are not retried.
                Err(error) => return Err(error.into()),
            }
        }
        self.highest_number.fetch_max(number, Ordering::Relaxed);
        if number > MAX_MESSAGES {
            let old = KeyRange::all().at_most(&(number - MAX_MESSAGES));
            self.messages.remove_range(&old).await?;
        }
        Ok(number)
    }

    /// Adds this peer to the list of people and announces it.
    pub(crate) async fn join(&self) -> anyhow::Result<()> {
        let me = Person {
            name: self.name.clone(),
            joined_at: (self.clock)().timestamp(),
        };
        self.people.insert(self.peer.clone(), me).await?;
        self.send(Content::Joined).await?;
        Ok(())
    }

    /// Removes this peer from the list of people and announces it.
    pub(crate) async fn leave(&self) -> anyhow::Result<()> {
        self.people.remove(self.peer.clone()).await?;
        self.send(Content::Left).await?;
        Ok(())
    }

    /// Returns the people sorted by name.
    ///
    /// A crashed peer cannot remove itself from the list, so its link marks it as unreachable.
    pub(crate) async fn people(&self, now: DateTime<Utc>) -> anyhow::Result<Vec<Presence>> {
        let mut people = Vec::new();
        let status = self.group.status();
        for item in self.people.iter(Read::Local).await? {
            let (peer, person) = item?;
            let unreachable_since = status
                .peers
                .iter()
                .find(|other| other.peer.to_string() == peer)
                // The link to an idle member is closed on purpose.
                .filter(|other| !status.idle_members.contains(&other.peer))
                .filter(|other| other.link != LinkState::Up && other.since < now - GRACE_PERIOD)
                .map(|other| other.since.timestamp());
            people.push(Presence {
                person,
                unreachable_since,
            });
        }
        people.sort_by(|a, b| a.person.name.cmp(&b.person.name));
        Ok(people)
    }

    /// Subscribes to the stored messages, followed by all new ones.
    pub(crate) async fn subscribe(&self) -> anyhow::Result<Subscription> {
        // The changes after the snapshot's cursor are exactly those that the snapshot lacks.
        let snapshot = self.messages.iter(Read::Local).await?;
        let changes = self.messages.changes(Since::Cursor(snapshot.cursor()));
        let pending: VecDeque<_> = snapshot.collect::<Result<_, _>>()?;
        // A peer that restarts with its directory keeps its id and counts from zero again. It must
        // not take an earlier message of its own for the one that it sends.
        let highest = pending.back().map_or(0, |(number, _)| *number);
        self.highest_number.fetch_max(highest, Ordering::Relaxed);
        Ok(Subscription {
            room: self.clone(),
            pending,
            missed: None,
            changes,
            last_returned: 0,
        })
    }
}

/// The room's messages in order; see [`Room::subscribe`].
pub(crate) struct Subscription {
    room: Room,
    /// Messages that were read but not yet returned.
    pending: VecDeque<(u64, Message)>,
    /// The cursor up to which changes are missing.
    missed: Option<Cursor>,
    changes: Changes<u64, Message>,
    /// The number of the last returned message.
    last_returned: u64,
}

impl Subscription {
    /// Waits for the next message. Returns `None` once the network is closed.
    ///
    /// Cancel-safe: a received change stays in `self` until it is returned.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Message>> {
        loop {
            while let Some((number, message)) = self.pending.pop_front() {
                self.room
                    .highest_number
                    .fetch_max(number, Ordering::Relaxed);
                if number > self.last_returned {
                    self.last_returned = number;
                    return Ok(Some(message));
                }
            }
            // Rereads the map after missed changes. The loop above skips duplicates.
            if let Some(cursor) = self.missed {
                let snapshot = self.room.messages.iter(Read::AtLeast(cursor)).await?;
                self.pending = snapshot.collect::<Result<_, _>>()?;
                self.missed = None;
                continue;
            }
            match self.changes.next().await {
                // The removal of an old message has no value.
                Some(Ok(change)) => {
                    let message = change.value.map(|message| (change.key, message));
                    self.pending.extend(message);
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

    fn text(n: u64) -> Content {
        Content::Text(n.to_string())
    }

    async fn take(subscription: &mut Subscription, n: usize) -> Vec<Message> {
        let mut taken = Vec::new();
        while taken.len() < n {
            taken.push(subscription.next().await.unwrap().unwrap());
        }
        taken
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn concurrent_messages_have_one_order_and_none_is_lost() {
        let (_cluster, rooms) = rooms().await;
        let mut live = rooms[0].subscribe().await.unwrap();
        let send_all = |room: Room| async move {
            let mut numbers = Vec::new();
            for n in 0..20 {
                numbers.push(room.send(text(n)).await.unwrap());
            }
            assert!(numbers.is_sorted(), "a person's own lines stay in order");
            numbers
        };
        let numbers = join_all(rooms.iter().cloned().map(send_all)).await.concat();
        let taken: BTreeSet<u64> = numbers.iter().copied().collect();
        assert_eq!(taken, (1..=60).collect(), "each has its own number");
        let seen = take(&mut live, 60).await;
        // A late reader sees the same order.
        let last = rooms[2].messages.len(Read::Linearizable).await.unwrap();
        assert_eq!(last, 60);
        let mut late = rooms[2].subscribe().await.unwrap();
        assert_eq!(take(&mut late, 60).await, seen);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_room_keeps_the_last_messages_and_shows_none_twice() {
        let (_cluster, rooms) = rooms().await;
        let room = &rooms[1];
        let mut subscription = room.subscribe().await.unwrap();
        for n in 1..=MAX_MESSAGES + 20 {
            assert_eq!(room.send(text(n)).await.unwrap(), n);
        }
        assert_eq!(
            room.messages.len(Read::Linearizable).await,
            Ok(MAX_MESSAGES)
        );
        let seen = take(&mut subscription, MAX_MESSAGES as usize + 20).await;
        assert_eq!(seen[0].content, text(1));
        // Simulates missed changes: no message is shown twice.
        subscription.missed = Some(room.group.status().applied);
        room.send(Content::Left).await.unwrap();
        assert_eq!(take(&mut subscription, 1).await[0].content, Content::Left);
        // A write can be acknowledged before this peer has applied it.
        assert_eq!(
            room.messages.len(Read::Linearizable).await,
            Ok(MAX_MESSAGES)
        );
        let mut late = room.subscribe().await.unwrap();
        assert_eq!(take(&mut late, 1).await[0].content, text(22));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn people_are_listed_while_they_are_there() {
        let (mut cluster, rooms) = rooms().await;
        // A group may have a leader before all of its peers have a link to each other.
        let grace = cluster.peer(1).net.peer();
        let linked = |status: &quorate::GroupStatus| {
            let known = status.peers.iter().find(|other| other.peer == grace);
            known.is_some_and(|other| other.link == LinkState::Up)
        };
        rooms[0].group.when().holds(linked).await.unwrap();
        rooms[0].join().await.unwrap();
        rooms[1].join().await.unwrap();
        rooms[0].leave().await.unwrap();
        rooms[0].messages.len(Read::Linearizable).await.unwrap();
        let later = Utc::now() + GRACE_PERIOD * 2;
        let people = rooms[0].people(later).await.unwrap();
        assert_eq!(people.len(), 1);
        assert_eq!(people[0].person.name, "grace");
        assert_eq!(people[0].unreachable_since, None);
        // After Grace's peer crashes, she is still listed, but as unreachable.
        cluster.kill(1);
        let lost = |status: &quorate::GroupStatus| !linked(status);
        rooms[0].group.when().holds(lost).await.unwrap();
        let later = Utc::now() + GRACE_PERIOD * 2;
        let people = rooms[0].people(later).await.unwrap();
        assert!(people[0].unreachable_since.is_some());
    }
}
