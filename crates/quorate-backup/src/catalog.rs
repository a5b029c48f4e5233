//! The catalog: everything that a backup contains, as a function of its journal.
//!
//! This module has no IO. [`Catalog::check`] decides whether a change is valid at the journal's
//! head, and is the only place where fencing and the safety of garbage collection are decided.

pub(crate) mod history;
pub(crate) mod succession;

use quorate_core::{GenesisId, Index};
use serde::{Deserialize, Serialize};

use self::history::{ConfigRecord, History, HistoryInfo, Pin, Snapshot, Span};
use crate::{
    error::{Result, StoreError},
    hash::Hash,
};

/// The right to add data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The random id of one open `Writer`.
    pub(crate) session: Hash,
    pub(crate) holder: String,
    pub(crate) history: GenesisId,
    pub(crate) timeout_ms: u64,
    /// The holder's newest journal record.
    pub(crate) renewed: u64,
    pub(crate) released: bool,
    /// The oldest challenge that the holder has not answered.
    pub(crate) challenge: Option<Challenge>,
}

/// A request that the lease holder prove that it is alive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Challenge {
    /// The challenger's applied index, or 0 if the challenger is of another history.
    pub(crate) applied: Index,
}

/// A snapshot whose parts are being uploaded. Garbage collection spares their generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Upload {
    /// The journal record that began the upload.
    pub(crate) began: u64,
    pub(crate) generation: u64,
}

/// Consecutive lines of a history's log, and the lines that take their place.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Splice {
    pub(crate) old: Vec<Span>,
    pub(crate) new: Vec<Span>,
}

impl Splice {
    fn find(&self, log: &[Span]) -> Option<std::ops::Range<usize>> {
        let first = self.old.first()?.first.index;
        let start = log.partition_point(|span| span.first.index < first);
        let range = start..start + self.old.len();
        (log.get(range.clone())? == self.old).then_some(range)
    }
}

/// A change of one history that needs no lease: paging, compaction or pruning.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Rewrite {
    pub(crate) history: GenesisId,
    /// The generation of the objects that were written for the change.
    pub(crate) generation: u64,
    /// The pins that the change respects.
    pub(crate) pins: Vec<Pin>,
    pub(crate) splices: Vec<Splice>,
    pub(crate) removed_snapshots: Vec<Index>,
}

/// The content of one journal record.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    /// Takes the lease, unless its holder has committed anything after `renewed`.
    Acquire {
        renewed: u64,
        holder: String,
        timeout_ms: u64,
        info: Box<HistoryInfo>,
    },
    Challenge {
        renewed: u64,
        applied: Index,
    },
    Renew,
    Release,
    Configuration(ConfigRecord),
    Segment(Box<Span>),
    BeginSnapshot,
    Snapshot {
        upload: Upload,
        snapshot: Box<Snapshot>,
    },
    Rewrite(Rewrite),
    /// Starts a new generation. Unreferenced objects of earlier generations may then be deleted.
    Collect,
    Pin(GenesisId, Pin),
    Unpin(GenesisId, String),
}

impl Change {
    fn needs_lease(&self) -> bool {
        matches!(
            self,
            Self::Renew
                | Self::Release
                | Self::Configuration(_)
                | Self::Segment(_)
                | Self::BeginSnapshot
                | Self::Snapshot { .. }
        )
    }
}

/// The contents of a backup at one position of its journal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// The number of the newest journal record; 0 in a new store.
    pub(crate) head: u64,
    pub(crate) head_hash: Hash,
    pub(crate) generation: u64,
    pub(crate) lease: Option<Lease>,
    pub(crate) upload: Option<Upload>,
    pub(crate) histories: Vec<History>,
}

impl Catalog {
    /// Returns all histories. The history that held the lease most recently is last.
    pub fn histories(&self) -> &[History] {
        &self.histories
    }

    /// Returns the history `id`, or for `None` the newest history that has a restorable point: of
    /// those without a [`Catalog::successor`], the one that held the lease last.
    ///
    /// # Errors
    /// [`StoreError::Unknown`] or [`StoreError::NothingRestorable`].
    pub fn history(&self, id: Option<GenesisId>) -> Result<&History> {
        match id {
            Some(id) => (self.histories.iter().rfind(|history| history.info.id == id))
                .ok_or_else(|| StoreError::Unknown(format!("history {id}"))),
            None => (self.by_preference().first().copied()).ok_or(StoreError::NothingRestorable),
        }
    }

    /// Returns the holder of the lease. The holder may have died since its last commit.
    pub fn writer(&self) -> Option<&str> {
        let lease = self.lease.as_ref().filter(|lease| !lease.released)?;
        Some(&lease.holder)
    }

    pub(crate) fn is_held_by(&self, session: Hash) -> bool {
        let lease = self.lease.as_ref();
        lease.is_some_and(|lease| lease.session == session && !lease.released)
    }

    pub(crate) fn renewed(&self) -> u64 {
        self.lease.as_ref().map_or(0, |lease| lease.renewed)
    }

    /// Returns the number of lines that a summary would have.
    pub(crate) fn lines(&self) -> u64 {
        let lines = |it: &History| it.log.len() + it.snapshots.len() + it.configurations.len();
        self.histories.iter().map(lines).sum::<usize>() as u64
    }

    /// Checks that `author` may append `change` to the journal.
    pub(crate) fn check(&self, author: Hash, change: &Change) -> Result<()> {
        if change.needs_lease() && !self.is_held_by(author) {
            return Err(StoreError::Fenced);
        }
        // `Acquire` moves the holder's history to the end.
        let own = self.histories.last();
        let is_valid = match change {
            Change::Acquire { renewed, info, .. } => {
                *renewed == self.renewed() && own.is_none_or(|it| it.info.group == info.group)
            }
            Change::Challenge { renewed, .. } => {
                let lease = self.lease.as_ref();
                lease.is_some_and(|it| it.renewed == *renewed && it.challenge.is_none())
            }
            Change::Configuration(record) => own
                .and_then(|own| own.configurations.last())
                .is_none_or(|last| last.index <= record.index),
            Change::Segment(span) => {
                let follows = |tip: &Span| match tip.precedes(span) {
                    true => tip.chain_out == span.chain_in,
                    false => tip.last.index < span.first.index,
                };
                span.object.generation == self.generation
                    && own.and_then(|own| own.tip.as_ref()).is_none_or(follows)
            }
            Change::Snapshot { upload, snapshot } => {
                let newest = own.and_then(|own| own.snapshots.last());
                self.upload == Some(*upload)
                    && newest.is_none_or(|it| it.index() < snapshot.index())
            }
            Change::Rewrite(rewrite) => {
                let history = self.history(Some(rewrite.history))?;
                let is_current = |splice: &Splice| splice.find(&history.log).is_some();
                rewrite.generation == self.generation
                    && rewrite.pins == history.pins
                    && rewrite.splices.iter().all(is_current)
            }
            Change::Pin(id, pin) => self.history(Some(*id))?.plan(pin.index).map(|_| true)?,
            Change::Unpin(..)
            | Change::Renew
            | Change::Release
            | Change::BeginSnapshot
            | Change::Collect => true,
        };
        is_valid.then_some(()).ok_or(StoreError::Conflict)
    }

    /// Applies the next journal record, which has passed [`Catalog::check`].
    pub(crate) fn apply(&mut self, author: Hash, change: Change, hash: Hash) {
        self.head += 1;
        self.head_hash = hash;
        if let Some(lease) = self.lease.as_mut().filter(|_| change.needs_lease()) {
            lease.renewed = self.head;
            lease.challenge = None;
            lease.released = matches!(change, Change::Release);
        }
        match change {
            Change::Acquire {
                holder,
                timeout_ms,
                info,
                ..
            } => {
                self.lease = Some(Lease {
                    session: author,
                    holder,
                    history: info.id,
                    timeout_ms,
                    renewed: self.head,
                    released: false,
                    challenge: None,
                });
                self.make_newest(*info);
            }
            Change::Challenge { applied, .. } => {
                if let Some(lease) = &mut self.lease {
                    lease.challenge = Some(Challenge { applied });
                }
            }
            Change::BeginSnapshot => {
                let (began, generation) = (self.head, self.generation);
                self.upload.get_or_insert(Upload { began, generation });
            }
            Change::Collect => self.generation += 1,
            Change::Renew | Change::Release => {}
            change => self.change_history(change),
        }
    }

    fn make_newest(&mut self, mut info: HistoryInfo) {
        let known = self.histories.iter().position(|it| it.info.id == info.id);
        let Some(mut history) = known.map(|at| self.histories.remove(at)) else {
            return self.histories.push(History::new(info));
        };
        // A member that joined late knows less about the history's start than the first writer.
        info.genesis = info.genesis.or(history.info.genesis);
        info.secret = info.secret.or(history.info.secret);
        info.starts_empty |= history.info.starts_empty;
        history.info.attributes.append(&mut info.attributes);
        info.attributes = history.info.attributes;
        history.info = info;
        self.histories.push(history);
    }

    fn change_history(&mut self, change: Change) {
        let id = match &change {
            Change::Rewrite(rewrite) => Some(rewrite.history),
            Change::Pin(id, _) | Change::Unpin(id, _) => Some(*id),
            _ => self.lease.as_ref().map(|lease| lease.history),
        };
        let Some(history) = self.histories.iter_mut().find(|it| Some(it.info.id) == id) else {
            return;
        };
        match change {
            Change::Configuration(record) => {
                history.configurations.pop_if(|it| it.index == record.index);
                history.configurations.push(record);
            }
            Change::Segment(span) => {
                if let Some(tip) = history.tip.as_ref().filter(|tip| !tip.precedes(&span)) {
                    let last = Index(span.first.index.0 - 1);
                    history.skipped.push((tip.last.index.next(), last));
                }
                history.log.push(Span::clone(&span));
                history.tip = Some(*span);
            }
            Change::Snapshot { snapshot, .. } => {
                history.snapshots.push(*snapshot);
                history.snapshots_taken += 1;
                self.upload = None;
            }
            Change::Rewrite(rewrite) => rewrite.apply(history),
            Change::Pin(_, pin) => {
                history.pins.retain(|other| other.name != pin.name);
                history.pins.push(pin);
            }
            Change::Unpin(_, name) => history.pins.retain(|pin| pin.name != name),
            _ => {}
        }
    }
}

impl Rewrite {
    /// Starts a change of `history`, as `catalog` describes it.
    pub(crate) fn new(catalog: &Catalog, history: &History) -> Self {
        Self {
            history: history.info.id,
            generation: catalog.generation,
            pins: history.pins.clone(),
            splices: Vec::new(),
            removed_snapshots: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.splices.is_empty() && self.removed_snapshots.is_empty()
    }

    pub(crate) fn apply(self, history: &mut History) {
        for splice in self.splices {
            if let Some(range) = splice.find(&history.log) {
                history.log.splice(range, splice.new);
            }
        }
        let removed = &self.removed_snapshots;
        let is_kept = |it: &Snapshot| removed.binary_search(&it.index()).is_err();
        history.snapshots.retain(is_kept);
    }
}
