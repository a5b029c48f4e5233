//! The generator of scenarios in which clients write under tokens that operators revoke.
//!
//! The faults are those of [`super::members`]. The client table is small, and most clients of one
//! token never release their registrations.

use std::time::Duration;

use quorate_core::Versions;
use quorate_state::{ClientLimits, unstable::guard};

use super::{families::millis, members, tasks};
use crate::{
    scenario::{
        Scenario,
        access_op::AccessRequest::{self, CreateToken, RevokeToken, UseToken},
        member_op::OperatorRequest,
        operation::Operation,
    },
    util::rng::Rng,
};

pub(super) fn draw(seed: u64, (nodes, seconds): (usize, u64), rng: &mut Rng) -> Scenario {
    let mut scenario = members::under_faults(seed, (nodes.max(3), seconds), rng);
    // A scenario runs the current collections only if it has tasks.
    tasks::add_transactions(&mut scenario, rng);
    // A quarter of the groups upgrade as their peers restart.
    let newest = (guard::VERSION - u32::from(rng.below(4) == 0))..=guard::VERSION;
    for plan in &mut scenario.peers {
        plan.reads = Vec::from_iter(newest.clone().filter_map(|last| Versions::new(1..=last)));
    }
    scenario.client_limits = ClientLimits {
        clients: rng.scaled(8, 64),
        window: 8,
        numbers: rng.scaled(16, 128),
        idle_entries: 50,
        idle_time: rng.scaled(500, 20_000),
        sweep: rng.scaled(1, 8),
        ..ClientLimits::default()
    };
    let (mut at, mut newest) = (Duration::ZERO, 0);
    while at < scenario.safety {
        let token = newest - rng.below(newest.min(3) + 1);
        let request = match rng.below(12) {
            0 => {
                newest += 1;
                CreateToken(newest)
            }
            1 => CreateToken(0),
            2 if token > 0 => {
                ask(&mut scenario, rng, at, RevokeToken(token));
                UseToken(token, true)
            }
            3..7 => UseToken(0, false),
            _ => UseToken(token, rng.coin()),
        };
        ask(&mut scenario, rng, at, request);
        at += millis(rng, 5, 150);
    }
    scenario.operations.sort_by_key(|it| it.at);
    scenario
}

fn ask(scenario: &mut Scenario, rng: &mut Rng, at: Duration, request: AccessRequest) {
    scenario.operations.push(Operation {
        at,
        peer: rng.index(scenario.peers.len()),
        action: OperatorRequest::Access(request).encode(),
        patience: millis(rng, 300, 5_000),
        client: None,
    });
}
