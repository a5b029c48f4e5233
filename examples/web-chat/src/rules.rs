//! The chat's rooms and messages, and the rules for changing them.

use std::time::{Duration, SystemTime};

use quorate::{
    Attempt, KeyRange,
    prelude::*,
    procedure::{Call, Procedure},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    limits::{self, require},
    names,
};

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) author: String,
    pub(super) text: String,
    pub(super) time: u64,
}

/// The time of each room's last message, in milliseconds since the Unix epoch.
pub(super) const ROOMS: Named<Map<String, u64>> = Named::new("rooms");
pub(super) const MESSAGES: Named<Map<String, Message>> = Named::new("messages");
pub(super) const MUTED: Named<Map<String, ()>> = Named::new("muted");

/// The keys of a room share a prefix, and sort by time.
fn key(room: &str, time: u64) -> String {
    format!("{room}/{time:015}")
}

fn keys_of(room: &str) -> KeyRange<String> {
    KeyRange::all().prefix(&format!("{room}/"))
}

fn millis(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(SystemTime::UNIX_EPOCH);
    elapsed.unwrap_or_default().as_millis() as u64
}

pub(super) const POST: Procedure<Post> = Procedure::new("chat.post");

pub(super) fn offer(group: &Group) {
    group
        .procedures()
        .add(POST, post)
        .add(Procedure::new("moderate.delete"), delete)
        .add(Procedure::new("moderate.close"), close)
        .add(Procedure::new("moderate.mute"), mute)
        .add(Procedure::new("moderate.unmute"), unmute)
        .every("cleanup", Duration::from_secs(60 * 60), clean_up);
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Post {
    pub(super) room: String,
    pub(super) text: String,
}

/// Returns false for spaces, controls, and the characters that Unicode draws as nothing.
fn is_visible(character: char) -> bool {
    let is_blank = matches!(
        u32::from(character),
        0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
            | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x2800 | 0x3164
            | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffc | 0x1bca0..=0x1bca3
            | 0x1d173..=0x1d17a | 0xe0000..=0xe0fff
    );
    !is_blank && !character.is_whitespace() && !character.is_control()
}

fn post(tx: &mut Attempt, call: &Call, Post { room, text }: Post) -> Result<(), TransactError> {
    let author = names::of_caller(call);
    let is_muted = tx.view(&tx.collection(MUTED))?.contains_key(&author);
    require(!is_muted, "the moderator has muted you for a day")?;
    require(text.chars().any(is_visible), "the message is empty")?;
    require(
        text.len() <= limits::TEXT_BYTES,
        format!("a message has at most {} bytes", limits::TEXT_BYTES),
    )?;
    limits::POSTS.charge(tx, &author, call.time())?;

    let rooms = tx.collection(ROOMS);
    let last = tx.view(&rooms)?.get(&room)?;
    if last.is_none() && room != "lobby" {
        names::check(&room)?;
        let has_space = tx.view(&rooms)?.len() < limits::ROOMS;
        require(has_space, "there are too many rooms; use an existing one")?;
        limits::NEW_ROOMS.charge(tx, &author, call.time())?;
    }
    // The peers' clocks differ, but a reply must never sort before its question.
    let time = millis(call.time()).max(last.unwrap_or(0) + 1);
    let messages = tx.collection(MESSAGES);
    let stored = tx.view(&messages)?;
    if stored.count(&keys_of(&room)) >= limits::MESSAGES_PER_ROOM
        && let Some((oldest, _)) = stored.range(&keys_of(&room)).next().transpose()?
    {
        tx.defer(messages.remove(oldest));
    }
    tx.defer(messages.insert(key(&room, time), Message { author, text, time }));
    tx.defer(rooms.insert(room, time));
    Ok(())
}

fn delete(tx: &mut Attempt, _: &Call, key: String) -> Result<(), TransactError> {
    tx.defer(tx.collection(MESSAGES).remove(key));
    Ok(())
}

fn close(tx: &mut Attempt, _: &Call, room: String) -> Result<(), TransactError> {
    tx.defer(tx.collection(MESSAGES).remove_range(&keys_of(&room)));
    tx.defer(tx.collection(ROOMS).remove(room));
    Ok(())
}

fn mute(tx: &mut Attempt, _: &Call, name: String) -> Result<(), TransactError> {
    tx.defer(tx.collection(MUTED).insert_with_ttl(name, (), limits::DAY));
    Ok(())
}

fn unmute(tx: &mut Attempt, _: &Call, name: String) -> Result<(), TransactError> {
    tx.defer(tx.collection(MUTED).remove(name));
    Ok(())
}

fn clean_up(tx: &mut Attempt, call: &Call) -> Result<(), TransactError> {
    let cutoff = millis(call.time() - limits::MESSAGE_TTL);
    for row in tx.view(&tx.collection(ROOMS))?.iter() {
        let (room, last) = row?;
        if last < cutoff {
            close(tx, call, room)?;
        } else {
            let expired = keys_of(&room).less_than(&key(&room, cutoff));
            tx.defer(tx.collection(MESSAGES).remove_range(&expired));
        }
    }
    Ok(())
}
