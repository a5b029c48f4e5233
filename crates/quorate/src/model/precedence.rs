//! Precedence: the order in which transactions that keep losing get to run undisturbed.
//!
//! Such a transaction puts a [`Request`] into the map [`REQUESTS`], so the log orders all requests.
//! A request becomes *active* once the earlier ones with which it conflicts have ended. Each peer
//! then delays its own writes to the keys that the request reads. The request ends when its owner
//! removes it, or when it has been active for its time, which each peer measures by itself.
//!
//! Precedence changes no result of applying an entry. A peer that lags, or has a release without
//! it, only causes another conflict.
//!
//! Rejected alternative: the state machine refuses the other writes. Their retries would overtake
//! each other, and released clients would report the refusal.

pub(crate) mod footprint;

use std::{sync::Arc, time::Duration};

use quorate_core::Time;
use quorate_state::{
    View,
    collections::{MapView, decode_key, decode_value},
};
use serde::{Deserialize, Serialize};

use self::footprint::Footprint;
use crate::limits::{LONGEST_PRECEDENCE, PRECEDENCE_REQUESTS};

/// The name of the map from a random id to its request.
pub(crate) const REQUESTS: &str = "quorate.precedence";

/// A request for precedence.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) footprint: Footprint,
    /// The longest time for which the request is active.
    pub(crate) time: Duration,
    /// Whether the ends of leases and TTLs wait too.
    pub(crate) delays_expiry: bool,
}

/// The requests as this peer sees them, from the oldest to the newest.
#[derive(Clone, Default, Debug)]
pub(crate) struct Precedence(Vec<Row>);

#[derive(Clone, Debug)]
struct Row {
    id: u64,
    request: Arc<Request>,
    state: State,
}

/// The state of a request on this peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum State {
    /// The request waits for those with these ids.
    Waiting(Arc<[u64]>),
    ActiveUntil(Time),
    /// The time is over, and the owner has not removed the request.
    Lapsed,
}

impl Precedence {
    /// Follows the map in `state`, and the time. Returns true if anything has changed.
    pub(crate) fn update(&mut self, now: Time, state: View<'_>) -> bool {
        let Some(map) = MapView::new(state, REQUESTS) else {
            return false;
        };
        let (mut kept, mut added) = (Vec::new(), Vec::new());
        for (key, value) in map.iter().take(PRECEDENCE_REQUESTS) {
            let Some(id) = decode_key::<u64>(key) else {
                continue;
            };
            if self.state(id).is_some() {
                kept.push(id);
            } else if let Ok(request) = decode_value::<Request>(&value.to_bytes()) {
                let created = map.metadata(key).and_then(|metadata| metadata.created);
                added.push((created, id, request));
            }
        }
        let has_changed = kept.len() < self.0.len() || !added.is_empty();
        self.0.retain(|row| kept.binary_search(&row.id).is_ok());
        added.sort_by_key(|(created, ..)| *created);
        for (_, id, request) in added {
            self.push(id, request);
        }
        self.advance(now) || has_changed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn state(&self, id: u64) -> Option<&State> {
        let row = self.0.iter().find(|row| row.id == id);
        row.map(|row| &row.state)
    }

    /// Returns when the next request lapses.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.0.iter().filter_map(Row::active_until).min()
    }

    /// Returns the active requests for which a write must wait. The owner of the request `own`
    /// waits only for earlier ones, so two owners never wait for each other.
    pub(crate) fn blockers(&self, write: &Footprint, own: Option<u64>) -> Vec<u64> {
        let earlier = self.0.iter().take_while(|row| Some(row.id) != own);
        let active = earlier.filter(|row| row.active_until().is_some());
        let blocking = active.filter(|row| {
            write.invalidates(&row.request.footprint)
                || (write.ends_lease && row.request.delays_expiry)
        });
        blocking.map(|row| row.id).collect()
    }

    /// Returns the requests that have not ended, and conflict with `footprint`.
    pub(crate) fn rivals(&self, footprint: &Footprint) -> impl Iterator<Item = u64> {
        let open = self.0.iter().filter(|row| row.state != State::Lapsed);
        open.filter(|row| row.request.footprint.conflicts_with(footprint))
            .map(|row| row.id)
    }

    pub(crate) fn have_ended(&self, ids: &[u64]) -> bool {
        (ids.iter()).all(|id| matches!(self.state(*id), None | Some(State::Lapsed)))
    }

    /// Returns the oldest active request for which the expiry timer waits.
    pub(crate) fn expiry_blocker(&self) -> Option<u64> {
        let blocks = |row: &&Row| row.request.delays_expiry && row.active_until().is_some();
        self.0.iter().find(blocks).map(|row| row.id)
    }

    fn push(&mut self, id: u64, mut request: Request) {
        request.footprint.limit();
        let state = State::Waiting(self.rivals(&request.footprint).collect());
        let request = Arc::new(request);
        self.0.push(Row { id, request, state });
    }

    fn advance(&mut self, now: Time) -> bool {
        let mut has_changed = false;
        for at in 0..self.0.len() {
            let row = &self.0[at];
            self.0[at].state = match &row.state {
                State::Waiting(earlier) if self.have_ended(earlier) => {
                    State::ActiveUntil(now.after(row.request.time.min(LONGEST_PRECEDENCE)))
                }
                State::ActiveUntil(end) if *end <= now => State::Lapsed,
                _ => continue,
            };
            has_changed = true;
        }
        has_changed
    }
}

impl Row {
    fn active_until(&self) -> Option<Time> {
        match self.state {
            State::ActiveUntil(end) => Some(end),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::collections::{Command, MapOp, Op, Raw, encode_value};

    use super::*;

    fn request(key: u8) -> Request {
        let op = MapOp::Remove { key: Raw(&[key]) };
        Request {
            footprint: Footprint::of(&Command::One(Op::Map { name: "m", op }).encode()),
            time: Duration::from_secs(100),
            delays_expiry: false,
        }
    }

    #[test]
    fn conflicting_requests_take_turns_and_a_silent_owner_loses_its_turn() {
        let mut table = Precedence::default();
        for (id, key) in [(7, 1), (5, 1), (6, 2)] {
            table.push(id, request(key));
        }
        let blockers = |table: &Precedence, key| table.blockers(&request(key).footprint, None);
        table.advance(Time(0));
        assert_eq!(blockers(&table, 1), [7]);
        assert_eq!(blockers(&table, 2), [6]);
        assert!(blockers(&table, 3).is_empty());
        assert!(table.blockers(&request(2).footprint, Some(7)).is_empty());

        let end = Time(0).after(LONGEST_PRECEDENCE);
        assert_eq!(table.deadline(), Some(end));
        table.advance(end);
        assert_eq!(blockers(&table, 1), [5]);
        assert!(table.have_ended(&[7, 6]));
    }

    #[test]
    fn a_request_keeps_its_stored_form() {
        let spans = [1, 1, b'm', 1, 9, 1, 2, 9, 0];
        let stored = [&spans[..], &spans, &[100, 0, 0]].concat();
        assert_eq!(encode_value(&request(9)).unwrap(), stored);
    }
}
