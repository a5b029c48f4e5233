//! The user state machines whose logs and checkpoints are in the fixtures.
//!
//! The fixtures' logs are replayed through this code, so existing commands must keep their encoding
//! and their effect. Append a variant to cover something new.
#![allow(
    deprecated,
    reason = "these machines are written against the first release"
)]

use std::io;

use quorate::{ApplyContext, ItemId, OpaqueMachine, Sequence, StateMachine, Table, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A jukebox: a queue of songs, and tables of what is queued and what was played.
pub(crate) struct Jukebox;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Queues a song last.
    Append(String),
    /// Queues a song at a rank.
    Insert { rank: u64, song: String },
    /// Plays the first song.
    Play,
}

const QUEUE: Sequence<String> = Sequence::new(1);
const QUEUED: Table<String, ItemId> = Table::new(2);
/// How often songs were played, by the length of their title.
const PLAYS: Table<u64, u32> = Table::new(3);

impl StateMachine for Jukebox {
    type Command = Action;
    /// The song that was queued or played.
    type Outcome = Option<String>;
    type Query = ();
    /// The whole state.
    type Answer = Value;

    fn name(&self) -> &str {
        "fixture.jukebox"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, action: Action) -> Option<String> {
        let (id, song) = match action {
            Action::Append(song) => (QUEUE.push_back(cx, &song).ok()?, song),
            Action::Insert { rank, song } => (QUEUE.insert(cx, rank, &song).ok()?, song),
            Action::Play => {
                let song = QUEUE.pop_front(cx).ok()??;
                QUEUED.remove(cx, &song)?;
                let count = |plays: Option<u32>| plays.unwrap_or(0) + 1;
                PLAYS.update(cx, &(song.len() as u64), count).ok()?;
                return Some(song);
            }
        };
        QUEUED.insert(cx, &song, &id).ok()?;
        Some(song)
    }

    fn query(&self, state: View<'_>, (): ()) -> Value {
        let queue: Vec<String> = QUEUE.iter(state).collect();
        let ids: Vec<_> = queue.iter().map(|song| QUEUED.get(state, song)).collect();
        let plays: Vec<(u64, u32)> = PLAYS.iter(state).collect();
        json!({ "queue": queue, "ids": ids, "plays": plays })
    }
}

/// A text that grows, as a machine with opaque state.
pub(crate) struct Journal;

impl OpaqueMachine for Journal {
    type Command = String;
    /// The number of lines.
    type Outcome = u64;
    type Query = ();
    type Answer = String;
    type State = String;

    fn name(&self) -> &str {
        "fixture.journal"
    }

    fn apply(&self, text: &mut String, _: &ApplyContext<'_>, line: String) -> u64 {
        text.push_str(&line);
        text.push('\n');
        text.lines().count() as u64
    }

    fn query(&self, text: &String, (): ()) -> String {
        text.clone()
    }

    fn write(text: &String, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(text.as_bytes())
    }

    fn read(from: &mut dyn io::Read) -> io::Result<String> {
        io::read_to_string(from)
    }
}
