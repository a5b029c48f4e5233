//! Validation that refuses clusters that could not serve even without faults.
//!
//! Running such a cluster would blame the protocols for a mistake in the file. Only hopeless
//! clusters are refused. A cluster that is merely slow runs, and may miss the bounds of the
//! liveness phase.

use std::time::Duration;

use quorate_core::Bootstrap;

use super::ScenarioError;
use crate::{
    scenario::{PATIENCE, PeerPlan, Scenario},
    util::{rng::MILLION, text::text},
};

/// The bytes that a link must carry per election timeout: a handshake, or a vote and a heartbeat.
const LEAST_BYTES: u128 = 256;

/// Refuses a cluster that can never form a single group that serves clients.
pub(crate) fn check(scenario: &Scenario) -> Result<(), ScenarioError> {
    check_bootstrap(&scenario.peers)?;
    let alone = scenario
        .peers
        .iter()
        .filter(|it| it.form == Bootstrap::Alone);
    if alone.count() > 1 && !scenario.apart {
        let what = "several peers bootstrap \"alone\"; let all but one \"join\", or set \
            \"split_bootstrap\" (\"apart\")";
        return Err(ScenarioError::Unfit(what.to_owned()));
    }
    for (number, plan) in scenario.peers.iter().enumerate() {
        check_peer(number, plan)?;
    }
    let (network, timeout) = (&scenario.network, scenario.profile.election_max);
    let what = if scenario.peers.len() == 1 && network.rate > 0 {
        return Ok(());
    } else if network.weather.loss == MILLION {
        "the network loses every frame; \"loss\" must be below 1000000"
    } else if Duration::from_nanos(network.delay.low) * 2 > timeout.max(PATIENCE) {
        "a round trip takes longer than clients wait; lower the network's \"delay\""
    } else if u128::from(network.rate) * timeout.as_millis() < LEAST_BYTES * 1_000 {
        "no frame gets through within an election timeout; raise the network's \"rate\""
    } else {
        return Ok(());
    };
    Err(ScenarioError::NoQuorum(what.to_owned()))
}

fn check_peer(number: usize, plan: &PeerPlan) -> Result<(), ScenarioError> {
    let unfit = |what: &str| Err(ScenarioError::Unfit(format!("peers[{number}]: {what}")));
    if plan.reader && plan.form != Bootstrap::Join {
        return unfit(
            "a \"reader\" never votes, so it cannot bootstrap the group; let it \"join\"",
        );
    }
    for (name, delay) in [
        ("step_delay", plan.step_delay),
        ("disk_delay", plan.disk_delay),
        ("state_delay", plan.state_delay),
    ] {
        if Duration::from_nanos(delay.low) >= PATIENCE {
            return unfit(&text!(
                "\"{name}\" must be below the client timeout of {}",
                PATIENCE
            ));
        }
    }
    Ok(())
}

/// Refuses a cluster in which the group can never have a quorum.
fn check_bootstrap(peers: &[PeerPlan]) -> Result<(), ScenarioError> {
    let expecting = |plan: &&PeerPlan| matches!(plan.form, Bootstrap::Expect(_));
    let together = peers.iter().filter(expecting).count();
    let founds = peers.iter().any(|plan| match plan.form {
        Bootstrap::Alone | Bootstrap::Auto { .. } => true,
        Bootstrap::Expect(count) => (1..=together).contains(&count),
        Bootstrap::Join => false,
    });
    if founds {
        return Ok(());
    }
    Err(ScenarioError::NoQuorum(if together == 0 {
        "every peer waits to join, and none bootstraps the group; let one bootstrap \"alone\""
            .to_owned()
    } else {
        format!(
            "{} for more initial voters than exist; write {{\"expect\": {together}}}",
            match together {
                1 => "one peer waits".to_owned(),
                more => format!("{more} peers wait"),
            }
        )
    }))
}
