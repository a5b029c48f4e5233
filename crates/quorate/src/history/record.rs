//! The record of a recovery's position in the application's store.
//!
//! The record is one line of text, whose fields are separated by single spaces:
//!
//! ```text
//! quorate-history-1 HANDLER_VERSION START END GENESIS/TERM/INDEX STAGE
//! quorate-history-2 HANDLER_VERSION START END GENESIS/TERM/INDEX STAGE HANDLED/ITEMS
//! ```
//!
//! `STAGE` is `log`, or `snapshot` before the first item of a starting snapshot, or `snapshot:KEY`
//! with the next item's key in hexadecimal. Format 2 counts the items of a starting snapshot, for
//! the progress. Every other record has format 1, which earlier releases read.

use quorate_core::Index;

use crate::base::position::{Position, parse_number};

const FORMAT: &str = "quorate-history-1";
const WITH_ITEMS: &str = "quorate-history-2";

/// How far a recovery has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub(super) version: u32,
    pub(super) start: Index,
    /// Captured by the first run, so that a busy group cannot postpone the end.
    pub(super) end: Index,
    /// The last entry that was handled, or the starting snapshot.
    pub(super) position: Position,
    pub(super) stage: Stage,
    /// Present from the first item of a starting snapshot until the recovery is finalized.
    pub(super) items: Option<ItemCount>,
}

/// The items of a starting snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ItemCount {
    pub(super) handled: u64,
    pub(super) all: u64,
}

/// What the handler receives next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// The state at the position.
    Snapshot,
    /// The items of that state, from this key on.
    Items(Vec<u8>),
    /// The entries after the position.
    Log,
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let stage = match &self.stage {
            Stage::Log => "log".to_owned(),
            Stage::Snapshot => "snapshot".to_owned(),
            Stage::Items(key) => {
                let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("snapshot:{digits}")
            }
        };
        let (version, start, end) = (self.version, self.start.0, self.end.0);
        let fields = format!("{version} {start} {end} {} {stage}", self.position);
        let line = match self.items {
            Some(ItemCount { handled, all }) => format!("{WITH_ITEMS} {fields} {handled}/{all}"),
            None => format!("{FORMAT} {fields}"),
        };
        line.into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let fields: Vec<&str> = str::from_utf8(bytes).ok()?.split(' ').collect();
        let (fields, items) = match &fields[..] {
            [FORMAT, fields @ ..] => (fields, None),
            [WITH_ITEMS, fields @ .., items] => {
                let (handled, all) = items.split_once('/')?;
                let (handled, all) = (parse_number(handled)?, parse_number(all)?);
                (fields, Some(ItemCount { handled, all }))
            }
            _ => return None,
        };
        let [version, start, end, position, stage] = *fields else {
            return None;
        };
        let stage = match stage {
            "log" => Stage::Log,
            "snapshot" => Stage::Snapshot,
            items => {
                let digits = items.strip_prefix("snapshot:")?;
                let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                let key: Option<_> = (0..digits.len()).step_by(2).map(byte).collect();
                Stage::Items(key?)
            }
        };
        Some(Self {
            version: parse_number(version)?.try_into().ok()?,
            start: Index(parse_number(start)?),
            end: Index(parse_number(end)?),
            position: position.parse().ok()?,
            stage,
            items,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "quorate-history-1 3 10 900 00112233445566778899aabbccddeeff/2/17";

    #[test]
    fn stored_records_keep_their_meaning() {
        for (text, stage) in [
            ("log", Stage::Log),
            ("snapshot", Stage::Snapshot),
            ("snapshot:00ff", Stage::Items(vec![0, 255])),
        ] {
            let stored = format!("{STORED} {text}").into_bytes();
            let record = Record::decode(&stored).unwrap();
            assert_eq!((record.version, record.start.0, record.end.0), (3, 10, 900));
            assert_eq!(
                (record.position.cursor.index.0, &record.stage),
                (17, &stage)
            );
            assert_eq!(record.encode(), stored);
        }
    }

    #[test]
    fn a_stored_count_of_items_keeps_its_meaning() {
        let stored = "quorate-history-2 3 10 900 00112233445566778899aabbccddeeff/2/10 \
                      snapshot:00ff 40/70";
        let record = Record::decode(stored.as_bytes()).unwrap();
        assert_eq!(record.items.map(|it| (it.handled, it.all)), Some((40, 70)));
        assert_eq!(record.encode(), stored.as_bytes());
        assert_eq!(
            Record::decode(stored.replace(" 40/70", "").as_bytes()),
            None
        );
    }

    #[test]
    fn damaged_and_later_records_are_refused() {
        let later = format!("{STORED} log").replace("history-1", "history-3");
        let damaged = ["", " lo", " log 1", " snapshot:0", " snapshot:\u{e9}0"];
        let damaged = damaged.map(|end| format!("{STORED}{end}"));
        for text in damaged.into_iter().chain([later, String::new()]) {
            assert_eq!(Record::decode(text.as_bytes()), None, "{text}");
        }
    }
}
