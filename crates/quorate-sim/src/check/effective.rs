//! Checks that a peer uses the latest configuration in its own log, committed or not (dissertation,
//! section 4.3).
//!
//! The other checkers trust the configuration that a peer reports. This one derives it from the
//! peer's log, or from the committed log if the peer's log starts after a snapshot.

use quorate_core::{Body, Configuration, Cursor, GroupView, Index};

use super::config_overlap::ConfigOverlap;
use crate::util::{text::text, violation::Found};

/// The configurations in a peer's log, for one run of its process.
#[derive(Debug, Default)]
pub(crate) struct Effective {
    base: Cursor,
    /// The last entry that has been read.
    read: Cursor,
    known: Vec<(Index, Configuration)>,
}

impl Effective {
    /// Checks one peer. `committed` returns the configuration in effect at a committed index, with
    /// the index of its entry.
    pub(crate) fn observe<'a>(
        &mut self,
        view: &GroupView<'_>,
        config_overlap: &mut ConfigOverlap,
        committed: impl Fn(Index) -> Option<(Index, &'a Configuration)>,
    ) -> Result<(), Found> {
        if (view.base, view.last) != (self.base, self.read) {
            self.follow(view, config_overlap, &committed)?;
        }
        let known = self.known.last().map(|(_, configuration)| configuration);
        let empty = Configuration::default();
        let Some(expected) = known
            .or_else(|| Some(committed(view.base.index)?.1))
            .or_else(|| (view.base == Cursor::ZERO).then_some(&empty))
        else {
            return Ok(());
        };
        if view.configuration == expected {
            return Ok(());
        }
        Err(Found::new(
            "configuration-is-the-logs-latest",
            text!(
                "the log up to {} gives {}, but the peer uses {}",
                view.last,
                expected,
                view.configuration
            ),
        ))
    }

    /// Reads the new entries. By log matching, an unchanged last entry means an unchanged prefix.
    fn follow<'a>(
        &mut self,
        view: &GroupView<'_>,
        config_overlap: &mut ConfigOverlap,
        committed: impl Fn(Index) -> Option<(Index, &'a Configuration)>,
    ) -> Result<(), Found> {
        let grown = view.base.index <= self.read.index
            && view.term_at(self.read.index) == Some(self.read.term);
        let from = if grown {
            self.read.index
        } else {
            view.base.index
        };
        self.known
            .retain(|(index, _)| *index > view.base.index && *index <= from);
        let skip = usize::try_from(from.since(view.base.index)).unwrap_or(usize::MAX);
        let entries = view.entries.iter_from(skip);
        for (offset, entry) in (1..).zip(entries) {
            if let Body::Configuration(configuration) = &entry.body {
                let configuration = configuration.without_holds();
                let at = Cursor::new(entry.term, Index(from.0 + offset));
                let last = self.known.last().map(|(index, last)| (*index, last));
                let before = last.or_else(|| committed(view.base.index));
                config_overlap.learn(before, at, &configuration)?;
                self.known.push((at.index, configuration));
            }
        }
        (self.base, self.read) = (view.base, view.last);
        Ok(())
    }
}
