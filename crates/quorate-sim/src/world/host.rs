//! The simulated side of [`quorate_state::StateHost`]: it runs operations and carries out effects.
//!
//! The policy is the driver's own. This module adds only delays: of each operation, and of each
//! blocking job, which finishes in a later event as it would on another thread.

use std::num::NonZero;

use quorate_core::{Cursor, Event, Input, StateDone, StateOp};
use quorate_state::{BlockingJob, HostEffect, staged, unstable::is_opaque_job};

use super::{SimEvent, World, node::Hosted};
use crate::{
    check::Checkers,
    util::{clock::nanos, rng::DurationRange},
};

/// The time that a machine takes to serialize or deserialize an opaque state.
const JOB_TIME: DurationRange = DurationRange::micros(100, 300_000);

/// The time that a worker takes for any other job. It varies enough to reorder the replies.
const CHUNK_TIME: DurationRange = DurationRange::micros(20, 3_000);

/// The number of chunks that a peer verifies at once.
pub(super) const WORKERS: NonZero<usize> = NonZero::new(3).expect("not zero");

/// Identifies the state host of one group in one run of a peer's process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostId {
    pub(crate) peer: usize,
    pub(crate) process: u64,
    /// The group's index in [`super::node::Process::hosted`].
    pub(crate) place: usize,
}

impl World {
    /// Returns a host, unless its process has ended.
    pub(super) fn host(&mut self, id: HostId) -> Option<&mut Hosted> {
        Some(&mut self.nodes[id.peer].living(id.process)?.hosted[id.place])
    }

    /// Returns a host together with the checkers of its group.
    fn checked_host(&mut self, id: HostId) -> Option<(&mut Hosted, &mut Checkers)> {
        let hosted = &mut self.nodes[id.peer].living(id.process)?.hosted[id.place];
        let checkers = match id.place.checked_sub(1) {
            None => &mut self.checkers,
            Some(extra) => &mut self.beside[extra].checkers,
        };
        Some((hosted, checkers))
    }

    /// Queues an operation of the core.
    pub(super) fn push_state_op(&mut self, id: HostId, op: StateOp) {
        if let Some(hosted) = self.host(id) {
            hosted.state.push(op);
            self.run_host_effects(id);
        }
    }

    /// Passes a group's event to the host of that group.
    pub(super) fn notify_host(&mut self, peer: usize, process: u64, event: &Event) {
        if let Event::Group { group, event } = event {
            let place = self.place_of(*group);
            if let Some(hosted) = self.host(HostId {
                peer,
                process,
                place,
            }) {
                hosted.state.on_event(event);
            }
        }
    }

    /// Shows each host of a peer its group's status at the end of a turn.
    pub(super) fn end_host_turns(&mut self, peer: usize, process: u64) {
        for place in 0..=self.beside.len() {
            let group = self.group_at(place);
            if let Some(living) = self.nodes[peer].living(process)
                && let Some(view) = living.peer.view(group)
            {
                living.hosted[place].state.end_turn(&view);
                self.run_host_effects(HostId {
                    peer,
                    process,
                    place,
                });
            }
        }
    }

    /// Runs a host's next operation.
    pub(super) fn run_state_op(&mut self, id: HostId) {
        let spot = self.spot(id.peer);
        let Some(living) = self.nodes[id.peer].living(id.process) else {
            return;
        };
        let hosted = &mut living.hosted[id.place];
        hosted.op_scheduled = false;
        let before = hosted.replica().applied();
        let checkers = match id.place.checked_sub(1) {
            None => &mut self.checkers,
            Some(extra) => &mut self.beside[extra].checkers,
        };
        if let Some(op) = hosted.state.next_op() {
            checkers.asked(spot, hosted.replica(), op);
        }
        let step = match &self.tested {
            None => hosted.state.step(),
            Some(tested) => hosted.state.step_with(|replica, op| {
                let (done, verdict) = tested.execute(replica, op);
                checkers.note(spot, verdict);
                done
            }),
        };
        // The replica samples the changes as they are taken.
        hosted.state.replica_mut().take_packed_changes();
        // Every simulated operation has a turn of its own.
        hosted.state.begin_turn();
        if let Some(step) = step {
            self.check_result(id, before, step.result());
            self.reply_to_core(id, step.into_reply());
        }
        self.run_host_effects(id);
    }

    /// Runs a blocking job and hands it back to its host.
    pub(super) fn finish_job(&mut self, id: HostId, mut job: BlockingJob) {
        let (spot, tested) = (self.spot(id.peer), self.tested.clone());
        let Some((hosted, checkers)) = self.checked_host(id) else {
            return;
        };
        let (before, installs) = (hosted.replica().applied(), job.is_awaited());
        let is_opaque = is_opaque_job(&job);
        job.run();
        let step = hosted.state.job_finished(job);
        if let Some(tested) = tested {
            checkers.note(spot, tested.judge_install(hosted.replica(), step.result()));
        }
        self.mark(match step.result() {
            None => "job: result no longer wanted",
            Some(StateDone::Verified { .. }) => "job: chunk verified",
            Some(_) if !is_opaque => "job: state scanned or read",
            Some(_) if installs => "job: state deserialized",
            Some(_) => "job: state serialized",
        });
        self.check_result(id, before, step.result());
        self.reply_to_core(id, step.into_reply());
        self.run_host_effects(id);
    }

    /// Passes an operation's result to the checkers. `before` is the previous applied cursor.
    pub(super) fn check_result(&mut self, id: HostId, before: Cursor, done: Option<&StateDone>) {
        let spot = self.spot(id.peer);
        if let Some(((hosted, checkers), done)) = self.checked_host(id).zip(done) {
            checkers.executed(spot, hosted.replica(), before, done);
        }
    }

    /// Puts a host's reply into the core's inbox.
    pub(super) fn reply_to_core(&mut self, id: HostId, reply: Option<StateDone>) {
        let Some((hosted, done)) = self.host(id).zip(reply) else {
            return;
        };
        match &done {
            StateDone::Begun { restored, .. }
            | StateDone::Installed {
                restored: restored @ Some(_),
                ..
            } => hosted.restored = restored.as_ref().map_or(Cursor::ZERO, |it| it.anchor),
            _ => {}
        }
        let group = self.group_at(id.place);
        self.give(id.peer, id.process, Input::State { group, done });
    }

    /// Carries out a host's effects, then schedules its next operation.
    pub(super) fn run_host_effects(&mut self, id: HostId) {
        while let Some(effect) = self.host(id).and_then(|hosted| hosted.state.pop_effect()) {
            match effect {
                HostEffect::CancelCheckpoints => self.cancel_checkpoint(id),
                HostEffect::LoadCheckpoint { genesis } => self.load_checkpoint(id, genesis),
                HostEffect::WriteCheckpoint { fork, required } => {
                    self.start_checkpoint(id, fork, required);
                }
                HostEffect::RunJob(job) => {
                    let time = if is_opaque_job(&job) {
                        JOB_TIME
                    } else {
                        CHUNK_TIME
                    };
                    let at = self.at + self.nodes[id.peer].rng.jobs.nanos(time);
                    self.schedule(at, SimEvent::Job(id, Box::new(job)));
                }
                HostEffect::BeginStaging {
                    genesis,
                    items,
                    digest,
                    ..
                } => {
                    let staging = self.nodes[id.peer].disk.vault_mut().staging();
                    staging.begin(genesis, staged::header(items, digest));
                }
                HostEffect::StageChunk(chunk) => self.stage_chunk(id, &chunk),
                // A simulated checkpoint is stored whole.
                HostEffect::PrepareCheckpoint(_) => {}
                HostEffect::ClearStaging => self.clear_staging(id),
                _ => unreachable!("the simulator handles every effect of its state host"),
            }
        }
        self.schedule_state_op(id);
    }

    fn schedule_state_op(&mut self, id: HostId) {
        let Some(hosted) = self.host(id).filter(|hosted| !hosted.op_scheduled) else {
            return;
        };
        let Some(op) = hosted.state.next_op() else {
            return;
        };
        let loads = matches!(op, StateOp::Begin { .. } | StateOp::Install { .. });
        hosted.op_scheduled = true;
        let node = &mut self.nodes[id.peer];
        let load_delay = if loads {
            nanos(node.plan.load_delay)
        } else {
            0
        };
        let at = self.at + node.state_delay() + load_delay;
        self.schedule(at, SimEvent::State(id));
    }
}
