//! The roster: what a peer must know of others while those are stopped.
//!
//! A peer announces its name and its addresses only while it runs. A peer that waits for a voter
//! needs that voter's name, though. And a peer that has left at its stop is no member, but may have
//! to be dialed: it cannot know a machine that has joined since, which may now be the only voter.
//!
//! The roster therefore has the voters' names, and the peers that leave at their stop. Peers
//! exchange its lines on each new link, and a data directory stores them in the
//! file `roster`, which has the checksum of the [address book](super::address_book):
//!
//! ```text
//! quorate-roster 1
//! 9a41... (64 digits) 20850 front desk
//! check 1f2e... (32 digits)
//! ```
//!
//! The number is the day since 1970 until which the peer is expected back, or 0 if it does not
//! leave at its stop. The rest of the line is the name, which may be empty. Like addresses, both
//! are only hints, and earlier releases ignore the file.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use quorate_core::{MemberName, PeerId};

use super::identity::unhex;
use crate::limits::{RETURN_DAYS, ROSTER};

/// The names of voters, and the peers that are expected back.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Roster {
    entries: BTreeMap<PeerId, Entry>,
    has_changed: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Entry {
    name: Option<MemberName>,
    /// The last day on which the peer is expected back, or 0.
    expected_until: u64,
}

impl Roster {
    /// Reads the lines of a file.
    pub(super) fn parse(lines: &str) -> Self {
        Self {
            entries: parse_lines(lines).take(ROSTER).collect(),
            has_changed: false,
        }
    }

    /// Returns the lines of the file, if they have changed since the last call.
    pub(super) fn take_changed(&mut self) -> Option<String> {
        let lines =
            || String::from_iter(self.entries.iter().map(|(peer, entry)| entry.line(*peer)));
        std::mem::take(&mut self.has_changed).then(lines)
    }

    /// Returns the name that `peer` had when it last voted.
    pub(crate) fn name(&self, peer: PeerId) -> Option<&MemberName> {
        self.entries.get(&peer)?.name.as_ref()
    }

    /// Returns the peers that leave at their stop and have recently been seen.
    pub(crate) fn expected(&self, now: DateTime<Utc>) -> impl Iterator<Item = PeerId> {
        let entries = self.entries.iter();
        entries.filter_map(move |(peer, entry)| entry.is_expected(now).then_some(*peer))
    }

    /// Records the name that a voter has announced.
    pub(crate) fn note_name(&mut self, voter: PeerId, name: &MemberName) {
        if self.name(voter) != Some(name) {
            self.update(voter, |entry| entry.name = Some(name.clone()));
        }
    }

    /// Records that the link to `peer` has closed, which starts its absence.
    pub(crate) fn note_gone(&mut self, peer: PeerId, now: DateTime<Utc>) {
        if (self.entries.get(&peer)).is_some_and(|entry| entry.expected_until > 0) {
            self.update(peer, |entry| entry.expected_until = last_day(now));
        }
    }

    /// Returns the line with which the peer `me` announces that it leaves at its stop.
    pub(crate) fn leaver_line(me: PeerId, now: DateTime<Utc>) -> String {
        let entry = Entry {
            name: None,
            expected_until: last_day(now),
        };
        entry.line(me)
    }

    /// Returns the lines for another peer, the most useful first: those of `voters`, and then those
    /// of the expected peers that were seen last.
    pub(crate) fn lines(&self, voters: &BTreeSet<PeerId>, now: DateTime<Utc>) -> Vec<String> {
        let mut entries = Vec::from_iter(&self.entries);
        entries.retain(|(peer, entry)| voters.contains(peer) || entry.is_expected(now));
        entries.sort_by_key(|(peer, entry)| (voters.contains(peer), entry.expected_until));
        let entries = entries.into_iter().rev();
        entries.map(|(peer, entry)| entry.line(*peer)).collect()
    }

    /// Adds the lines of another peer. A known name stays, because the sender's may be older.
    pub(crate) fn merge(&mut self, lines: &str, me: PeerId, now: DateTime<Utc>) {
        for (peer, told) in parse_lines(lines).filter(|(peer, _)| *peer != me) {
            // The sender's clock may be ahead.
            let until = told.expected_until.min(last_day(now));
            self.update(peer, |entry| {
                entry.name = entry.name.take().or(told.name);
                entry.expected_until = entry.expected_until.max(until);
            });
        }
    }

    /// Drops the peers that neither vote nor are expected, once the roster is half full. Until then
    /// they stay, because they may vote in a group that is not open.
    pub(crate) fn make_room(&mut self, voters: &BTreeSet<PeerId>, now: DateTime<Utc>) {
        if self.entries.len() > ROSTER / 2 {
            (self.entries).retain(|peer, entry| voters.contains(peer) || entry.is_expected(now));
        }
    }

    /// Changes the entry of `peer`. A new peer is ignored if the roster is full.
    fn update(&mut self, peer: PeerId, change: impl FnOnce(&mut Entry)) {
        let known = self.entries.get(&peer);
        let has_room = known.is_some() || self.entries.len() < ROSTER;
        let before = known.cloned().unwrap_or_default();
        let mut entry = before.clone();
        change(&mut entry);
        if has_room && entry != before {
            self.entries.insert(peer, entry);
            self.has_changed = true;
        }
    }
}

impl Entry {
    fn is_expected(&self, now: DateTime<Utc>) -> bool {
        self.expected_until > 0 && self.expected_until >= day(now)
    }

    fn line(&self, peer: PeerId) -> String {
        let name = self.name.as_ref().map_or("", MemberName::as_str);
        format!("{peer} {} {name}\n", self.expected_until)
    }
}

/// Skips the lines that it cannot read, so that a later release can add other kinds.
fn parse_lines(lines: &str) -> impl Iterator<Item = (PeerId, Entry)> {
    lines.lines().filter_map(|line| {
        let mut words = line.splitn(3, ' ');
        let peer = PeerId(unhex(words.next()?)?);
        let entry = Entry {
            expected_until: words.next()?.parse().ok()?,
            name: words.next()?.parse().ok(),
        };
        Some((peer, entry))
    })
}

fn day(now: DateTime<Utc>) -> u64 {
    u64::try_from((now - DateTime::UNIX_EPOCH).num_days()).unwrap_or(0)
}

/// Returns the last day on which a peer that is seen `now` is expected back.
fn last_day(now: DateTime<Utc>) -> u64 {
    day(now) + RETURN_DAYS
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use proptest::prelude::*;

    use super::*;

    const ME: PeerId = PeerId([0; 32]);
    const LAPTOP: PeerId = PeerId([1; 32]);

    fn on_day(day: u64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::days(day as i64)
    }

    #[test]
    fn a_laptop_is_expected_until_long_after_it_was_seen_however_often_it_is_passed_on() {
        let (mut first, mut second) = (Roster::default(), Roster::default());
        first.merge(&Roster::leaver_line(LAPTOP, on_day(9_000)), ME, on_day(100));
        assert_eq!(first.expected(on_day(101 + RETURN_DAYS)).count(), 0);
        first.note_gone(LAPTOP, on_day(200));
        let last = on_day(200 + RETURN_DAYS);
        second.merge(&first.lines(&BTreeSet::new(), last).concat(), ME, last);
        assert_eq!(Vec::from_iter(second.expected(last)), [LAPTOP]);
        let later = on_day(201 + RETURN_DAYS);
        assert_eq!(second.expected(later).count(), 0);
        assert!(second.lines(&BTreeSet::new(), later).is_empty());
    }

    #[test]
    fn only_the_voter_itself_replaces_its_name() {
        let mut roster = Roster::default();
        for name in ["front desk", "other"] {
            roster.merge(&format!("{LAPTOP} 0 {name}\n"), ME, on_day(1));
            assert_eq!(roster.name(LAPTOP).unwrap().as_str(), "front desk");
        }
        roster.note_name(LAPTOP, &"till".parse().unwrap());
        assert_eq!(roster.take_changed(), Some(format!("{LAPTOP} 0 till\n")));
        assert_eq!(roster.take_changed(), None);
    }

    #[test]
    fn the_roster_is_bounded_and_makes_room_by_dropping_former_voters() {
        let (mut roster, name) = (Roster::default(), "guest".parse().unwrap());
        roster.note_name(LAPTOP, &name);
        for number in 0..2 * ROSTER as u64 {
            let mut id = [7; 32];
            id[..8].copy_from_slice(&number.to_le_bytes());
            roster.note_name(PeerId(id), &name);
        }
        assert_eq!(roster.entries.len(), ROSTER);
        roster.make_room(&[LAPTOP].into(), on_day(1));
        assert_eq!(Vec::from_iter(roster.entries.into_keys()), [LAPTOP]);
    }

    proptest! {
        #[test]
        fn any_line_survives_the_file(rest in "[0-9]{0,21} ?\\PC{0,70}") {
            let mut roster = Roster::default();
            roster.merge(&format!("{LAPTOP} {rest}"), ME, on_day(1));
            let lines = roster.take_changed().unwrap_or_default();
            prop_assert_eq!(Roster::parse(&lines).entries, roster.entries);
        }
    }
}
