//! A deterministic simulator for Quorate clusters, with fault injection and invariant checks.
//!
//! A cluster of the real core, codec, log format, recovery and state runs on one event queue, in
//! one thread. The simulator owns the network, the disks and the clocks, and one seed decides what
//! they do. A run therefore reaches interleavings that a scripted test would miss, and a failing
//! seed fails the same way every time.
//!
//! | Task | Start at |
//! |---|---|
//! | Test your own state machine | [`Subject`], [`Simulation`] |
//! | Run generated scenarios against Quorate itself | [`run_seed`], [`run_batch`] |
//! | Script a run step by step | [`Scenario::calm`], [`World`] |
//! | See what a run can contain | [`Scenario`], [`FaultKind`], [`Operation`] |
//! | Shrink, save and replay a failure | [`shrink`], [`ScenarioFile`] |
//! | Look at a run in a browser | [`html`], [`Simulation::html`] |
//! | Model-check three peers | [`explore`] |
//!
//! A run has two phases. The *safety phase* injects faults and checks invariants after every step.
//! The *liveness phase* ends the faults, and requires the cluster to recover within a bound. A
//! *coverage mark* counts how often a run reached a named situation, such as a leader that crashes
//! between an append and its fsync.

#![forbid(unsafe_code)]

mod check;
mod compat;
mod env;
mod explorer;
pub mod limits;
mod runner;
mod scenario;
mod trace;
#[doc(hidden)]
pub mod unstable;
mod util;
mod workload;
mod world;

pub use check::ClientResult;
pub use explorer::{
    Bounds, Counterexample, Explored, Planting, bounds, explorations, explore, other_bounds,
    plantings,
};
pub use runner::canaries::{BUDGET, Hunt, SHORT, find_bug, hunt, run_with_bug};
pub use runner::findings::{Finding, Findings};
pub use runner::page::html;
pub use runner::run::{
    Batch, Operations, Report, run_batch, run_drawn, run_once, run_scenario, run_seed, run_told,
    run_world,
};
pub use runner::shrink::{Shrunk, TRIALS, shrink};
pub use runner::simulation::{Simulation, SimulationError};
pub use scenario::extra_groups::ExtraGroup;
pub use scenario::fault::{Fault, FaultKind};
pub use scenario::file::{ScenarioError, ScenarioFile};
pub use scenario::generate::families::{AnyFamily, Family};
pub use scenario::generate::planted::{family_of, planted};
pub use scenario::generate::swarm::{GenOptions, Kinds};
pub use scenario::network_plan::NetworkPlan;
pub use scenario::operation::{Action, Operation};
pub use scenario::packet_faults::PacketFaults;
pub use scenario::permanent::{PermanentFault, PermanentFaultKind};
pub use scenario::task::{LockEnd, Task};
pub use scenario::{PeerPlan, Scenario, Storage};
pub use trace::{Keep, first_difference};
pub use util::rng::{DurationRange, Rng};
pub use util::violation::Violation;
pub use workload::subject::{Subject, Transition};
pub use world::World;
pub use world::events::ObservedEvent;

pub use quorate_core::{Bug, Canary};
pub use workload::history;

#[allow(deprecated)]
pub use compat::root::*;
