//! Simulated clients that use idempotency keys, and retry until they know the outcome.
//!
//! Each client registers through some peer, numbers its commands, and keeps several in flight. It
//! retries through another peer after a timeout or an unknown outcome. Some clients send two
//! attempts at once, some repeat a command whose outcome they know, and some declare with each
//! command that they will repeat no earlier one. An expired client registers again. The checkers
//! judge every reply.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use quorate_core::{ClientOp, ClientSequence, Command, GenesisId, Index, Input, Reply, RequestId};
use quorate_state::ClientLimits;

use crate::{
    check::{ClientRequest, ClientResult},
    scenario::operation::Action,
    util::{
        clock::nanos,
        rng::{DurationRange, Rng},
        text::text,
        violation::Found,
    },
    world::{SimEvent, World},
};

/// The first request number of clients with idempotency keys.
pub(crate) const TRIES: u64 = 1 << 60;

/// The number of attempts after which a client gives up a command or a registration.
const MOST_TRIES: u32 = 6;

/// The delay before a retry.
const PAUSE: DurationRange = DurationRange::micros(100, 1_000_000);

/// The timeout of a registration.
const PATIENCE: Duration = Duration::from_secs(2);

/// A client's next request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Plan {
    /// Registers the client with this number.
    Register(usize),
    /// Sends an attempt of the operation with this number.
    Try(usize),
}

/// The clients of a run that use idempotency keys.
#[derive(Debug)]
pub(crate) struct NamedClients {
    clients: Vec<Client>,
    /// The unanswered requests, each with its plan and its peer.
    tries: BTreeMap<u64, (Plan, usize)>,
    next_try: u64,
    /// The unfinished operations.
    jobs: BTreeMap<usize, Job>,
    seed: u64,
}

/// One client.
#[derive(Debug)]
struct Client {
    /// Draws the time and the peer of each registration.
    rng: Rng,
    /// The client's id: a history, and the index of the registration in that history.
    id: Option<(GenesisId, Index)>,
    /// Whether a registration is in flight or scheduled.
    registering: bool,
    refused: u32,
    next: u64,
    /// The sequence numbers of unfinished commands.
    open: BTreeSet<u64>,
    /// The operations that wait for the registration.
    waiting: Vec<usize>,
    /// Whether each command declares that no earlier one will be repeated. One client in four does
    /// that.
    hasty: bool,
}

/// One command of a client.
#[derive(Debug)]
struct Job {
    client: usize,
    /// Draws the time and the peer of each attempt. Each job has its own stream, so that removing
    /// one changes no other.
    rng: Rng,
    /// The idempotency key: the client's id and the command's sequence number.
    name: Option<((GenesisId, Index), u64)>,
    command: Bytes,
    patience: Duration,
    tries: u32,
    /// The number of repeats that are still to be sent after the outcome is known.
    repeats: u32,
    /// The number of attempts that are in flight or scheduled.
    pending: u32,
    /// Whether all attempts so far are known not to have been applied.
    refused: bool,
    result: Option<ClientResult>,
}

impl NamedClients {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            clients: Vec::new(),
            tries: BTreeMap::new(),
            next_try: TRIES,
            jobs: BTreeMap::new(),
            seed,
        }
    }
}

impl NamedClients {
    /// Adds an unregistered client and returns its number.
    fn add_client(&mut self) -> usize {
        let number = self.clients.len();
        self.clients.push(Client {
            rng: Rng::new(self.seed, "named client", number as u64),
            id: None,
            registering: false,
            refused: 0,
            next: 0,
            open: BTreeSet::new(),
            waiting: Vec::new(),
            hasty: number % 4 == 3,
        });
        number
    }

    /// Returns the random stream of a plan.
    fn rng(&mut self, plan: Plan) -> Option<&mut Rng> {
        match plan {
            Plan::Register(client) => self.clients.get_mut(client).map(|one| &mut one.rng),
            Plan::Try(operation) => self.jobs.get_mut(&operation).map(|job| &mut job.rng),
        }
    }
}

impl World {
    /// Starts a write with an idempotency key, whose first attempt goes through `peer`. Returns the
    /// operation's number, or `None` if the action is not a write.
    pub fn ask_named(
        &mut self,
        peer: usize,
        client: u32,
        action: Action,
        patience: Duration,
    ) -> Option<usize> {
        if action.is_read() {
            return None;
        }
        let genesis = self.checkers.genesis(peer);
        let (operation, asked) = self.checkers.clients.begin(peer, genesis, action, true);
        let ClientRequest::Write(command) = asked else {
            return None;
        };
        let client = client as usize;
        let named = &mut self.named;
        while named.clients.len() <= client {
            named.add_client();
        }
        // The stream depends on the time, the client and the peer, which shrinking does not change.
        let mark = self.at ^ ((client as u64) << 56) ^ ((peer as u64) << 48);
        let mut rng = Rng::new(named.seed, "named operation", mark);
        let repeats = [0, 0, 0, 1, 3][rng.index(5)];
        named.jobs.insert(
            operation,
            Job {
                client,
                rng,
                name: None,
                command,
                patience,
                tries: 0,
                repeats,
                pending: 0,
                refused: true,
                result: None,
            },
        );
        let known = named.clients[client].id.is_some();
        if known {
            self.name_and_try(operation, peer);
        } else {
            let client_state = &mut self.named.clients[client];
            client_state.waiting.push(operation);
            if !client_state.registering {
                client_state.registering = true;
                client_state.refused = 0;
                self.register(client, peer);
            }
        }
        Some(operation)
    }

    /// Requires a new client to register and write through each peer. The check is skipped unless
    /// the client table has its default limits.
    pub(crate) fn serve_named(&mut self, key: u32, limit: Duration) {
        if self.scenario.client_limits != ClientLimits::default() {
            return;
        }
        let fresh = self.named.clients.len() as u32;
        let asked: Vec<(usize, usize)> = (0..self.peers())
            .zip(fresh..)
            .filter_map(|(peer, client)| {
                let action = Action::Insert { key, size: 16 };
                let timeout = self.scenario.client_timeout(PATIENCE);
                Some((peer, self.ask_named(peer, client, action, timeout)?))
            })
            .collect();
        let done = |world: &Self| {
            asked
                .iter()
                .all(|(_, number)| world.client_result(*number).is_some())
        };
        self.run_until(limit, done);
        for (peer, number) in &asked {
            let result = self.client_result(*number);
            if !matches!(result, Some(ClientResult::Written(_))) {
                let detail = text!(
                    "an idempotent write through peer {peer} has the result '{}'",
                    result
                );
                self.found("liveness", detail);
            }
        }
    }

    /// Requires a new client to register through each healed peer, if the client table has room.
    /// One retry is allowed while a peer stays broken. A registration is a write that does not
    /// reach a user's machine, so it cannot cause a violation of the subject.
    pub(crate) fn serve_registrations(&mut self, limit: Duration) {
        if self.scenario.client_limits != ClientLimits::default() {
            return;
        }
        let healed: Vec<usize> = self.healed.iter().copied().collect();
        let mut refused = self.register_through(&healed, limit);
        if !self.all_are_healed() {
            refused = self.register_through(&refused, limit);
        }
        if let Some(peer) = refused.first() {
            let detail = format!("no client is registered through peer {peer}");
            self.found("liveness", detail);
        }
    }

    /// Registers a new client through each peer. Returns the peers at which that failed.
    fn register_through(&mut self, peers: &[usize], limit: Duration) -> Vec<usize> {
        let mut fresh = Vec::new();
        for peer in peers {
            let client = self.named.add_client();
            self.named.clients[client].registering = true;
            self.register(client, *peer);
            fresh.push((*peer, client));
        }
        let without = move |world: &Self| -> Vec<usize> {
            let mut left = fresh.clone();
            left.retain(|(_, client)| world.named.clients[*client].id.is_none());
            left.into_iter().map(|(peer, _)| peer).collect()
        };
        self.run_until(limit, |world| without(world).is_empty());
        without(self)
    }

    /// Sends a client's scheduled request through a random peer.
    pub(crate) fn carry_out_plan(&mut self, plan: Plan) {
        let peer = self.draw_peer(plan);
        match plan {
            Plan::Register(client) => self.register(client, peer),
            Plan::Try(operation) => {
                if let Some(job) = self.named.jobs.get_mut(&operation) {
                    job.pending -= 1;
                    self.try_once(operation, peer);
                }
            }
        }
    }

    /// Draws the peer that gets a request.
    fn draw_peer(&mut self, plan: Plan) -> usize {
        let peers = self.peers();
        self.named.rng(plan).map_or(0, |rng| rng.index(peers))
    }

    fn plan_later(&mut self, plan: Plan) {
        let pause = self.named.rng(plan).map(|rng| rng.span(PAUSE));
        let at = self.at + nanos(pause.unwrap_or_default());
        self.schedule(at, SimEvent::Named(plan));
    }

    /// Sends a client's request to a peer. Returns false if the peer is down.
    fn request(&mut self, plan: Plan, peer: usize, patience: Duration, op: Asking) -> bool {
        let Some(living) = self.nodes[peer].process.as_ref() else {
            return false;
        };
        let process = living.number;
        let deadline = living.clock.now(self.at).time.after(patience);
        let number = self.named.next_try;
        self.named.next_try += 1;
        self.named.tries.insert(number, (plan, peer));
        let op = match op {
            Asking::Register => ClientOp::Register { deadline },
            Asking::Write(command) => ClientOp::Write { command, deadline },
        };
        let input = Input::Client {
            group: self.group,
            request: RequestId(number),
            op,
        };
        self.give(peer, process, input);
        true
    }

    fn register(&mut self, client: usize, peer: usize) {
        let timeout = self.scenario.client_timeout(PATIENCE);
        if !self.request(Plan::Register(client), peer, timeout, Asking::Register) {
            self.not_registered(client);
        }
    }

    /// Retries a client's registration, or fails the operations that wait for it.
    fn not_registered(&mut self, client: usize) {
        let state = &mut self.named.clients[client];
        state.refused += 1;
        if state.refused < MOST_TRIES && !self.calm {
            return self.plan_later(Plan::Register(client));
        }
        state.registering = false;
        for operation in std::mem::take(&mut state.waiting) {
            self.settle(operation);
        }
    }

    fn registered(&mut self, client: usize, genesis: GenesisId, id: Index) {
        let state = &mut self.named.clients[client];
        state.id = Some((genesis, id));
        state.registering = false;
        state.next = 0;
        state.open.clear();
        for operation in std::mem::take(&mut state.waiting) {
            let peer = self.draw_peer(Plan::Try(operation));
            self.name_and_try(operation, peer);
        }
    }

    /// Gives an operation its idempotency key and sends it, sometimes through two peers at once.
    fn name_and_try(&mut self, operation: usize, peer: usize) {
        let named = &mut self.named;
        let Some(job) = named.jobs.get_mut(&operation) else {
            return;
        };
        let client = &mut named.clients[job.client];
        let Some(id) = client.id else {
            return;
        };
        // A client may skip sequence numbers.
        let number = client.next + u64::from(job.rng.below(8) == 0);
        client.next = number + 1;
        client.open.insert(number);
        job.name = Some((id, number));
        let name = ClientSequence {
            client: id.1,
            sequence: number,
            open: 0,
        };
        let twice = job.rng.below(10) == 0;
        let ledger = self.checkers.clients.ledger(id.0);
        ledger.sessions.name(name, operation);
        if twice {
            self.plan_try(operation);
        }
        self.try_once(operation, peer);
    }

    fn plan_try(&mut self, operation: usize) {
        if let Some(job) = self.named.jobs.get_mut(&operation) {
            job.pending += 1;
            self.plan_later(Plan::Try(operation));
        }
    }

    /// Sends one attempt of an operation through a peer.
    fn try_once(&mut self, operation: usize, peer: usize) {
        let named = &mut self.named;
        let Some(job) = named.jobs.get_mut(&operation) else {
            return;
        };
        let Some((id, sequence)) = job.name else {
            return;
        };
        job.tries += 1;
        job.pending += 1;
        let client = &named.clients[job.client];
        let lowest = match client.open.first() {
            Some(lowest) if client.id == Some(id) && !client.hasty => *lowest,
            _ => sequence,
        };
        let name = ClientSequence {
            client: id.1,
            sequence,
            open: lowest.min(sequence),
        };
        let command = Command {
            client: name,
            bytes: job.command.clone(),
        };
        let patience = job.patience;
        let plan = Plan::Try(operation);
        if !self.request(plan, peer, patience, Asking::Write(command)) {
            // The peer is down, so nothing was sent.
            self.again(operation);
        }
    }

    /// Handles the reply to an attempt or a registration.
    pub(crate) fn try_done(&mut self, peer: usize, request: u64, reply: &Reply) {
        let Some((plan, _)) = self.named.tries.remove(&request) else {
            let detail = text!(
                "attempt {request} is not pending, but gets the reply '{}'",
                reply
            );
            return self.found_at(peer, "answered-once", detail);
        };
        let spot = self.spot(peer);
        match plan {
            Plan::Register(client) => {
                let genesis = self.checkers.genesis(peer).unwrap_or(GenesisId([0; 16]));
                let ledger = self.checkers.clients.ledger(genesis);
                match ledger.sessions.registered(reply) {
                    Ok(Some(id)) => self.registered(client, genesis, id),
                    Ok(None) => self.not_registered(client),
                    Err(found) => self.checkers.note(spot, Err(found)),
                }
            }
            Plan::Try(operation) => {
                if let Err(found) = self.try_answered(operation, peer, reply) {
                    self.checkers.note(spot, Err(found));
                }
            }
        }
    }

    fn try_answered(&mut self, operation: usize, peer: usize, reply: &Reply) -> Result<(), Found> {
        let Some(job) = self.named.jobs.get_mut(&operation) else {
            return Ok(());
        };
        let Some((id, sequence)) = job.name else {
            return Ok(());
        };
        let name = ClientSequence {
            client: id.1,
            sequence,
            open: 0,
        };
        let clients = &mut self.checkers.clients;
        let result = clients.check_attempt(operation, id.0, name, peer, reply)?;
        job.refused &= matches!(reply, Reply::Busy | Reply::Unavailable);
        if matches!(reply, Reply::Expired | Reply::Superseded) {
            let client = &mut self.named.clients[job.client];
            client.id = client.id.filter(|present| *present != id);
        }
        let repeats = matches!(result, Some(ClientResult::Written(_))) && job.repeats > 0;
        if repeats {
            job.repeats -= 1;
        }
        let before = job.result;
        job.result = before.or(result);
        if repeats && !self.calm {
            self.plan_try(operation);
        }
        match job_result(&self.named, operation) {
            Some(_) => self.one_less(operation),
            None => self.again(operation),
        }
        Ok(())
    }

    /// Refuses a command whose client is registered in another history than the peer's, as the
    /// driver does. Returns true if the command was refused.
    pub(crate) fn is_for_another_history(&mut self, peer: usize, input: &Input) -> bool {
        let Input::Client { request, op, .. } = input else {
            return false;
        };
        let Some((Plan::Try(operation), _)) = self.named.tries.get(&request.0).copied() else {
            return false;
        };
        let name = self.named.jobs.get(&operation).and_then(|job| job.name);
        let here = self.view(peer).and_then(|view| view.genesis);
        if !matches!(op, ClientOp::Write { .. }) || name.is_none_or(|(id, _)| Some(id.0) == here) {
            return false;
        }
        self.mark("client: of another history");
        self.named.tries.remove(&request.0);
        if let (Some((id, _)), Some(job)) = (name, self.named.jobs.get_mut(&operation))
            && here.is_some()
        {
            let client = &mut self.named.clients[job.client];
            client.id = client.id.filter(|present| *present != id);
            job.refused = false;
        }
        self.again(operation);
        true
    }

    /// Returns the number of unanswered requests at healed peers, including registrations.
    pub(crate) fn tries(&self) -> usize {
        let peers = self.named.tries.values().map(|(_, peer)| peer);
        peers.filter(|peer| self.healed.contains(peer)).count()
    }

    /// Returns the peers at which an operation's attempts or its client's registration wait.
    pub(crate) fn asked_of(&self, operation: usize) -> impl Iterator<Item = usize> {
        let tries = self.named.tries.values();
        tries.filter_map(move |(plan, peer)| {
            let waits = match plan {
                Plan::Try(number) => *number == operation,
                Plan::Register(client) => self.named.clients[*client].waiting.contains(&operation),
            };
            waits.then_some(*peer)
        })
    }

    /// Retries an operation whose attempt has ended without a definite result.
    fn again(&mut self, operation: usize) {
        let calm = self.calm;
        if let Some(job) = self.named.jobs.get(&operation)
            && job.tries < MOST_TRIES
            && job.result.is_none()
            && !calm
        {
            self.plan_try(operation);
        }
        self.one_less(operation);
    }

    fn one_less(&mut self, operation: usize) {
        if let Some(job) = self.named.jobs.get_mut(&operation) {
            job.pending -= 1;
            if job.pending == 0 {
                self.settle(operation);
            }
        }
    }

    /// Records an operation's final result, and closes its sequence number.
    fn settle(&mut self, operation: usize) {
        let Some(job) = self.named.jobs.remove(&operation) else {
            return;
        };
        if let Some((id, number)) = job.name {
            let client = &mut self.named.clients[job.client];
            if client.id == Some(id) {
                client.open.remove(&number);
            }
        }
        let unanswered = if job.refused {
            ClientResult::Refused
        } else {
            ClientResult::Unknown
        };
        let result = job.result.unwrap_or(unanswered);
        if let Err(found) = self.checkers.clients.finish(operation, result) {
            let spot = self.spot(usize::MAX);
            self.checkers.note(spot, Err(found));
        }
    }

    /// Ends the attempts that waited at a peer that has died.
    pub(crate) fn named_died(&mut self, peer: usize) {
        let lost: Vec<u64> = self
            .named
            .tries
            .iter()
            .filter(|(_, (_, at))| *at == peer)
            .map(|(number, _)| *number)
            .collect();
        for number in lost {
            match self.named.tries.remove(&number) {
                Some((Plan::Register(client), _)) => self.not_registered(client),
                Some((Plan::Try(operation), _)) => {
                    if let Some(job) = self.named.jobs.get_mut(&operation) {
                        job.refused = false;
                    }
                    self.again(operation);
                }
                None => {}
            }
        }
    }
}

/// The content of a client's request.
enum Asking {
    Register,
    Write(Command),
}

fn job_result(named: &NamedClients, operation: usize) -> Option<ClientResult> {
    named.jobs.get(&operation)?.result
}
