//! The leader's side of state sync, which turns snapshot requests into markers.
//!
//! Invariant: every request is answered in bounded time, by an applied marker, by the leader's own
//! offer or by a refusal with a retry time. Markers alone are not enough, because a marker's commit
//! may need the lagging voter's ack. So after one election timeout the leader offers its own
//! applied state. An applied cursor is committed, and is therefore a valid anchor. Requests wait
//! longer only while the leader's state may have diverged or is being replaced.
//!
//! A request gets a marker at once, unless the previous marker is less than one interval old or is
//! not applied yet. Requests that arrive meanwhile share the snapshot of the previous marker if
//! they can, and otherwise the next marker. A flood of requests therefore costs few snapshots, and
//! a single request does not wait. A new leader waits for one interval before its first marker.

use std::time::Duration;

use super::{Leading, Provider, SyncOut, refuse_request};
use crate::{
    cursor::Cursor,
    entry::{Marker, Requester},
    event::Refusal,
    id::Member,
    limits,
    profile::GroupProfile,
    time::{Now, Time},
    wire::Message,
};

/// The shortest time between two markers.
const LEAST_INTERVAL: Duration = Duration::from_millis(100);

/// The requests that wait at one leader.
#[derive(Clone, Hash, Debug)]
pub struct Requests {
    interval: Duration,
    timeout: Duration,
    /// The requesters for the next marker, in order of arrival.
    waiting: Vec<Requester>,
    /// The requesters that will be offered the leader's own state.
    own: Vec<Requester>,
    /// Markers proposed and not applied, oldest first.
    under_way: Vec<UnderWay>,
    /// When the last marker was proposed.
    last_marker: Option<Time>,
    /// When the leader last tried to offer its own state without a marker.
    last_cut: Option<Time>,
}

#[derive(Clone, Hash, Debug)]
struct UnderWay {
    marker: Marker,
    proposed: Time,
    overdue: bool,
}

impl Requests {
    /// Starts without any request.
    pub fn new(profile: &GroupProfile) -> Self {
        Self {
            interval: profile.heartbeat.max(LEAST_INTERVAL),
            timeout: profile.election_max,
            waiting: Vec::new(),
            own: Vec::new(),
            under_way: Vec::new(),
            last_marker: None,
            last_cut: None,
        }
    }

    /// Sets how long a marker may take to commit, which depends on the round-trip time.
    pub(crate) fn set_commit_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Queues a snapshot request. The caller must have checked that it comes from the requester, or
    /// from a member that vouches for the requester.
    ///
    /// A member's newer session replaces its older one. A repeated request of a pending session has
    /// no effect.
    pub fn on_request(&mut self, requester: Requester, out: &mut Vec<SyncOut>) {
        let same = |other: &Requester| {
            (other.member, other.session) == (requester.member, requester.session)
        };
        let named = self
            .under_way
            .iter()
            .any(|u| !u.overdue && u.marker.requesters.iter().any(same));
        if named || self.own.iter().any(same) {
            return out.push(SyncOut::Mark("requests.repeated"));
        }
        let older = self
            .waiting
            .iter_mut()
            .find(|other| other.member == requester.member);
        if let Some(older) = older {
            *older = requester;
            return out.push(SyncOut::Mark("requests.repeated"));
        }
        if self.waiting.len() + self.own.len() >= limits::SNAPSHOT_REQUESTS {
            out.push(SyncOut::Mark("requests.full"));
            return refuse_request(
                requester.member,
                requester.session,
                Refusal::Busy,
                self.interval,
                out,
            );
        }
        self.waiting.push(requester);
    }

    /// Removes the requests that an applied marker names. Their requesters will get offers.
    pub fn on_applied(&mut self, marker: &Marker) {
        self.under_way.retain(|u| u.marker != *marker);
        let named = |other: &Requester| {
            let same = |r: &Requester| (r.member, r.session) == (other.member, other.session);
            marker.requesters.iter().any(same)
        };
        self.waiting.retain(|other| !named(other));
        self.own.retain(|other| !named(other));
    }

    /// Returns the requests that wait for the next marker.
    pub(crate) fn waiting(&self) -> &[Requester] {
        &self.waiting
    }

    /// Removes a member's waiting request, because an existing snapshot serves it.
    pub(crate) fn remove(&mut self, member: Member) {
        self.waiting.retain(|other| other.member != member);
    }

    /// Tells an applied marker's requesters to retry, because there was no room for its snapshot.
    /// The other peers have the same limits.
    pub fn refuse(&self, marker: &Marker, out: &mut Vec<SyncOut>) {
        for requester in &marker.requesters {
            refuse_request(
                requester.member,
                requester.session,
                Refusal::Busy,
                self.timeout,
                out,
            );
        }
    }

    /// Handles a marker that could not be appended. Its requesters get the leader's own offer.
    pub fn on_unproposable(&mut self, marker: &Marker, out: &mut Vec<SyncOut>) {
        out.push(SyncOut::Mark("requests.unproposable"));
        self.under_way.retain(|u| u.marker != *marker);
        self.fall_back(&marker.requesters);
    }

    /// Delays the first marker of a new leader. It cannot propose one before it has committed an
    /// entry of its term, and would fall back to being the only provider.
    pub fn on_leadership(&mut self, now: Time) {
        self.last_marker = Some(now);
    }

    /// Drops all requests, because this peer has stepped down. Their sessions ask the next leader.
    pub fn on_leadership_lost(&mut self) {
        self.waiting.clear();
        self.own.clear();
        self.under_way.clear();
    }

    /// Proposes the markers and makes the offers that are due.
    ///
    /// `applied` is the last cursor passed to the state machine. Pass `None` while the state may
    /// have diverged, and during an install, when the new state would be offered under the old
    /// cursor.
    pub fn tick(
        &mut self,
        now: Now,
        applied: Option<Cursor>,
        leading: Leading<'_>,
        provider: &mut Provider,
        out: &mut Vec<SyncOut>,
    ) {
        let mut late = Vec::new();
        for u in &mut self.under_way {
            if !u.overdue && u.proposed.after(self.timeout) <= now.time {
                u.overdue = true;
                late.extend_from_slice(&u.marker.requesters);
                out.push(SyncOut::Mark("requests.marker_overdue"));
            }
        }
        self.fall_back(&late);
        if self.marker_due(now.time).is_some_and(|due| due <= now.time) {
            if self.under_way.iter().any(|u| u.overdue) {
                // Another marker would only queue after the one that does not commit.
                let waiting = std::mem::take(&mut self.waiting);
                let newer = |old: &Requester| waiting.iter().any(|r| r.member == old.member);
                self.own.retain(|old| !newer(old));
                self.own.extend(waiting);
            } else {
                self.propose(now, out);
            }
        }
        if self.cut_due(now.time).is_some_and(|due| due <= now.time) {
            match applied {
                Some(applied) => self.offer_own(now.time, applied, leading, provider, out),
                None => self.last_cut = Some(now.time),
            }
        }
    }

    /// Returns true if no request is pending.
    pub fn is_idle(&self) -> bool {
        self.under_way.is_empty() && self.waiting.is_empty() && self.own.is_empty()
    }

    /// Returns when [`Requests::tick`] has something to do.
    pub fn deadline(&self) -> Option<Time> {
        let overdue = self
            .under_way
            .iter()
            .filter(|u| !u.overdue)
            .map(|u| u.proposed.after(self.timeout));
        overdue
            .chain(self.marker_due(Time(0)))
            .chain(self.cut_due(Time(0)))
            .min()
    }

    fn marker_due(&self, now: Time) -> Option<Time> {
        let is_awaited = self.under_way.iter().any(|u| !u.overdue);
        let due = self.due(&self.waiting, self.last_marker, now);
        due.filter(|_| !is_awaited)
    }

    fn cut_due(&self, now: Time) -> Option<Time> {
        self.due(&self.own, self.last_cut, now)
    }

    /// Returns when `waiting` is served: one interval after `last`, or `now` the first time.
    fn due(&self, waiting: &[Requester], last: Option<Time>, now: Time) -> Option<Time> {
        (!waiting.is_empty()).then(|| last.map_or(now, |last| last.after(self.interval)))
    }

    fn propose(&mut self, now: Now, out: &mut Vec<SyncOut>) {
        let named = self.waiting.len().min(limits::REQUESTERS);
        let marker = Marker {
            requesters: self.waiting.drain(..named).collect(),
            requested_at: now.wall,
        };
        self.last_marker = Some(now.time);
        self.under_way.push(UnderWay {
            marker: marker.clone(),
            proposed: now.time,
            overdue: false,
        });
        out.push(SyncOut::Propose(marker));
    }

    fn offer_own(
        &mut self,
        now: Time,
        applied: Cursor,
        leading: Leading<'_>,
        provider: &mut Provider,
        out: &mut Vec<SyncOut>,
    ) {
        self.last_cut = Some(now);
        let (lagging, level): (Vec<_>, Vec<_>) = self
            .own
            .drain(..)
            .partition(|requester| requester.have.index < applied.index);
        let offered =
            lagging.is_empty() || provider.offer_own(now, applied, &lagging, Some(leading), out);
        let refused = if offered {
            level
        } else {
            [lagging, level].concat()
        };
        if offered {
            out.push(SyncOut::Mark("requests.own_offer"));
        }
        for requester in refused {
            if requester.have.index >= applied.index {
                // A snapshot would not advance this requester. It needs entries, even if it was
                // told to restore.
                out.push(SyncOut::Replay {
                    to: requester.member,
                    after: requester.have,
                });
            }
            refuse_request(
                requester.member,
                requester.session,
                Refusal::Busy,
                self.timeout,
                out,
            );
        }
    }

    /// Queues `requesters` for the leader's own offer, except members that are already queued,
    /// perhaps with a newer session.
    fn fall_back(&mut self, requesters: &[Requester]) {
        for requester in requesters {
            let waits = |other: &Requester| other.member == requester.member;
            if !self.own.iter().any(waits) && !self.waiting.iter().any(waits) {
                self.own.push(*requester);
            }
        }
    }
}

/// On a peer that is not the leader: forwards a snapshot request to the leader.
///
/// A request that was already forwarded is refused. Otherwise two peers that each believe the other
/// to be the leader would pass it back and forth for ever.
pub fn pass_on(
    from: Member,
    requester: Requester,
    leader: Option<Member>,
    profile: &GroupProfile,
    out: &mut Vec<SyncOut>,
) {
    let first_hand = from == requester.member;
    match leader.filter(|leader| first_hand && *leader != from) {
        Some(leader) => out.push(SyncOut::Send {
            to: leader,
            message: Message::SnapshotRequest {
                member: requester.member,
                session: requester.session,
                have: requester.have,
            },
        }),
        None => {
            refuse_request(
                requester.member,
                requester.session,
                Refusal::NotLeader,
                profile.heartbeat,
                out,
            );
        }
    }
}

#[cfg(test)]
mod tests;
