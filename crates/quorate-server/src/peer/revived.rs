//! The access that a recovered or restored state grants.

use std::sync::{Arc, OnceLock};

use quorate::{access::records, data_dir::Fork};
use quorate_api::escape;
use serde::Serialize;

use crate::base::words;

/// The most names in one row. JSON has all of them.
const SHOWN: usize = 20;

/// The credentials that a state accepts, although the group may have revoked them later.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Revived {
    pub(crate) closed: bool,
    requires_tokens: bool,
    pub(crate) tokens: Vec<String>,
    peers: Vec<String>,
    invitations: Vec<String>,
}

impl Revived {
    /// Returns a cell, and the `on_state` callback that fills it.
    pub(crate) fn observer() -> (Arc<OnceLock<Self>>, impl Fn(&Fork) + Send + Sync) {
        let cell = Arc::new(OnceLock::new());
        let filled = Arc::clone(&cell);
        (cell, move |state: &Fork| drop(filled.set(Self::of(state))))
    }

    fn of(state: &Fork) -> Self {
        let (mut tokens, mut access) = records(state);
        let now = u64::try_from(chrono::Utc::now().timestamp_millis()).unwrap_or(0);
        tokens.retain(|it| it.expires.is_none_or(|expires| expires > now));
        access.peers.retain(|it| !it.revoked);
        let invitations = access.invitations.into_iter();
        let usable = invitations.filter(|it| it.expires > now);
        let usable = usable.filter(|it| it.reusable || it.used_by.is_none());
        Self {
            closed: access.closed,
            requires_tokens: access.requires_tokens,
            tokens: tokens.into_iter().map(|it| it.name).collect(),
            peers: access.peers.iter().map(|it| it.peer.to_string()).collect(),
            invitations: usable.map(|it| it.id).collect(),
        }
    }

    /// Returns the lines that follow a report.
    pub(crate) fn describe(&self, full_ids: bool) -> String {
        let peers = self
            .peers
            .iter()
            .map(|it| words::id(it, full_ids).to_owned());
        let mut rows = String::new();
        for (kind, names) in [
            ("tokens", &self.tokens),
            ("peers", &peers.collect()),
            ("invitations", &self.invitations),
        ] {
            let shown = names.iter().take(SHOWN);
            let mut shown = Vec::from_iter(shown.map(|it| escape::word(it.as_bytes())));
            if names.len() > SHOWN {
                shown.push(format!("and {} more", names.len() - SHOWN));
            }
            if !shown.is_empty() {
                rows += &format!("  {kind:<13}{}\n", shown.join(", "));
            }
        }
        if !rows.is_empty() {
            rows.insert_str(
                0,
                "valid in this state, even if the group revoked them later:\n",
            );
        }
        if !self.closed {
            rows += "admission is open in this state: if the group closed it later, run `quorate \
                     access close` again\n";
        }
        if !self.requires_tokens {
            rows += "this state has no tokens: a peer without --http-token-file serves anonymous \
                     callers until `quorate token create`\n";
        }
        rows
    }
}
