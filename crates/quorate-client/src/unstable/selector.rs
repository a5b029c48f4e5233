//! The choice of a peer among the known endpoints.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_api::{
    escape,
    failure::{Code, Failure},
    text,
};

use super::{answer::Answer, call::Peer, endpoint::Endpoint, survey::Survey};

/// Receives a line about a failover, a retry or a wait.
pub type Notify = fn(&str);

/// The source of a group's endpoints. Every choice asks it again, so it may find new peers.
pub trait Endpoints: fmt::Debug + Send + Sync {
    /// Returns at least one endpoint.
    fn endpoints(&self) -> Result<Vec<Endpoint>, Failure>;

    /// Returns true if the user has named the endpoints. A single one is then used without a
    /// survey.
    fn are_named(&self) -> bool;

    /// Asks a peer for the current endpoints, if the source can. Returns true if they have changed.
    fn learn<'a>(&'a self, _from: &'a Endpoint, _timeout: Duration) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }
}

impl Endpoints for Vec<Endpoint> {
    fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        Ok(self.clone())
    }

    fn are_named(&self) -> bool {
        true
    }
}

/// Chooses peers.
#[derive(Clone, Debug)]
pub struct Selector {
    pub source: Arc<dyn Endpoints>,
    /// How long one peer may take for one request.
    pub timeout: Duration,
    pub notify: Notify,
    /// If present, the history of the first choice, which all later choices must have too.
    pub history: Option<Arc<OnceLock<String>>>,
}

impl Selector {
    /// Chooses a peer. Fails if that would mean choosing between two histories.
    pub async fn peer(&self) -> Result<Peer, Failure> {
        self.choose(None, Err).boxed().await
    }

    /// Like [`Self::peer`], but prefers another peer of the same history to one that has `failed`.
    pub async fn peer_after(&self, failed: &Peer) -> Result<Peer, Failure> {
        self.choose(Some(failed), Err).boxed().await
    }

    /// Chooses a peer. `on_conflict` decides whether two histories are an error.
    pub async fn choose(
        &self,
        failed: Option<&Peer>,
        on_conflict: impl Fn(Failure) -> Result<(), Failure>,
    ) -> Result<Peer, Failure> {
        let peer = self.choose_among_known(failed, &on_conflict).await?;
        if let Some((endpoint, _)) = peer.origin()
            && self.source.learn(&endpoint, self.timeout).await
        {
            return self.choose_among_known(failed, &on_conflict).await;
        }
        Ok(peer)
    }

    async fn choose_among_known(
        &self,
        failed: Option<&Peer>,
        on_conflict: impl FnOnce(Failure) -> Result<(), Failure>,
    ) -> Result<Peer, Failure> {
        let endpoints = self.source.endpoints()?;
        if let [named] = &endpoints[..]
            && self.source.are_named()
        {
            return Ok(Peer::new(named.clone(), None));
        }
        let survey = Survey::take_after(failed, &endpoints, self.timeout).await;
        survey.check_histories().or_else(on_conflict)?;
        let was_refused = survey.was_refused();
        let peer = survey.choose(self.timeout, self.notify)?;
        // The caller's own request shows a refusal, such as that of a revoked token.
        if peer.origin().is_some() || !was_refused {
            self.check_history(&peer)?;
        }
        Ok(peer)
    }

    /// Fails if this client has used a history, and `peer` is not known to have that one.
    fn check_history(&self, peer: &Peer) -> Result<(), Failure> {
        let Some(history) = &self.history else {
            return Ok(());
        };
        let Some((_, genesis)) = peer.origin() else {
            if history.get().is_none() {
                return Ok(());
            }
            // Such a peer may go on to bootstrap another history.
            let message = format!("{peer} does not report its history yet");
            return Err(Failure::new(
                Code::NoQuorum,
                message,
                "run `quorate status` to see why",
            ));
        };
        let used = history.get_or_init(|| genesis.to_owned());
        if used == genesis {
            return Ok(());
        }
        let message = format!(
            "{peer} has the history {}, but this client has used {}",
            text::id(genesis, false),
            text::id(used, false),
        );
        let hint = "after a recovery or a restore, build a new client";
        Err(Failure::new(Code::Damaged, escape::inert(&message), hint))
    }

    /// Takes the history from `answer`, in case the first peer was chosen before it had one.
    pub(super) fn note_history(&self, answer: &Answer) {
        if let Some(history) = &self.history
            && let Some((genesis, _)) = answer.cursor().and_then(|cursor| cursor.split_once('/'))
        {
            history.get_or_init(|| genesis.to_owned());
        }
    }

    /// Returns false if there is only one named endpoint.
    pub(super) fn has_choice(&self) -> bool {
        !self.source.are_named() || self.source.endpoints().is_ok_and(|it| it.len() > 1)
    }

    pub(super) fn say(&self, what: fmt::Arguments<'_>) {
        (self.notify)(&what.to_string());
    }
}
