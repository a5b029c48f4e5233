//! Asks several peers for their status at once, to choose one and to detect a split brain.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_api::{
    escape,
    failure::{Code, Failure},
    text,
    wire::StatusSummary,
};
use tokio::time::{Instant, timeout_at};

use crate::limits::ANSWER_TIME;

use super::{
    call::{ApiRequest, Failover, Peer},
    endpoint::{CallError, Endpoint},
    selector::Notify,
    session::is_temporary,
};

/// How long the other peers are awaited once one has answered. A peer that hangs costs this much.
const GRACE: Duration = Duration::from_millis(500);

/// What each endpoint answered.
#[derive(Debug)]
pub struct Survey<'a> {
    endpoints: &'a [Endpoint],
    began: Instant,
    /// In the order of `endpoints`. `None` if the endpoint was slower than [`GRACE`] allows.
    results: Vec<Option<Result<StatusSummary, CallError>>>,
}

impl<'a> Survey<'a> {
    /// Asks all endpoints. Costs one round trip if all of them answer or refuse the connection.
    pub async fn take(endpoints: &'a [Endpoint], timeout: Duration) -> Self {
        Self::take_after(None, endpoints, timeout).await
    }

    /// Like [`Self::take`], but ends at the first current peer that can replace `failed`. The
    /// history is known then, so a peer that hangs need not be awaited a second time.
    pub async fn take_after(
        failed: Option<&Peer>,
        endpoints: &'a [Endpoint],
        timeout: Duration,
    ) -> Self {
        let origin = failed.and_then(Peer::origin);
        let began = Instant::now();
        let mut pending = FuturesUnordered::new();
        for (at, endpoint) in endpoints.iter().enumerate() {
            pending.push(async move { (at, status(endpoint, timeout).await) });
        }
        let mut results: Vec<_> = endpoints.iter().map(|_| None).collect();
        let mut deadline = None;
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, pending.next()).await.ok().flatten(),
                None => pending.next().await,
            };
            let Some((at, result)) = next else {
                return Self {
                    endpoints,
                    began,
                    results,
                };
            };
            if let (Ok(status), Some((failed, genesis))) = (&result, &origin)
                && endpoints[at] != *failed
                && status.is_current()
                && status.continues(genesis)
            {
                results.fill_with(|| None);
                results[at] = Some(result);
                return Self {
                    endpoints,
                    began,
                    results,
                };
            }
            if result.is_ok() {
                // On a slow link, the other peers need about as long as the first one.
                deadline.get_or_insert_with(|| Instant::now() + GRACE.max(began.elapsed()));
            }
            results[at] = Some(result);
        }
    }

    /// Fails if the peers belong to different histories, or if one of them reports a conflict.
    pub fn check_histories(&self) -> Result<(), Failure> {
        let mut histories: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (endpoint, status) in self.answers() {
            if let Some(genesis) = &status.genesis {
                let peer = format!("{} at {endpoint}", text::id(&status.peer, false));
                histories.entry(genesis).or_default().push(peer);
            }
        }
        let mut problem = "the peers belong to different histories";
        if histories.len() < 2 {
            let mut answers = self.answers();
            let Some(other) = answers.find_map(|(_, status)| status.conflict.as_deref()) else {
                return Ok(());
            };
            problem = "the group has a second history";
            let reported = "reported by the peers of the other history".to_owned();
            histories.entry(other).or_default().push(reported);
        }
        let mut message = format!("split brain: {problem}");
        for (genesis, peers) in histories {
            let genesis = text::id(genesis, false);
            message += &format!("\n  history {genesis}: {}", peers.join(", "));
        }
        Err(Failure::new(
            Code::Damaged,
            escape::inert(&message),
            "name one peer with --http ADDRESS; compare the histories with `quorate status --http \
             ADDRESS`",
        ))
    }

    /// Returns true if a peer has refused to give its status, as it would on every retry.
    pub(super) fn was_refused(&self) -> bool {
        self.results.iter().flatten().any(|result| match result {
            Err(CallError::Status(answer)) => !is_temporary(answer),
            _ => false,
        })
    }

    /// Returns the first of the best peers, with the others for failover.
    pub fn choose(self, timeout: Duration, notify: Notify) -> Result<Peer, Failure> {
        if let Some((endpoint, status)) = self.answers().min_by_key(|(_, status)| status.rank()) {
            let failover = status.genesis.clone().map(|genesis| Failover {
                endpoints: self.endpoints.to_vec(),
                genesis,
                timeout,
                notify,
            });
            return Ok(Peer::new(endpoint.clone(), failover));
        }
        let mut failures = Vec::new();
        for (endpoint, result) in self.endpoints.iter().zip(self.results) {
            match result {
                // The caller's own request shows the refusal, or is retried like any other.
                Some(Err(CallError::Status(answer))) => {
                    return Ok(Peer::after_refusal(endpoint.clone(), &answer, self.began));
                }
                Some(Err(error)) => failures.push(error.failure()),
                _ => {}
            }
        }
        let lines: Vec<&str> = failures.iter().map(|it| it.message.as_str()).collect();
        let message = match lines[..] {
            [only] => only.to_owned(),
            _ => format!("no peer answered:\n  {}", lines.join("\n  ")),
        };
        let first = failures.into_iter().next();
        let first = first.expect("there is an endpoint, and none was abandoned without an answer");
        Err(Failure { message, ..first })
    }

    /// Returns the peers that have a quorum, or only the leader. Fails if there is none.
    pub fn available(self, only_leader: bool) -> Result<Vec<Endpoint>, Failure> {
        if self.answers().next().is_none() {
            let mut errors = self.results.into_iter().flatten().filter_map(Result::err);
            let first = errors.next().expect("an endpoint has failed");
            return Err(first.failure());
        }
        let mut available: Vec<_> = self.answers().filter(|it| it.1.is_available()).collect();
        if available.is_empty() {
            let hint = "run `quorate status` to see why";
            return Err(Failure::new(Code::NoQuorum, "no peer has a quorum", hint));
        }
        available.retain(|(_, it)| !only_leader || it.leader.as_ref() == Some(&it.peer));
        if available.is_empty() {
            return Err(Failure::new(
                Code::Failed,
                "the leader is not among the peers that answered",
                "name it with --http ADDRESS, or leave --leader out; `quorate members` shows it",
            ));
        }
        Ok(available.into_iter().map(|it| it.0.clone()).collect())
    }

    /// Returns the best peer of the history `genesis` that reports no conflict.
    pub fn replacement(&self, genesis: &str, needs_quorum: bool) -> Option<&'a Endpoint> {
        let usable = self.answers().filter(|(_, status)| {
            status.continues(genesis) && (status.is_available() || !needs_quorum)
        });
        let best = usable.min_by_key(|(_, status)| status.rank());
        best.map(|(endpoint, _)| endpoint)
    }

    fn answers(&self) -> impl Iterator<Item = (&'a Endpoint, &StatusSummary)> {
        let all = self.endpoints.iter().zip(&self.results);
        all.filter_map(|(endpoint, result)| Some((endpoint, result.as_ref()?.as_ref().ok()?)))
    }
}

async fn status(endpoint: &Endpoint, timeout: Duration) -> Result<StatusSummary, CallError> {
    let call = ApiRequest::get("/v1/status", timeout.saturating_add(ANSWER_TIME));
    let answer = endpoint.exchange(call).await?;
    answer.json().map_err(CallError::NoAnswer)
}
