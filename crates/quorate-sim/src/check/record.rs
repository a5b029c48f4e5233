//! What is known of one operation of a client.

use quorate_core::{Cursor, GenesisId, Index};

use super::clients::ClientResult;
use crate::{
    scenario::operation::Action,
    util::text::{Text, text},
};

/// One operation of a client.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) action: Action,
    pub(super) peer: usize,
    /// What had been shown of each history when it began.
    pub(super) floors: Vec<(GenesisId, Index)>,
    pub(super) expect: Option<usize>,
    /// The cursor that a read must not be older than, and of which history.
    pub(super) at_least: Option<(GenesisId, Cursor)>,
    pub(super) command: u128,
    pub(super) committed: Option<(GenesisId, Cursor)>,
    pub(super) told: Option<ClientResult>,
    /// Whether a named client sends it, which asks again until it settles it.
    pub(super) named: bool,
}

impl Record {
    /// Returns what had been shown of a history when the operation began.
    pub(super) fn floor(&self, genesis: GenesisId) -> Index {
        let floor = self.floors.iter().find(|(one, _)| *one == genesis);
        floor.map_or(Index(0), |(_, floor)| *floor)
    }

    /// Tells whether the command may still turn out to be committed.
    pub(super) fn is_open(&self) -> bool {
        let refused = matches!(
            self.told,
            Some(ClientResult::Superseded | ClientResult::Refused)
        );
        self.committed.is_none() && !refused
    }
}

impl Record {
    /// Describes the operation's result and commit position, for a violation.
    pub(super) fn status(&self) -> String {
        let committed = self.committed.map(|(_, cursor)| cursor);
        text!(
            "the result '{}' and the commit position {}",
            self.told,
            committed
        )
    }
}

impl Text for ClientResult {
    fn text(&self) -> String {
        match self {
            Self::Written(cursor) => format!("written at {cursor}"),
            Self::Read(cursor) => format!("read at {cursor}"),
            Self::Superseded => "superseded".to_owned(),
            Self::Forgotten => "client or outcome expired".to_owned(),
            Self::Unknown => "outcome unknown".to_owned(),
            Self::Refused => "refused".to_owned(),
            Self::Lost => "peer crashed".to_owned(),
        }
    }
}
