//! The output of `quorate recover`.

use std::path::Path;

use quorate::{
    Member,
    data_dir::{Bootstrapped, Survivor},
};
use quorate_api::escape;
use serde::Serialize;

use crate::{base::words, peer::revived::Revived};

/// A survivor's contents, and the new history if one was created.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    directory: String,
    network: String,
    peer: String,
    group: String,
    genesis: String,
    epoch: u64,
    last_term: u64,
    last_index: u64,
    voters: Vec<String>,
    learners: Vec<String>,
    version: u32,
    items: u64,
    bytes: u64,
    damage: Vec<String>,
    log_cut_short: bool,
    access: Option<Revived>,
    recovered: Option<Recovered>,
}

#[derive(Debug, Serialize)]
struct Recovered {
    genesis: String,
    epoch: u64,
    retired: Option<String>,
}

impl Report {
    pub(super) fn new(
        path: &Path,
        survivor: &Survivor,
        history: Option<&Bootstrapped>,
        access: Option<&Revived>,
    ) -> Self {
        let ids = |members: &[Member]| members.iter().map(|it| it.peer.to_string()).collect();
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let damage = survivor.damage.iter().map(words::damage);
        Self {
            directory: text(path),
            network: survivor.network.clone(),
            peer: survivor.peer.to_string(),
            group: survivor.group.to_string(),
            genesis: survivor.genesis.to_string(),
            epoch: survivor.epoch,
            last_term: survivor.last.term.0,
            last_index: survivor.last.index.0,
            voters: ids(&survivor.configuration.all_voters()),
            learners: ids(&survivor.configuration.learners),
            version: survivor.version,
            items: survivor.items,
            bytes: survivor.bytes,
            damage: damage.chain(survivor.skipped_checkpoints.clone()).collect(),
            log_cut_short: survivor.log_cut_short,
            access: access.cloned(),
            recovered: history.map(|history| Recovered {
                genesis: history.genesis.to_string(),
                epoch: history.epoch,
                retired: history.retired.as_deref().map(text),
            }),
        }
    }

    pub(super) fn table(&self, full_ids: bool) -> String {
        let id = |id: &String| words::id(id, full_ids).to_owned();
        let list = |ids: &[String]| Vec::from_iter(ids.iter().map(id)).join(", ");
        let history = |genesis, epoch| format!("{}, epoch {epoch}", id(genesis));
        let (keys, size) = (words::count(self.items, "key"), words::size(self.bytes));
        let last = format!("term {}, index {}", self.last_term, self.last_index);
        let mut rows = vec![
            ("directory", self.directory.clone()),
            ("network", self.network.clone()),
            ("peer", id(&self.peer)),
            ("group", id(&self.group)),
            ("history", history(&self.genesis, self.epoch)),
            ("voters", list(&self.voters)),
            ("learners", list(&self.learners)),
            ("last entry", last),
            ("state", format!("{keys}, {size}")),
        ];
        rows.extend(self.damage.iter().map(|what| ("DAMAGED", what.clone())));
        match &self.recovered {
            None => rows.push(("would lose", self.loss())),
            Some(new) => rows.extend([
                ("lost", self.loss()),
                ("new history", history(&new.genesis, new.epoch)),
                ("old files", new.retired.clone().unwrap_or_default()),
            ]),
        }
        let rows = rows.iter().filter(|(_, value)| !value.is_empty());
        let line = |(name, value): &(_, String)| format!("{name:<13}{}\n", escape::inert(value));
        let access = self.access.iter().map(|it| it.describe(full_ids));
        rows.map(line).chain(access).collect()
    }

    fn loss(&self) -> String {
        let index = self.last_index;
        let writes = if self.log_cut_short {
            format!("the writes after index {index}, which damage has removed from this log")
        } else if self.voters == [self.peer.clone()] {
            "no write, because this peer is the only voter in its log".to_owned()
        } else {
            format!("any write after index {index} that only other members received")
        };
        format!("{writes}; all registered clients and watch cursors")
    }
}
