//! Reads committed entries from the logs of a group's members.
//!
//! A Raft log stores no hash chain. A batch from one member is therefore confirmed by a hash from a
//! second member, if a second one has the batch and answers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_core::{
    Entries, GenesisId, Index, PeerId, Term,
    wire::{LogReply, LogRequest},
};
use quorate_env::unstable::Locked as _;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};

use super::{error::RecoveryError, limits::SILENT_PEER, retry::Failure};
use crate::{
    api::group::Group,
    mailbox::{
        log_fetch::{FetchLog, Fetched},
        request::Request,
    },
};

/// The members of a group, as a source of entries.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) group: Group<()>,
    /// When each peer last let a request time out.
    silent: Arc<Mutex<BTreeMap<PeerId, Instant>>>,
}

/// Consecutive entries from one peer.
pub(super) struct PeerBatch {
    pub(super) peer: PeerId,
    /// The term of the entry before the first.
    pub(super) previous: Term,
    pub(super) entries: Entries,
}

impl Peers {
    pub(super) fn of<M>(group: &Group<M>) -> Self {
        let (shared, group_shared) = (Arc::clone(&group.shared), Arc::clone(&group.group_shared));
        Self {
            group: Group::new(
                shared,
                group_shared,
                Arc::new(()),
                Arc::clone(&group.runs.0),
            ),
            silent: Arc::default(),
        }
    }

    pub(super) fn request(&self, genesis: GenesisId, after: Index, last: Index) -> LogRequest {
        LogRequest::new(self.group.id(), genesis, after, last)
    }

    /// Returns the first of the requested entries from the first member that has them.
    pub(super) async fn fetch(
        &self,
        request: LogRequest,
        limit: Duration,
    ) -> Result<PeerBatch, Failure> {
        let (mut reasons, mut lacking, mut oldest) = (Vec::new(), Vec::new(), None::<Index>);
        let mut may_serve_later = false;
        for peer in self.members(request.after) {
            let reason = match self.ask(peer, request, limit).await? {
                Ok(Fetched::Reply(LogReply::Entries { previous, entries })) => {
                    return Ok(PeerBatch {
                        peer,
                        previous,
                        entries,
                    });
                }
                Ok(Fetched::Reply(LogReply::Compacted(base))) => {
                    lacking.push(peer);
                    oldest = Some(oldest.map_or(base, |oldest| oldest.min(base)));
                    "has compacted them"
                }
                Ok(Fetched::Unsupported) => {
                    lacking.push(peer);
                    "runs a release that does not serve its log"
                }
                Ok(Fetched::Reply(LogReply::OtherHistory)) => {
                    self.check_history(request.genesis)?;
                    "does not have this history"
                }
                Ok(Fetched::Reply(reply)) => {
                    may_serve_later = true;
                    match reply {
                        LogReply::Busy => "is busy",
                        _ => "has not applied them yet",
                    }
                }
                Err(reason) => reason,
            };
            reasons.push(format!("{} {reason}", peer.short()));
        }
        let first = request.after.next();
        // Waiting for every member would let one dead member turn a clear error into a hang.
        let configuration = self.group.status().configuration;
        let is_settled = !may_serve_later && configuration.quorum(|it| lacking.contains(&it.peer));
        match oldest.filter(|_| is_settled) {
            Some(base) => Err(Failure::Fatal(RecoveryError::Missing {
                first,
                last: base,
                sources: format!("the peers' logs start at index {}", base.next().0),
            })),
            None => Err(Failure::Transient(format!(
                "no peer serves the entries from index {}: {}",
                first.0,
                reasons.join(", ")
            ))),
        }
    }

    /// Compares a batch with the log of a second member. Succeeds without a comparison if no other
    /// member has the batch and answers.
    pub(super) async fn confirm(
        &self,
        mut request: LogRequest,
        batch: &PeerBatch,
        limit: Duration,
    ) -> Result<(), Failure> {
        request.last = Index(request.after.0 + batch.entries.len() as u64);
        request.hash_only = true;
        let mut busy = None;
        let idle = self.group.status().idle_members;
        for peer in self.members(request.after) {
            if peer == batch.peer || self.is_silent(peer) || idle.contains(&peer) {
                continue;
            }
            match self.ask(peer, request, limit).await? {
                Ok(Fetched::Reply(LogReply::Hash(hash))) => {
                    if hash == LogReply::hash_of(batch.previous, &batch.entries) {
                        return Ok(());
                    }
                    let (one, other) = (batch.peer.short(), peer.short());
                    return Err(Failure::Fatal(RecoveryError::Mismatch {
                        index: request.after.next(),
                        reason: format!("the logs of {one} and {other} differ"),
                    }));
                }
                Ok(Fetched::Reply(LogReply::Busy)) => busy = Some(peer),
                _ => {}
            }
        }
        busy.map_or(Ok(()), |peer| {
            Err(Failure::Transient(format!("{} is busy", peer.short())))
        })
    }

    /// Fails if this peer has moved to another history.
    fn check_history(&self, position: GenesisId) -> Result<(), RecoveryError> {
        match self.group.status().genesis {
            Some(found) if found != position => {
                Err(RecoveryError::OtherHistory { position, found })
            }
            _ => Ok(()),
        }
    }

    /// Returns the members in the order of asking: this peer, followers, the leader, members that
    /// must be dialed first, silent peers. The followers take turns, by a hash of the index.
    fn members(&self, after: Index) -> Vec<PeerId> {
        let status = self.group.status();
        let members = status.configuration.members().into_iter();
        let mut others: Vec<PeerId> = members.map(|member| member.peer).collect();
        others.retain(|peer| *peer != status.peer);
        let turn = blake3::hash(&after.0.to_le_bytes()).as_bytes()[0];
        let turn = usize::from(turn).checked_rem(others.len()).unwrap_or(0);
        others.rotate_left(turn);
        let leader = status.leader.map(|leader| leader.peer);
        let is_idle = |peer: &PeerId| status.idle_members.contains(peer);
        others.sort_by_cached_key(|it| (self.is_silent(*it), is_idle(it), Some(*it) == leader));
        others.insert(0, status.peer);
        others
    }

    /// Returns the peer's answer, or the reason why there is none. `limit` bounds the peer's
    /// silence, and not the transfer.
    async fn ask(
        &self,
        peer: PeerId,
        request: LogRequest,
        limit: Duration,
    ) -> Result<Result<Fetched, &'static str>, RecoveryError> {
        let (reply, answer) = oneshot::channel();
        let arriving = Arc::new(Notify::new());
        let fetch = Request::FetchLog(Box::new(FetchLog {
            peer,
            request,
            reply,
            arriving: Arc::clone(&arriving),
        }));
        let entered = self.group.shared.mailbox.enter(fetch);
        entered.map_err(|_| RecoveryError::Closed)?;
        let Some(answer) = unless_silent(limit, &arriving, answer).await else {
            let mut silent = self.silent.locked();
            silent.retain(|_, since| since.elapsed() < SILENT_PEER);
            silent.insert(peer, Instant::now());
            return Ok(Err("did not answer in time"));
        };
        Ok(answer.map_err(|_| "is unreachable"))
    }

    fn is_silent(&self, peer: PeerId) -> bool {
        let since = self.silent.locked().get(&peer).copied();
        since.is_some_and(|since| since.elapsed() < SILENT_PEER)
    }
}

/// Awaits `answer`. Returns `None` once `arriving` has not been notified for `limit`.
async fn unless_silent<F: Future>(
    limit: Duration,
    arriving: &Notify,
    answer: F,
) -> Option<F::Output> {
    let silence = async { while timeout(limit, arriving.notified()).await.is_ok() {} };
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = silence => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_times_out_on_silence_and_not_on_its_duration() {
        let (limit, arriving) = (Duration::from_secs(10), Notify::new());
        let pause = |time| timeout(time, std::future::pending::<()>());
        let slow_answer = async {
            for _ in 0..100 {
                pause(limit / 2).await.unwrap_err();
                arriving.notify_one();
            }
        };
        assert!(unless_silent(limit, &arriving, slow_answer).await.is_some());
        assert!((unless_silent(limit, &arriving, pause(limit * 2)).await).is_none());
    }
}
