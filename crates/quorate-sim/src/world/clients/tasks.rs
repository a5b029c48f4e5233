//! Simulated clients that run transactions and take locks.
//!
//! A lock client has one request in flight, and repeats it through another peer after a failure.
//! The first attempt may still commit later, as a real client's would.

use std::time::Duration;

use crate::{
    scenario::{
        operation::{Action, Operation},
        task::{LockEnd, Task},
    },
    util::{clock::nanos, rng::Rng},
    workload::requests::{self, Answer, Request, Transaction},
    world::{SimEvent, World},
};

/// The time between two steps of the lock clients, in nanoseconds.
const STEP: u64 = 10_000_000;

/// The time between two requests of a client that waits for a lock.
const POLL: u64 = 10 * STEP;

/// How long a client tries to get its lock.
const GIVE_UP: Duration = Duration::from_secs(10);

/// The tasks of a run.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    clients: Vec<LockClient>,
    /// Whether the steps have started. They also measure time for the checker.
    is_stepping: bool,
    /// The last id of a lease or a transaction.
    last_id: u64,
    pub(crate) longest_ttl: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Grant,
    Acquire,
    /// Writes with the token, once at the start and once at the end of the hold.
    Write {
        token: u128,
        is_last: bool,
    },
    End,
    Done,
}

#[derive(Debug)]
struct LockClient {
    lock: u32,
    lease: u64,
    wait: bool,
    ttl: u32,
    hold: u64,
    end: LockEnd,
    peer: usize,
    rng: Rng,
    stage: Stage,
    /// When the stage's next request is due.
    next_at: u64,
    renew_at: u64,
    give_up_at: u64,
    /// The operation in flight, with its request and the time when the client stops waiting.
    pending: Option<(usize, Request, u64)>,
}

impl LockClient {
    fn renewal_interval(&self) -> Duration {
        Duration::from_millis(u64::from(self.ttl / 3))
    }

    fn next_request(&self, now: u64) -> Option<Request> {
        let (lock, lease, wait, ttl) = (self.lock, self.lease, self.wait, self.ttl);
        Some(match self.stage {
            Stage::Done => return None,
            Stage::Grant => Request::Grant { lease, ttl },
            _ if now >= self.renew_at => Request::KeepAlive { lease },
            _ if now < self.next_at => return None,
            Stage::Acquire => Request::Acquire { lock, lease, wait },
            Stage::Write { token, .. } => Request::FencedWrite { lock, lease, token },
            Stage::End if self.end == LockEnd::Unlock => Request::Release { lock, lease },
            Stage::End => Request::Revoke { lease },
        })
    }

    fn on_answer(&mut self, answer: &Answer, now: u64) {
        if *answer == Answer::Alive {
            self.renew_at = now + nanos(self.renewal_interval());
        }
        (self.stage, self.next_at) = match (self.stage, answer) {
            (Stage::Grant, Answer::Alive) => (Stage::Acquire, now),
            (stage, Answer::Alive) => (stage, self.next_at),
            (Stage::Acquire, Answer::Queued(_)) => (Stage::Acquire, now + POLL),
            (Stage::Acquire, Answer::Busy) => (Stage::End, now),
            (Stage::Acquire, &Answer::Acquired(token)) => {
                self.give_up_at = now + self.hold + nanos(GIVE_UP);
                let is_last = false;
                (Stage::Write { token, is_last }, now)
            }
            // A client that has lost its lock writes anyway, like one that has not noticed yet.
            (Stage::Write { token, .. }, Answer::LeaseExpired) if self.renew_at < u64::MAX => {
                self.renew_at = u64::MAX;
                let is_last = true;
                (Stage::Write { token, is_last }, now)
            }
            (Stage::Write { token, is_last }, Answer::Written(true)) if !is_last => {
                let is_last = true;
                (Stage::Write { token, is_last }, now + self.hold)
            }
            (Stage::Write { .. }, Answer::Written(true)) if self.end != LockEnd::Crash => {
                (Stage::End, now)
            }
            _ => (Stage::Done, now),
        };
    }
}

impl World {
    /// Starts the task of a scenario's operation.
    pub(crate) fn start_task(&mut self, operation: &Operation, task: Task) {
        self.tasks.last_id += 1;
        let id = self.tasks.last_id;
        match task {
            Task::Transact { keys, by_cursor } => self.transact(operation, id, &keys, by_cursor),
            Task::Lock {
                lock,
                wait,
                ttl_ms,
                hold_ms,
                end,
            } => {
                let ttl = Duration::from_millis(ttl_ms.into());
                self.tasks.longest_ttl = self.tasks.longest_ttl.max(ttl);
                self.tasks.clients.push(LockClient {
                    lock,
                    lease: id,
                    wait,
                    ttl: ttl_ms,
                    hold: nanos(Duration::from_millis(hold_ms.into())),
                    end,
                    peer: operation.peer,
                    rng: Rng::new(self.scenario.seed, "lock client", self.at),
                    stage: Stage::Grant,
                    next_at: self.at,
                    renew_at: self.at,
                    give_up_at: self.at + nanos(GIVE_UP),
                    pending: None,
                });
                if !std::mem::replace(&mut self.tasks.is_stepping, true) {
                    self.schedule(self.at, SimEvent::Tasks);
                }
            }
            Task::Recover => self.recover_from(operation.peer),
        }
    }

    fn transact(&mut self, operation: &Operation, id: u64, keys: &[u32], by_cursor: bool) {
        let Some(state) = self.items(operation.peer) else {
            return;
        };
        let reads = keys.iter().map(|key| requests::read(state, *key)).collect();
        let request = Request::Transact(Transaction {
            id,
            reads,
            by_cursor,
        });
        if let Some(number) = self.ask_as(operation, action(&request)) {
            self.record_request(number, request);
        }
    }

    fn record_request(&mut self, operation: usize, request: Request) {
        if let Some(checker) = &mut self.checkers.tasks {
            checker.sent(operation, request, self.at);
        }
    }

    /// Lets every lock client take its next step. The clients stop when the faults end.
    pub(crate) fn step_tasks(&mut self) {
        if let Some(mut checker) = self.checkers.tasks.take() {
            let result = checker.elapse(STEP, |genesis| self.leadership(genesis));
            self.checkers.tasks = Some(checker);
            self.checkers.note(self.spot(usize::MAX), result);
        }
        let mut clients = std::mem::take(&mut self.tasks.clients);
        clients.retain(|it| !self.calm && it.stage != Stage::Done && self.at < it.give_up_at);
        for client in &mut clients {
            self.step_client(client);
        }
        self.tasks.clients = clients;
        self.schedule(self.at + STEP, SimEvent::Tasks);
    }

    fn step_client(&mut self, client: &mut LockClient) {
        if let Some((number, request, deadline)) = &client.pending {
            if self.client_result(*number).is_none() && self.at < *deadline {
                return;
            }
            let outcome = self.checkers.clients.take_outcome(*number);
            let answer = outcome.map(|outcome| requests::answer(request, &outcome));
            client.pending = None;
            match answer {
                Some(answer) => client.on_answer(&answer, self.at),
                None => client.peer = client.rng.index(self.peers()),
            }
        }
        let Some(request) = client.next_request(self.at) else {
            return;
        };
        let patience = client.renewal_interval().max(Duration::from_millis(200));
        let patience = self.scenario.client_timeout(patience.min(GIVE_UP / 10));
        match self.ask(client.peer, action(&request), patience) {
            Some(number) => {
                self.record_request(number, request.clone());
                client.pending = Some((number, request, self.at + nanos(patience)));
            }
            None => client.peer = client.rng.index(self.peers()),
        }
    }
}

fn action(request: &Request) -> Action {
    Action::Command {
        hex: request.encode(),
        text: String::new(),
    }
}
