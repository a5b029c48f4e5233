//! Finds a running peer on this machine. Each peer's record in the rendezvous directory names its
//! group and its HTTP address.

use std::time::Duration;

use quorate::rendezvous;

use crate::{
    http::StatusBody,
    names,
    outcome::{Code, Failure},
    up::{GROUP_NOTE, HTTP_NOTE},
};

use super::call::{ApiRequest, Peer};

/// How long a peer may take to say how it stands.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns a live peer of the group: the first that knows a leader, else the first that answers.
///
/// Costs a question for each that is asked in vain: one that hangs, or has not joined yet. If
/// no peer answers quickly, one of them gets `time_limit`, because it may only be busy.
pub(super) async fn live(
    network: &str,
    group: &str,
    token: Option<String>,
    time_limit: Duration,
) -> Result<Peer, Failure> {
    let found = rendezvous::live(network, None).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot discover local peers: {error}"),
            "fix the directory, set XDG_RUNTIME_DIR to a private directory, or use --http ADDRESS",
        )
    })?;
    let (mut leaderless, mut failed) = (None, None);
    for (_, record) in found {
        let serves = record
            .notes
            .get(GROUP_NOTE)
            .is_some_and(|label| label == group);
        let Some(http) = record.notes.get(HTTP_NOTE).filter(|_| serves) else {
            continue;
        };
        let Ok(peer) = Peer::named(http, token.clone()) else {
            continue;
        };
        match peer
            .ask_once(ApiRequest::get("/v1/status", PROBE_TIMEOUT))
            .await
        {
            Ok(answer) => match answer.json::<StatusBody>() {
                Ok(status) if status.leader.is_some() => return Ok(peer),
                _ => leaderless = leaderless.or(Some(peer)),
            },
            Err(failure) => failed = Some((peer, failure)),
        }
    }
    if let Some(peer) = leaderless {
        return Ok(peer);
    }
    let failed = match failed {
        // It answers, but with a refusal, which the command's own question will show.
        Some((peer, failure)) if failure.code != Code::Timeout && peer.connect().await.is_ok() => {
            return Ok(peer);
        }
        Some((peer, failure)) if failure.code == Code::Timeout => {
            let answer = peer.ask_unjudged(ApiRequest::get("/v1/status", time_limit));
            return answer.await.map(|_| peer.clone());
        }
        failed => failed.map(|(_, failure)| failure),
    };
    Err(failed.unwrap_or_else(|| {
        Failure::new(
            Code::Failed,
            format!("no peer of group {group} in network {network} is running on this machine"),
            format!(
                "start one with `{}`, or use --http ADDRESS; discovery finds only peers with the \
                 same user and XDG_RUNTIME_DIR",
                names::up(network, group)
            ),
        )
    }))
}
