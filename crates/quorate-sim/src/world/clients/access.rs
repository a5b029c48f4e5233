//! Simulated operators who close admission, invite and revoke peers, and rotate the secret.
//!
//! Each request is a list of steps at one peer, as in the library's `Access`. A step that fails
//! ends its request, and so does a crash of the peer.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorate_core::{
    ClientOp, Cursor, Freshness, Input, MemberChange, MemberError, Reply, RequestId,
    access::{Admission, Fingerprint, Policy, Progress},
};
use quorate_state::access::{APPLIED, Change, Context, Grant, Records, Refusal, Token, hash, plan};

use super::tokens::TokenClient;
use crate::{
    scenario::{access_op::AccessRequest, operation::Operation},
    util::{
        clock::nanos,
        rng::{DurationRange, Rng},
    },
    workload::guarded,
    world::{SimEvent, World},
};

/// The first request number of these operators.
pub(crate) const ACCESS_OPS: u64 = 1 << 61;

/// The time between two polls of a request.
const POLL: DurationRange = DurationRange::micros(50, 10_000);

/// How long a rotation waits for the members to store the new secret.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// The running requests of a run.
#[derive(Debug, Default)]
pub(crate) struct AccessOps {
    jobs: BTreeMap<u64, Job>,
    started: u64,
    replies: BTreeMap<u64, Reply>,
}

#[derive(Debug)]
struct Job {
    peer: usize,
    process: u64,
    patience: Duration,
    steps: VecDeque<Step>,
    rng: Rng,
}

#[derive(Debug)]
enum Step {
    /// Makes a linearizable read.
    Read,
    /// Decides how to rotate or to revoke, after a read.
    Rotate,
    Revoke(usize),
    /// Plans and proposes a change, after a read.
    Plan(Change),
    /// Waits for the reply to a read, or to the edit of this change.
    Reply(Option<Change>),
    Applied(Cursor),
    Remove(usize),
    /// Waits for the reply to the removal with this number.
    Removed(u64),
    /// Waits until the members have stored the policy and its secret, or until this time.
    Confirmed(Option<u64>),
    /// Restarts a joiner with its part of the admission.
    Admit(usize),
    /// Sends a client's next request.
    Send(TokenClient),
    /// Waits for the reply to that request.
    Sent(TokenClient),
}

impl World {
    pub(crate) fn start_access(&mut self, operation: &Operation, request: AccessRequest) {
        let (peer, patience) = (operation.peer, operation.patience);
        let (Some(living), Some(ops)) = (&self.nodes[peer].process, &mut self.access) else {
            return;
        };
        ops.started += 1;
        let (number, now) = (ACCESS_OPS + ops.started, living.clock.now(self.at).wall.0);
        let mut job = Job {
            peer,
            process: living.number,
            patience,
            steps: VecDeque::from([Step::Read]),
            rng: Rng::new(self.scenario.seed, "access", self.at ^ (number << 48)),
        };
        let trace = || format!("p{peer} is asked to {request}");
        self.trace.fault(self.at, trace);
        let steps = match request {
            AccessRequest::Close => vec![Step::Plan(Change::Close(self.new_secret(&mut job)))],
            AccessRequest::Rotate => vec![Step::Rotate],
            AccessRequest::Revoke(machine) => self
                .peer_on(machine)
                .map(Step::Revoke)
                .into_iter()
                .collect(),
            AccessRequest::Invite(code, ttl) => vec![Step::Plan(Change::Invite {
                hash: hash(&code.to_le_bytes()),
                expires: now.saturating_add(ttl),
                reusable: false,
            })],
            AccessRequest::Redeem(code, machine) => {
                let Some(joiner) = self.peer_on(machine) else {
                    return;
                };
                let change = Change::Redeem(self.nodes[joiner].peer, hash(&code.to_le_bytes()));
                vec![Step::Plan(change), Step::Admit(joiner)]
            }
            AccessRequest::CreateToken(token) => {
                let record = Token::new(&token.to_string(), vec![Grant::Admin], (0, None), [0; 32]);
                vec![Step::Plan(Change::CreateToken(
                    guarded::token(token),
                    record,
                ))]
            }
            AccessRequest::RevokeToken(it) => vec![Step::Plan(Change::RevokeToken(it.to_string()))],
            AccessRequest::UseToken(token, releases) => {
                vec![Step::Send(TokenClient::new(
                    token,
                    number - ACCESS_OPS,
                    releases,
                ))]
            }
            AccessRequest::CopySecrets(machine) => return self.copy_secrets(peer, machine),
        };
        job.steps.extend(steps);
        self.poll_later(number, job);
    }

    /// Copies the secrets of `peer` to the peer on `machine`, if the policy does not know its key.
    fn copy_secrets(&mut self, peer: usize, machine: u64) {
        let (Some(target), Some(own)) = (self.peer_on(machine), self.admission(peer)) else {
            return;
        };
        let (key, policy) = (self.nodes[target].peer, &self.checkers.access.policy);
        let is_unknown = !policy.admits(key, &[]) && !policy.revoked.contains_key(&key);
        if is_unknown && own.policy.is_closed {
            let secrets = own.named_secrets().collect();
            let copy = Admission::new(own.genesis, own.policy.clone(), secrets);
            self.mark(match policy.revoked.contains_key(&self.nodes[peer].peer) {
                true => "access: a revoked peer takes a new key",
                false => "access: an unlisted key has a member's secrets",
            });
            self.restart_with(target, copy);
        }
    }

    fn restart_with(&mut self, peer: usize, admission: Admission) {
        self.nodes[peer].admission.given = Some(admission);
        match self.nodes[peer].starts {
            0 => self.start(peer),
            _ => _ = self.crash(peer, Duration::from_millis(1)),
        }
    }

    fn new_secret(&mut self, job: &mut Job) -> Fingerprint {
        let bytes = std::array::from_fn(|_| job.rng.draw() as u8);
        let secret = self.checkers.access.new_secret(bytes);
        let admission = Admission::new(None, Policy::default(), vec![secret]);
        self.queue_admission(job.peer, admission, true);
        secret.fingerprint()
    }

    fn poll_later(&mut self, number: u64, mut job: Job) {
        let at = self.at + job.rng.nanos(POLL);
        self.schedule(at, SimEvent::Access(number));
        self.access.get_or_insert_default().jobs.insert(number, job);
    }

    pub(crate) fn access_replied(&mut self, number: u64, reply: Reply) {
        let ops = self.access.get_or_insert_default();
        ops.replies.insert(number, reply);
    }

    /// Takes the next step of a request. The end of the faults interrupts all requests.
    pub(crate) fn poll_access(&mut self, number: u64) {
        let Some(mut job) = self.access.as_mut().and_then(|it| it.jobs.remove(&number)) else {
            return;
        };
        let node = &mut self.nodes[job.peer];
        if node.living(job.process).is_none() || self.calm {
            return self.mark("access: request interrupted");
        }
        if node.paused == 0 {
            let Some(step) = job.steps.pop_front() else {
                return;
            };
            let Some(next) = self.take_step(number, &mut job, step) else {
                return self.mark("access: request failed");
            };
            for step in next.into_iter().rev() {
                job.steps.push_front(step);
            }
        }
        self.poll_later(number, job);
    }

    /// Returns the steps that replace `step`, or `None` if it has failed.
    fn take_step(&mut self, number: u64, job: &mut Job, step: Step) -> Option<Vec<Step>> {
        let living = self.nodes[job.peer].process.as_ref()?;
        let deadline = living.clock.now(self.at).time.after(job.patience);
        Some(match step {
            Step::Read => {
                let freshness = Freshness::Linearizable;
                let read = ClientOp::Read {
                    freshness,
                    deadline,
                };
                self.submit(number, job, read);
                vec![Step::Reply(None)]
            }
            Step::Send(_) if !quorate_state::unstable::has_guards(living.replica()) => return None,
            Step::Send(client) => {
                self.submit(number, job, client.request(deadline)?);
                vec![Step::Sent(client)]
            }
            Step::Sent(client) => match self.access.as_mut()?.replies.remove(&number) {
                Some(reply) => vec![Step::Send(self.check_reply(job.peer, client, reply)?)],
                None => vec![step],
            },
            Step::Rotate => self.rotation(job)?,
            Step::Revoke(target) => self.revocation(job, target)?,
            Step::Plan(change) => match self.plan_edit(job.peer, &change)? {
                None => Vec::new(),
                Some(command) => {
                    self.submit(number, job, ClientOp::Write { command, deadline });
                    vec![Step::Reply(Some(change))]
                }
            },
            Step::Reply(change) => match (self.access.as_mut()?.replies.remove(&number), change) {
                (None, change) => vec![Step::Reply(change)],
                (Some(Reply::Fresh { .. }), None) => Vec::new(),
                (Some(Reply::Committed { cursor, outcome }), _) if outcome == APPLIED => {
                    vec![Step::Applied(cursor)]
                }
                (Some(Reply::Committed { .. }), Some(change)) => {
                    self.mark("access: an edit is stale");
                    vec![Step::Read, Step::Plan(change)]
                }
                _ => return None,
            },
            Step::Applied(cursor) if living.replica().applied().index < cursor.index => vec![step],
            Step::Remove(target) => {
                let removal =
                    self.change_member(job.peer, MemberChange::Remove, target, job.patience);
                vec![Step::Removed(removal?)]
            }
            Step::Removed(removal) => match self.member_reply(removal) {
                None => vec![step],
                Some(Ok(()) | Err(MemberError::NotMember)) => Vec::new(),
                Some(Err(_)) => return None,
            },
            Step::Confirmed(None) => vec![Step::Confirmed(Some(self.at + nanos(CONFIRMATION)))],
            Step::Confirmed(Some(end)) if self.at < end && !self.is_confirmed(job.peer)? => {
                vec![step]
            }
            Step::Applied(_) | Step::Confirmed(_) => Vec::new(),
            Step::Admit(joiner) => self.admit_joiner(job, joiner)?,
        })
    }

    fn admit_joiner(&mut self, job: &Job, joiner: usize) -> Option<Vec<Step>> {
        let view = self.view(job.peer)?;
        let known = view.configuration.all_voters().into_iter().chain([view.me]);
        let admission = self
            .admission(job.peer)?
            .unless_revoked(self.nodes[joiner].peer, known.map(|it| it.peer));
        let Some(admission) = admission else {
            self.mark("access: a joiner is revoked before the reply");
            return None;
        };
        self.mark("access: a joiner is admitted");
        self.restart_with(joiner, admission);
        Some(Vec::new())
    }

    fn submit(&mut self, number: u64, job: &Job, op: ClientOp) {
        let (group, request) = (self.group, RequestId(number));
        self.give(job.peer, job.process, Input::Client { group, request, op });
    }

    /// Returns the edit for a change, if it needs one, or `None` if it is refused.
    fn plan_edit(&mut self, peer: usize, change: &Change) -> Option<Option<quorate_core::Command>> {
        let living = self.nodes[peer].process.as_ref()?;
        let records = Records::of(living.replica().peek_tree());
        let cx = Context {
            me: living.member.peer,
            now: living.clock.now(self.at).wall.0,
            applied: living.replica().applied().index,
        };
        let planned = plan(&records, cx, change);
        match &planned {
            Ok(Some(edit)) => {
                let checker = &mut self.checkers.access;
                checker.proposed(edit.bytes.clone(), records.revision(), change.clone());
            }
            Err(Refusal::InvitationUsed) => self.mark("access: an invitation is used"),
            Err(Refusal::InvitationExpired) => self.mark("access: an invitation has expired"),
            _ => {}
        }
        planned.ok()
    }

    fn rotation(&mut self, job: &mut Job) -> Option<Vec<Step>> {
        let own = self.admission(job.peer).filter(|it| it.policy.is_closed)?;
        let resumes = own.policy.accepted > 1 && own.progress().has_secret;
        let added = own.policy.secrets.last().copied().filter(|_| resumes);
        let secret = added.unwrap_or_else(|| self.new_secret(job));
        Some(vec![
            Step::Read,
            Step::Plan(Change::AddSecret(secret)),
            Step::Confirmed(None),
            Step::Read,
            Step::Plan(Change::RetireBefore(secret)),
        ])
    }

    fn revocation(&mut self, job: &mut Job, target: usize) -> Option<Vec<Step>> {
        if target == job.peer || !self.admission(job.peer)?.policy.is_closed {
            return None;
        }
        if self.leader() == Some(target) {
            self.mark("access: the leader is revoked");
        }
        let change = Change::Revoke(self.nodes[target].peer, self.new_secret(job));
        let remove = || Step::Remove(target);
        Some(vec![remove(), Step::Read, Step::Plan(change), remove()])
    }

    /// Returns true if all other members have reported the peer's policy and its newest secret.
    fn is_confirmed(&self, peer: usize) -> Option<bool> {
        let (living, view) = (self.nodes[peer].process.as_ref()?, self.view(peer)?);
        let (own, others) = living.peer.admission(self.group)?;
        let is_current = |it: &Progress| it.revision >= own.policy.revision && it.has_secret;
        let mut members = view.configuration.members().into_iter();
        Some(members.all(|it| it == view.me || others.get(&it.peer).is_some_and(is_current)))
    }
}
