//! Whole Quorate clusters in one deterministic thread, with faults, checkers and a seed.
//!
//! A distributed system fails in interleavings that no test written by hand comes upon and that no
//! test on real machines can repeat. Here a cluster of the real core, codec, record format,
//! recovery and state runs on one queue of events: the network, the disks, the clocks and the
//! crashes are ours, and one number, the seed, decides them all. Thousands of seeds run where a
//! real cluster would run once, and a seed that fails fails again.
//!
//! Read in this order: [`Scenario`] (what will be done, as data), [`FaultKind`] and [`Operation`],
//! [`World`] (the queue; `turn` drives a peer as the real driver does, `network` and `disk` stand
//! for the outside), `checkers` (what must hold), `liveness` (what must come back), and
//! [`run_seed`]. Users test their own machine with a [`Subject`] and a [`Simulation`] of it.

#![forbid(unsafe_code)]

mod check;
mod compat;
mod env;
mod explorer;
pub mod limits;
mod runner;
mod scenario;
mod trace;
mod util;
mod workload;
mod world;

pub use check::ClientResult;
pub use explorer::{
    Bounds, Counterexample, Explored, Planting, bounds, explorations, explore, other_bounds,
    plantings,
};
pub use runner::canaries::{BUDGET, Hunt, SHORT, hunt};
pub use runner::findings::{Finding, Findings};
pub use runner::run::{
    Batch, Operations, Report, run_batch, run_drawn, run_once, run_scenario, run_seed, run_told,
    run_world,
};
pub use runner::shrink::{Shrunk, TRIALS, shrink};
pub use runner::simulation::{Simulation, SimulationError};
pub use scenario::extra_groups::ExtraGroup;
pub use scenario::fault::{Fault, FaultKind};
pub use scenario::file::{ScenarioError, ScenarioFile};
pub use scenario::generate::families::Family;
pub use scenario::generate::planted::{family_of, planted};
pub use scenario::generate::swarm::{GenOptions, Kinds};
pub use scenario::network_plan::NetworkPlan;
pub use scenario::operation::{Action, Operation};
pub use scenario::packet_faults::PacketFaults;
pub use scenario::permanent::{PermanentFault, PermanentFaultKind};
pub use scenario::{PeerPlan, Scenario, Storage};
pub use trace::{Keep, first_difference};
pub use util::rng::{DurationRange, Rng};
pub use util::violation::Violation;
pub use workload::subject::{Subject, Transition};
pub use world::World;
pub use world::events::ObservedEvent;

pub use quorate_core::Canary;
pub use workload::history;

#[allow(deprecated)]
pub use compat::root::*;
