//! One check for each claim, and one for its converse.
//!
//! A claim is acted on once it has stood for [`CLAIM_LAG`]. A failed action counts only if the
//! claim still stands afterwards.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::remote::{Outcome, Remote};
use crate::common::{millis, secs};

/// The time by which the book lets a claim lag.
pub(super) const CLAIM_LAG: Duration = secs(5);

/// A peer that serves within this time must not deny it.
const PROMPT: Duration = millis(500);

/// The phrases with which a peer says that a condition ends by itself.
const REASSURANCES: [&str; 2] = ["no action is needed", "is in progress"];

/// The phrases with which a peer names a cause of its own.
const OWN_CAUSES: [&str; 5] = [
    "this peer's writes",
    "this peer's disk",
    "this peer still fetches",
    "this peer receives",
    "catching up",
];

/// Checks the claims of all running peers at once.
pub(super) async fn act_on_claims(victim: &Remote, others: &[Remote]) {
    let peers = || others.iter().chain([victim]);
    let availability = join_all(peers().map(check_availability));
    let readiness = join_all(peers().map(|peer| check_readiness(peer, &others[0])));
    let (_, awaited) = tokio::join!(availability, readiness);

    let mut missing = others[0].voters().await;
    missing.retain(|voter| others.iter().all(|peer| peer.id != *voter));
    let awaited = awaited.into_iter().filter(|is_awaited| *is_awaited).count();
    // A successor may have got its vote since it was asked.
    assert!(
        awaited <= missing.len().max(1),
        "{awaited} peers hold up a rollout"
    );
}

/// Returns the most spare voters that any peer has claimed throughout. A peer whose writes complete
/// must claim at least those that the voters without a fault provide.
pub(super) async fn claimed_spares(victim: &Remote, others: &[Remote]) -> usize {
    let voters = others[0].voters().await;
    let healthy = voters.iter().filter(|voter| **voter != victim.id).count();
    let least = healthy.saturating_sub(voters.len() / 2 + 1);
    let claim = async |peer: &Remote| {
        let (spares, probe) = tokio::join!(
            samples(async || peer.spare_voters().await.unwrap_or(0)),
            standing(async || peer.get("/readyz?spare=1", secs(1)).await.map(drop)),
        );
        if peer.id != victim.id && write_and_read(peer, PROMPT).await.is_ok() {
            let name = &peer.name;
            assert!(
                spares.iter().any(|claimed| *claimed >= least),
                "{name}: {spares:?}"
            );
            assert!(
                least == 0 || !matches!(probe, Some(Err(_))),
                "{name}: {probe:?}"
            );
        }
        let by_status = spares.into_iter().min().unwrap();
        by_status.max(usize::from(probe == Some(Ok(()))))
    };
    let claims = join_all(others.iter().chain([victim]).map(claim)).await;
    claims.into_iter().max().unwrap()
}

async fn check_availability(peer: &Remote) {
    let Some(claim) = standing(async || peer.availability().await).await else {
        return;
    };
    let patience = if claim.is_ok() { CLAIM_LAG } else { PROMPT };
    let result = write_and_read(peer, patience).await;
    if peer.availability().await.is_ok() != claim.is_ok() {
        return;
    }
    let name = &peer.name;
    match (claim, result) {
        (Ok(()), Ok(())) => {}
        (Ok(()), Err(error)) => panic!("{name} claims to be available: {error}"),
        (Err(why), Ok(())) => panic!("{name} serves, and denies it: {why}"),
        (Err(why), Err(error)) => {
            check_explanation(peer, &why).await;
            check_explanation(peer, &error).await;
        }
    }
}

/// Returns true if `peer` is unready only because a rollout must wait for it.
async fn check_readiness(peer: &Remote, writer: &Remote) -> bool {
    let name = &peer.name;
    let probe = async || {
        let stamp = format!("{:?}", writer.status().await["commit"]).into_bytes();
        let written = writer.put(name, stamp.clone(), PROMPT).await;
        peer.get("/readyz", secs(1)).await?;
        if written.is_ok() {
            let read = peer
                .get(&format!("/v1/kv/{name}?consistency=local"), secs(1))
                .await;
            assert_eq!(read, Ok(stamp), "{name} is ready and stale");
        }
        Ok(())
    };
    let Some(Err(why)) = standing(probe).await else {
        return false;
    };
    if why.contains("waits for a missing voter's place") {
        return true;
    }
    let serves = read(peer, PROMPT).await.is_ok();
    let is_ready = probe().await.is_ok();
    assert!(
        is_ready || !serves,
        "{name} serves reads, and denies it: {why}"
    );
    check_explanation(peer, &why).await;
    false
}

/// Requires that the text of a lasting condition names a member, and does not promise its end.
async fn check_explanation(peer: &Remote, text: &str) {
    let voters = peer.voters().await;
    let names_voter = voters.iter().any(|voter| text.contains(&voter[..10]));
    let names_itself = OWN_CAUSES.iter().any(|cause| text.contains(cause));
    let name = &peer.name;
    assert!(names_voter || names_itself, "{name} names no cause: {text}");
    let reassures = REASSURANCES.iter().any(|phrase| text.contains(phrase));
    assert!(
        !reassures,
        "{name} promises an end that does not come: {text}"
    );
}

async fn write_and_read(peer: &Remote, patience: Duration) -> Outcome {
    peer.put("probe", Vec::new(), patience).await?;
    read(peer, patience).await
}

async fn read(peer: &Remote, patience: Duration) -> Outcome {
    peer.get("/v1/kv?prefix=probe", patience).await.map(drop)
}

/// Returns the last answer, if it has been "yes" or "no" throughout.
async fn standing(ask: impl AsyncFn() -> Outcome) -> Option<Outcome> {
    let mut answers = samples(ask).await;
    let last = answers.pop()?;
    let has_stood = answers.iter().all(|answer| answer.is_ok() == last.is_ok());
    has_stood.then_some(last)
}

/// Asks about once a second for [`CLAIM_LAG`].
async fn samples<T>(ask: impl AsyncFn() -> T) -> Vec<T> {
    let mut answers = Vec::new();
    for _ in 0..CLAIM_LAG.as_secs() {
        answers.push(tokio::join!(ask(), sleep(secs(1))).0);
    }
    answers.push(ask().await);
    answers
}
