//! One process: its groups, and the links, handshake and timers that they share.
//!
//! The groups also share the numbering of disk operations, and the control frames that batch their
//! small messages. [`Peer::handle`] routes each input to its group, where `raft` handles
//! RequestVote and AppendEntries and [`crate::sync`] handles snapshots.
//!
//! A link carries a group's messages only after the other side has proven the group's key on it.
//! Every message names the history and the incarnation that it is for. Malformed bytes and protocol
//! violations close their link and change nothing else.

mod admission;
mod boots;
mod crash_hints;
mod disk_space;
mod flush;
mod fragments;
mod frames;
mod keys;
mod link;
mod log_fetch;
mod members;
mod quiescence;
mod round_trip;
mod timers;
mod tunnel;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use self::{
    boots::Boots,
    crash_hints::CrashHints,
    fragments::Fragments,
    keys::{Identity, Keys},
    link::{Greeting, Link, Links, NewLink},
    timers::TimerQueue,
};
use crate::{
    canary::Planted,
    catch_up::CatchUpInput,
    client::{ClientOp, Reply, RequestId},
    disk_op::{DiskError, DiskId, Recovered, RecoveredGroup},
    effect::{CloseCode, Effect, Effects, PeerOutput},
    event::Event,
    group::{
        Group, Owner,
        quiescence::QuiescentSets,
        state::{FILES_LOST, LOG_FAILED},
    },
    id::{GroupId, LinkId, Member, NetworkId, PeerId},
    input::{Bootstrap, Input, OpenGroup, PeerInput},
    invariant::BrokenInvariant,
    limits,
    membership::MemberError,
    memory::MemoryPolicy,
    outbox::Outbox,
    random::Random,
    scratch::Scratch,
    time::{Now, Time},
    wire::Capabilities,
};

pub use self::log_fetch::LogFetchLimiter;
pub use crate::group::view::{GroupView, MemberView, SessionView};
pub use crate::membership::ChangeRequest;
pub use crate::raft::status::{FollowerView, LearnerReason};

#[allow(deprecated)]
pub use crate::compat::peer::*;

/// The settings with which a peer starts.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PeerConfig {
    /// The peer's public key.
    pub peer: PeerId,
    /// The peer's network.
    pub network: NetworkId,
    /// The seed of the peer's random numbers. Outside simulations it comes from the operating
    /// system.
    pub seed: u64,
    /// The bug that a simulation has planted. Use the default elsewhere.
    pub planted: Planted,
}

/// The sans-IO state machine of one peer.
///
/// A driver calls [`Peer::handle`] for each input, ends a batch of inputs with
/// [`PeerInput::Settle`], and executes the effects in order. A busy peer therefore batches, and an
/// idle one does not wait.
///
/// A peer is plain data. A clone behaves like the original, and so does a peer with an equal hash,
/// which lets a model checker follow every branch.
#[derive(Clone, Hash, Debug)]
pub struct Peer {
    me: Member,
    seed: u64,
    planted: Planted,
    random: Random,
    recovered: BTreeMap<GroupId, RecoveredGroup>,
    keys: Keys,
    links: Links,
    fragments: Fragments,
    crash_hints: CrashHints,
    boots: Boots,
    /// Whether an earlier incarnation of the data directory has ended. This one then never
    /// bootstraps.
    succeeds: bool,
    /// Whether this incarnation has been started before.
    restarted: bool,
    has_distinct_terms: bool,
    pub(crate) memory: MemoryPolicy,
    groups: BTreeMap<GroupId, Group>,
    /// The groups that have had an input since the last settle, each once.
    touched: Vec<GroupId>,
    /// The deadline of each group.
    due: TimerQueue,
    quiescent: QuiescentSets,
    /// The group of each disk operation in progress.
    writing: VecDeque<(DiskId, GroupId)>,
    /// Whether the groups' needs for links must be passed to the links again.
    are_needs_stale: bool,
    /// Whether the WAL is out of space.
    full: bool,
    /// The free bytes on the volume, if the driver reports them.
    free_space: Option<u64>,
    /// Extension frames that must follow the handshake messages that wait on their links.
    extensions: Vec<(LinkId, Bytes)>,
    /// The groups whose admission has changed since the last output.
    changed_admissions: Vec<GroupId>,
    out: Outbox,
    scratch: Scratch,
}

impl Peer {
    /// Starts a peer from the recovered contents of its WAL.
    pub fn new(config: PeerConfig, recovered: Recovered) -> Self {
        let me = Member {
            peer: config.peer,
            incarnation: recovered.incarnation,
        };
        let identity = Identity {
            me,
            network: config.network,
            lineage: recovered.lineage.clone(),
            planted: config.planted,
        };
        let groups = recovered
            .groups
            .into_iter()
            .map(|group| (group.group, group))
            .collect();
        Self {
            me,
            seed: config.seed,
            planted: config.planted,
            random: Random::new(config.seed, config.peer),
            recovered: groups,
            keys: Keys::default(),
            links: Links::new(identity),
            fragments: Fragments::default(),
            crash_hints: CrashHints::default(),
            boots: Boots::new(recovered.lineage, recovered.remembered),
            succeeds: recovered.succeeds,
            restarted: recovered.restarted,
            has_distinct_terms: false,
            memory: MemoryPolicy::default(),
            groups: BTreeMap::new(),
            touched: Vec::new(),
            due: TimerQueue::default(),
            quiescent: QuiescentSets::default(),
            writing: VecDeque::new(),
            are_needs_stale: false,
            full: false,
            free_space: None,
            extensions: Vec::new(),
            changed_admissions: Vec::new(),
            out: Outbox::default(),
            scratch: Scratch::default(),
        }
    }

    /// Makes each history that this peer bootstraps start at one of 800,000 terms, which its id
    /// selects, instead of at term 2. Call this before the first group is opened.
    ///
    /// A group that starts again empty then does not repeat its cursors, so a cursor or a revision
    /// that a client has kept matches nothing in it. A lone voter also skips up to 10,000 terms at
    /// each election, so that a copy of its data directory does not repeat its cursors. Released
    /// peers follow any term.
    #[must_use]
    pub fn with_distinct_terms(mut self) -> Self {
        self.has_distinct_terms = true;
        self
    }

    /// Announces that the driver reads compressed bulk messages. Call this before the first link is
    /// up. The method has no stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn with_compression(mut self) -> Self {
        self.links.announce(Capabilities::ZSTD);
        self
    }

    /// Makes this peer report no links, so that it counts as reachable for all, and ask for no
    /// fragments. A model checker then has fewer messages to order. The method has no stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn without_link_reports(mut self) -> Self {
        self.links.withhold(Capabilities::PLACEMENT);
        self.links.withhold(Capabilities::REPLICATION_TREE);
        self.links.withhold(Capabilities::FRAGMENTS);
        self
    }

    /// Returns true if both ends of `link` read compressed bulk messages. The method has no stable
    /// API.
    #[doc(hidden)]
    pub fn compresses(&self, link: LinkId) -> bool {
        self.links.has(link, Capabilities::ZSTD)
    }

    /// Returns the peer's public key and incarnation.
    pub fn me(&self) -> Member {
        self.me
    }

    /// Handles one input, and appends the resulting effects and replies to `output`.
    ///
    /// After [`Effect::EndIncarnation`] the peer ignores every input, except that it refuses
    /// membership requests.
    #[inline]
    pub fn handle(&mut self, now: Now, input: impl Into<PeerInput>, output: &mut PeerOutput) {
        self.dispatch(now, input.into(), &mut output.effects);
        if !self.out.member_replies.is_empty() {
            output.member_replies.append(&mut self.out.member_replies);
        }
        if !self.out.clock_readings.is_empty() {
            output.clock_readings.append(&mut self.out.clock_readings);
        }
        if !self.changed_admissions.is_empty() {
            output
                .changed_admissions
                .append(&mut self.changed_admissions);
        }
    }

    /// Handles one input, and leaves the replies to membership requests in the outbox.
    #[inline]
    pub(crate) fn dispatch(&mut self, now: Now, input: PeerInput, effects: &mut Effects) {
        match input {
            PeerInput::ChangeMember {
                group,
                request,
                change,
            } => self.request_member(now, group, request, Some(change), effects),
            PeerInput::QueryMembers { group, request } => {
                self.request_member(now, group, request, None, effects);
            }
            _ if self.boots.ended => {}
            PeerInput::Io(input) => self.on_io(now, input, effects),
            PeerInput::Settle => self.on_settle(now, effects),
            PeerInput::RoundTrip { link, sample } => {
                self.on_round_trip_sample(now, link, sample, effects);
            }
            PeerInput::BulkTraffic { link, at } => self.on_bulk_traffic(now, link, at, effects),
            PeerInput::Arriving {
                link,
                entries,
                bulk,
            } => self.on_arriving(now, link, (entries, bulk), effects),
            PeerInput::CrashHint { link, round_trip } => {
                self.on_crash_hint(now, link, round_trip, effects);
            }
            PeerInput::FoundRunning(peer) => self.on_found_running(now, peer, effects),
            PeerInput::FreeSpace { bytes } => self.on_free_space(now, bytes, effects),
            PeerInput::SetMemberProfile { group, profile } => {
                self.on_member_profile(now, group, profile, effects);
            }
            PeerInput::RestoreBlocked { group, is_blocked } => {
                self.on_restore_blocked(now, group, is_blocked, effects);
            }
            PeerInput::Memory(id, input) => self.with_group(now, id, effects, |group, out| {
                group.on_memory(now, *input, out);
            }),
            PeerInput::CatchUp(id, input) => self.inform_catch_up(now, id, *input, effects),
            PeerInput::AskForVoters(id, voters) => self.ask_for_voters(now, id, voters, effects),
            PeerInput::LeavesOnClose(id) => self.boots.note_leaving_group(id),
            PeerInput::Stopping(id) => self.on_stopping(now, id, effects),
            PeerInput::DiskTested(id, fault) => self.on_disk_tested(now, id, fault, effects),
            PeerInput::ReadClocks(id, round) => self.read_clocks(now, id, round, effects),
            PeerInput::FilesLost => self.on_disk_lost(now, FILES_LOST, effects),
            PeerInput::Scrub(id, scrub) => self.with_group(now, id, effects, |group, out| {
                group.on_scrub(now.time, scrub, out);
            }),
            PeerInput::CheckpointCost { group, bytes } => {
                self.with_group(now, group, effects, |group, _| {
                    group.note_checkpoint_cost(bytes)
                });
            }
            PeerInput::Admission {
                group,
                admission,
                is_current,
            } => self.merge_admission(now, group, (*admission, is_current), effects),
            PeerInput::AdmissionSaved { group, saved } => self.on_admission_saved(group, saved),
            PeerInput::Connect { group, peer } => {
                self.call_group(now, group, effects, |it, _, _| {
                    it.demand_link(now.time, peer)
                });
            }
            PeerInput::HoldLog {
                group,
                after,
                max_bytes,
            } => self.with_group(now, group, effects, |group, out| {
                group.hold_log(after, max_bytes, out);
            }),
        }
    }

    fn on_found_running(&mut self, now: Now, peer: PeerId, effects: &mut Effects) {
        self.on_io(now, Input::Found(peer), effects);
        self.links.note_running(peer);
    }

    fn inform_catch_up(
        &mut self,
        now: Now,
        id: GroupId,
        input: CatchUpInput,
        effects: &mut Effects,
    ) {
        self.call_group(now, id, effects, |group, _, _| {
            group.on_catch_up_input(input)
        });
    }

    fn read_clocks(&mut self, now: Now, id: GroupId, round: u64, effects: &mut Effects) {
        self.with_group(now, id, effects, |group, out| {
            group.read_clocks(now, round, out)
        });
    }

    /// Returns the replies to membership requests that [`Self::dispatch`] has left in the outbox.
    pub(crate) fn drain_member_replies(&mut self) -> Vec<(RequestId, Result<(), MemberError>)> {
        std::mem::take(&mut self.out.member_replies)
    }

    fn on_io(&mut self, now: Now, input: Input, effects: &mut Effects) {
        match input {
            Input::Found(peer) => {
                self.links.found(peer, now.time);
                self.are_needs_stale = true;
                self.look_around(now, effects);
            }
            Input::Lost(peer) => {
                self.links.lost(peer);
                self.look_around(now, effects);
            }
            Input::LinkUp {
                link,
                peer,
                dialed,
                invited,
                exporter,
            } => {
                let new = NewLink {
                    peer,
                    dialed,
                    invited,
                    exporter,
                };
                self.links.up(now.time, link, new, &self.keys);
                // At once: what follows on other lanes is for those who have been greeted.
                self.flush_control(effects);
            }
            Input::LinkDown { link, code } => {
                self.link_down(now, link, code, effects);
                self.look_around(now, effects);
            }
            Input::DialFailed(peer) => {
                self.links.dial_failed(peer, now.time, &mut self.random);
                self.look_around(now, effects);
            }
            Input::Frame { link, lane, bytes } => self.on_frame(now, link, lane, bytes, effects),
            Input::Disk { id, result } => self.on_disk(now, id, result, effects),
            Input::Space { enough } => self.on_space(now, enough, effects),
            Input::Cold(group) => self.copy_forward(now, group, effects),
            Input::State { group, done } => {
                self.with_group(now, group, effects, |group, out| {
                    group.on_state(now, done, out);
                });
            }
            Input::Open(open) => self.open(now, &open, effects),
            Input::Founder(group) => {
                self.with_group(now, group, effects, |group, out| {
                    group.on_bootstrap_lock(now, out)
                });
            }
            Input::Client { group, request, op } => {
                self.on_client(now, group, request, op, effects);
            }
            Input::Wake => self.wake(now, effects),
        }
    }

    /// Lets the groups that wait for discovery or for handshakes check again.
    fn look_around(&mut self, now: Now, effects: &mut Effects) {
        let looking = |(id, group): (&GroupId, &Group)| group.looks_around().then_some(*id);
        for id in self.groups.iter().filter_map(looking).collect::<Vec<_>>() {
            self.with_group(now, id, effects, |group, out| group.follow_up(now, out));
        }
    }

    /// Does the work that the inputs since the last call share.
    fn on_settle(&mut self, now: Now, effects: &mut Effects) {
        let mut touched = std::mem::take(&mut self.touched);
        if touched.len() > 1 {
            touched.sort_unstable();
        }
        for id in touched.drain(..) {
            let (mut news, mut is_idle, mut has_new_needs) = (false, false, false);
            // A follower that has just quiesced may still owe an ack, and must not wake for it.
            self.call_group(now, id, effects, |group, _, out| {
                news = group.has_new_members();
                group.settle(now, out);
                has_new_needs = group.review_needs(now.time);
                let raft = group.raft.as_mut();
                is_idle = raft.is_some_and(|raft| raft.take_quiesce_due(now.time));
            });
            if is_idle {
                self.quiesce_leader(now, id, effects);
            }
            if news {
                self.review_links(now, id, effects);
            }
            self.boots.due |= news;
            self.are_needs_stale |= has_new_needs;
            self.settled(id);
        }
        // Groups that were touched during this loop settle the next time.
        touched.append(&mut self.touched);
        self.touched = touched;
        if std::mem::take(&mut self.are_needs_stale) {
            self.apply_needs(now.time);
        }
        if self.links.deadline() <= now.time {
            self.release_links(now.time);
            effects.extend(self.links.due(now.time).into_iter().map(Effect::Dial));
        }
        self.remember_boots(effects);
        self.flush_control(effects);
    }

    /// Returns the groups that have had an input since the last [`PeerInput::Settle`]. The view of
    /// any other group is unchanged, apart from [`MemberView::heard`].
    pub fn unsettled_groups(&self) -> &[GroupId] {
        &self.touched
    }

    pub(crate) fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        // A check here would end the run before the bug has tested the checker that it is for.
        if self.planted.is_for_checkers() {
            return Ok(());
        }
        self.groups.values().try_for_each(Group::check_invariants)
    }

    /// Updates the deadline of a group that has settled.
    fn settled(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        group.touched = false;
        let due = group.deadline();
        let before = std::mem::replace(&mut group.due, due);
        if before != due {
            self.due.move_to(id, before, due);
        }
    }

    /// Returns when [`Input::Wake`] is due, if ever, as of the last [`PeerInput::Settle`].
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        if self.boots.ended {
            return None;
        }
        let links = self.links.deadline().min(self.links.overdue_at());
        let at = self.due.next().min(links).min(self.quiescent.deadline());
        let at = at.min(self.crash_hints.deadline());
        (at != Time::NEVER).then_some(at)
    }

    /// Returns the capabilities that this peer shares with `peer`, or `None` without an
    /// authenticated link to it.
    pub fn capabilities(&self, peer: PeerId) -> Option<Capabilities> {
        Some(self.links.get(self.links.route_of(peer)?)?.capabilities)
    }

    pub(crate) fn route(&self, peer: PeerId) -> Option<LinkId> {
        self.links.route_of(peer)
    }

    /// Like [`Self::capabilities`], but also for a member that only a leader or a tunnel reaches.
    /// The method has no stable API.
    #[doc(hidden)]
    pub fn member_capabilities(&self, peer: PeerId) -> Option<Capabilities> {
        let groups = self.groups.values().filter(|it| it.is_idle_member(peer));
        let mut relayed = groups.flat_map(Group::relayed_contacts);
        let relayed = || Some(relayed.find(|it| it.0 == peer)?.1.capabilities);
        let tunneled = || (self.groups.values()).find_map(|it| it.tunneled_capabilities(peer));
        self.capabilities(peer).or_else(relayed).or_else(tunneled)
    }

    /// Returns the groups opened here, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// Returns a view of a group, or `None` if it is not open here.
    ///
    /// The method is inlined so that a caller who reads a few fields does not pay for the others.
    /// The simulator calls it after every input.
    #[inline(always)]
    pub fn view(&self, group: GroupId) -> Option<GroupView<'_>> {
        Some(self.groups.get(&group)?.view(&self.quiescent))
    }

    fn open(&mut self, now: Now, open: &OpenGroup, effects: &mut Effects) {
        let id = open.key.group_id(&open.machine);
        if self.groups.contains_key(&id) || self.groups.len() >= limits::GROUPS {
            return;
        }
        let recovered = self.recovered.remove(&id);
        let mut open = open.clone();
        // A group with a policy exists, and a second history would start without that policy.
        let has_policy = self.admission(id).is_some_and(|it| it.0.genesis.is_some());
        if self.succeeds || has_policy {
            open.form = Bootstrap::Join;
        }
        let mut group = Group::open(
            &open,
            id,
            Owner {
                me: self.me,
                seed: self.seed,
                planted: self.planted,
                has_distinct_terms: self.has_distinct_terms,
                memory: self.memory,
                has_restarted: self.restarted,
            },
            recovered,
            now.time,
            &mut self.out,
        );
        // The log does not record whether an earlier boot of this incarnation asked to join.
        group.free_space = self.free_space;
        group.slot = self.groups.len();
        self.groups.insert(id, group);
        // No link has the group yet, so this only notes the voters.
        self.review_links(now, id, effects);
        self.keys.add(id, &open);
        let enough = !self.full;
        self.with_group(now, id, effects, |group, out| {
            group.on_space(now, enough, out);
            group.tick(now, out);
        });
        for (link, greeting) in self.links.open(id, &self.keys) {
            self.greeted(now, link, &greeting, effects);
        }
    }

    fn wake(&mut self, now: Now, effects: &mut Effects) {
        for id in self.due.at(now.time) {
            let group = self.groups.get(&id);
            if group.is_some_and(|it| it.is_quiescent() && now.time < it.tick_deadline()) {
                // Only the review of its links is due, which the next `Settle` does. A leader that
                // woke for it would send fast heartbeats to all learners.
                self.call_group(now, id, effects, |_, _, _| {});
            } else {
                self.with_group(now, id, effects, |group, out| group.tick(now, out));
            }
        }
        self.tick_quiescent(now, effects);
        self.tick_crash_hints(now, effects);
        for (link, code) in self.links.overdue(now.time) {
            self.refuse(now, link, code, effects);
        }
    }

    fn on_client(
        &mut self,
        now: Now,
        group: GroupId,
        request: RequestId,
        op: ClientOp,
        effects: &mut Effects,
    ) {
        if self.groups.contains_key(&group) {
            self.with_group(now, group, effects, |group, out| {
                group.on_client(now.time, request, op, out);
            });
        } else {
            effects.push(Effect::Reply {
                request,
                reply: Reply::Closed,
            });
        }
    }

    fn on_disk(
        &mut self,
        now: Now,
        id: DiskId,
        result: Result<(), DiskError>,
        effects: &mut Effects,
    ) {
        if result.is_ok() {
            self.boot_is_taken(id);
        }
        // Writes may finish in any order, but this is usually the first.
        let place = self.writing.iter().position(|(writing, _)| *writing == id);
        if let Some((_, group)) = place.and_then(|place| self.writing.remove(place)) {
            self.with_group(now, group, effects, |group, out| {
                group.on_disk(now, id, result, out);
            });
        }
        if result.is_err() {
            // All groups share the WAL, so a failed write leaves the contents unknown for each.
            self.on_disk_lost(now, LOG_FAILED, effects);
        }
    }

    fn on_disk_lost(&mut self, now: Now, reason: &'static str, effects: &mut Effects) {
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            self.with_group(now, id, effects, |group, out| {
                group.on_disk_lost(reason, out)
            });
        }
    }

    fn on_space(&mut self, now: Now, enough: bool, effects: &mut Effects) {
        self.full = !enough;
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            self.with_group(now, id, effects, |group, out| {
                group.on_space(now, enough, out);
            });
        }
    }

    fn link_down(
        &mut self,
        now: Now,
        link: LinkId,
        code: Option<CloseCode>,
        effects: &mut Effects,
    ) {
        let peer = self.links.get(link).map(|link| link.peer);
        let authenticated = self
            .links
            .get(link)
            .is_some_and(|link| !link.proven.is_empty());
        let was_used = self.links.get(link).is_some_and(Link::was_used);
        self.fragments
            .on_link_down(link, was_used && code.is_none());
        // An unlisted peer accepts the other side's proof, so its link is up before the refusal.
        let unlisted_by = peer.filter(|_| code == Some(CloseCode::NotAdmitted));
        if let Some(peer) = unlisted_by {
            self.links.back_off(peer);
        }
        if let Some(member) = self.links.down(link, now.time, &mut self.random) {
            if code == Some(CloseCode::Idle) {
                self.links.note_released(member.peer);
            }
            effects.push(Effect::Event(Event::PeerDown {
                peer: member.peer,
                code,
            }));
            if let Some((peer, code)) = unlisted_by.zip(code) {
                effects.push(Effect::Event(Event::PeerRefused { peer, code }));
            }
            for id in self.groups.keys().copied().collect::<Vec<_>>() {
                self.with_group(now, id, effects, |group, out| {
                    let goodbye = code == Some(CloseCode::Shutdown);
                    group.on_peer_gone(now, member.peer, goodbye, out);
                });
            }
        } else if let (Some(peer), Some(code), false) = (peer, code, authenticated)
            && code != CloseCode::Duplicate
        {
            effects.push(Effect::Event(Event::PeerRefused { peer, code }));
        }
    }

    /// Closes a link with `code`, and handles its loss.
    fn refuse(&mut self, now: Now, link: LinkId, code: CloseCode, effects: &mut Effects) {
        effects.push(Effect::Close { link, code });
        if let Some(peer) = self.links.get(link).map(|link| link.peer)
            && code != CloseCode::Duplicate
        {
            effects.push(Effect::Event(Event::PeerRefused { peer, code }));
        }
        self.link_down(now, link, None, effects);
    }

    /// Routes a link and informs its groups, after the other side has proven their keys.
    fn greeted(&mut self, now: Now, link: LinkId, greeting: &Greeting, effects: &mut Effects) {
        if greeting.proven.is_empty() {
            return;
        }
        let mut groups = greeting.proven.clone();
        if greeting.first {
            if self.bars(link, effects) {
                return;
            }
            effects.push(Effect::Authenticated(link));
            let Some(rerouted) = self.links.route(link, now.time) else {
                return;
            };
            if rerouted.new {
                effects.push(Effect::Event(Event::PeerUp {
                    peer: rerouted.member.peer,
                }));
            }
            if let Some(loser) = rerouted.close {
                self.refuse(now, loser, CloseCode::Duplicate, effects);
            }
            if !rerouted.changed {
                return;
            }
            self.request_fragments(link, effects);
            groups = self
                .links
                .get(link)
                .map_or(groups, |link| link.proven.iter().copied().collect());
            if rerouted.restarted {
                // The restarted peer is absent from the groups that it has not opened again.
                let opened = self.groups.keys().filter(|id| !groups.contains(id));
                for id in opened.copied().collect::<Vec<_>>() {
                    self.with_group(now, id, effects, |group, out| {
                        group.on_peer_gone(now, rerouted.member.peer, false, out);
                    });
                }
            }
        }
        let Some((member, invited, round_trip)) = self.links.get(link).and_then(|link| {
            let member = Member {
                peer: link.peer,
                incarnation: link.incarnation?,
            };
            Some((member, link.invited, link.round_trip.get()))
        }) else {
            return;
        };
        if self.links.route_of(member.peer) != Some(link) {
            return;
        }
        let shared = self.capabilities(member.peer).unwrap_or_default();
        for id in groups {
            self.send_access_state(link, id);
            let trusted = invited || !self.keys.is_public(id);
            self.with_group(now, id, effects, |group, out| {
                group.set_round_trip(member.peer, round_trip);
                group.add_contact(now.time, member, shared, out);
                group.on_peer(now, member, trusted, out);
            });
        }
    }

    /// Wakes a group if it is quiescent, calls into it, and turns its outputs into effects.
    fn with_group(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Effects,
        call: impl FnOnce(&mut Group, &mut Outbox),
    ) {
        self.call_group(now, id, effects, |group, quiescent, out| {
            if let Some(raft) = group.raft.as_mut().filter(|it| it.quiescent().is_some()) {
                quiescent.wake(now.time, raft);
            }
            call(group, out);
        });
    }

    /// Like [`Self::with_group`], but a quiescent group stays quiescent.
    fn call_group(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Effects,
        call: impl FnOnce(&mut Group, &mut QuiescentSets, &mut Outbox),
    ) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        if group.looks_around() {
            group.note_unanswered(self.links.awaits_answers());
        }
        call(group, &mut self.quiescent, &mut self.out);
        let genesis = group.genesis();
        if !std::mem::replace(&mut group.touched, true) {
            self.touched.push(id);
        }
        if self.out.is_empty() {
            return;
        }
        self.flush(id, genesis, effects);
        for peer in std::mem::take(&mut self.out.misbehaved) {
            if let Some(link) = self.links.route_of(peer) {
                self.refuse(now, link, CloseCode::Misbehaved, effects);
            }
        }
    }
}
