//! The log that a running peer writes to stderr.
//!
//! The log reports events (a bootstrap, a new leader, a finished catch-up) and what the peer is
//! waiting for, once the wait has lasted a moment. A healthy peer logs nothing. The library itself
//! logs the problems of a peer.

use std::{
    collections::BTreeSet,
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use indicatif::{HumanCount, HumanDuration, ProgressBar};
use quorate::{
    Bootstrap, Checkpoints, CloseCode, Configuration, Event, Group, GroupEvent, GroupStatus,
    LinkState, PeerId, Role, StallReason, checkpoints::StartedFrom,
};
use tokio::time::{sleep, timeout};

use crate::{
    base::{
        outcome::{Code, Failure},
        output::{self, log::Level},
        words,
    },
    platform::terminal,
};

use super::UpArgs;

/// Logs the events and the state changes of a peer.
#[derive(Debug)]
pub(super) struct EventLog {
    group: Group<()>,
    words: Formatter,
    /// Estimates the time left in a catch-up. It does not draw, because drawing can block.
    bar: Option<ProgressBar>,
    /// The earliest time at which the progress line is drawn again.
    next_draw: Instant,
    /// The state that was logged last.
    told: State,
    /// The voters of the last committed configuration.
    voters: BTreeSet<PeerId>,
    /// The refused peers that have been logged, each with its reason.
    refused: BTreeSet<(PeerId, CloseCode)>,
    /// Whether the log has said that the group does not admit this peer.
    is_excluded: bool,
    /// Why the peer must stop.
    pub(super) failure: Option<Failure>,
    /// The checkpoint that the state was last reported to be loaded from.
    started_from: Option<StartedFrom>,
    /// The checkpoint failure that was last reported.
    checkpoint_failure: Option<String>,
}

/// How many refusals are remembered, so that each is logged once.
const REFUSED: usize = 256;

/// How long a state must last before it is logged. An election is shorter.
const LASTING: Duration = Duration::from_millis(300);

/// How long joining a group, or finding the other members after a full restart, may take before the
/// wait is logged.
const ADMISSION: Duration = Duration::from_secs(3);

/// The minimum interval between two reads of a status that keeps changing.
const STATUS_PAUSE: Duration = Duration::from_millis(50);

/// The longest interval between two reads of the status during a restore.
const RESTORE_CHECK: Duration = Duration::from_secs(1);

/// The time between two drawings of the progress line.
const REDRAW: Duration = Duration::from_millis(50);

const INVITED: &str =
    "waiting for the ticket's peer; across machines, both peers need a reachable --listen address";

const GET_INVITED: &str = "run `quorate invite` on a member, and start this peer with --invite \
    INVITATION; a revoked peer also needs an empty data directory";

const RETURNING: &str = "connecting to the other members of the group";

const REPLAYING: &str = "catching up: fetching the entries that this peer has missed";

const STEPPED_ASIDE: &str = "this peer has stepped aside, and waits to join another history of \
    the group: start a peer of that history, or pass its address with --peer";

const LOOKING: &str = "looking for a group to join; will bootstrap one if there is none";

/// Removes a duration of zero ("for 0 s") from the description of a stall.
fn without_no_time(text: &str) -> String {
    text.replace(", for 0 s", "").replace(" for 0 s", "")
}

impl EventLog {
    pub(super) fn new(group: Group<()>, args: &UpArgs, join_reason: Option<String>) -> Self {
        Self {
            group,
            words: Formatter {
                full_ids: args.full_ids,
                invited: !args.peer.is_empty(),
                another: args.another(),
                join_reason,
            },
            bar: None,
            next_draw: Instant::now(),
            told: State::default(),
            voters: BTreeSet::new(),
            refused: BTreeSet::new(),
            is_excluded: false,
            failure: None,
            started_from: None,
            checkpoint_failure: None,
        }
    }

    /// Logs a line at the level `info`, unless its prefix sets another level.
    pub(super) fn line(&self, what: impl AsRef<str>) {
        output::log::event(Level::Info, what.as_ref());
    }

    /// Logs a condition that needs attention if it lasts.
    pub(super) fn warn(&self, what: impl AsRef<str>) {
        output::log::event(Level::Warn, what.as_ref());
    }

    /// Logs events and state changes until the peer has stopped, or has a [`Self::failure`].
    pub(super) async fn run(&mut self) {
        let Ok(mut events) = self.group.events().await else {
            return;
        };
        let mut checkpoints = self.group.watch_checkpoints().chain(stream::pending());
        let status = self.group.status();
        self.told = self.words.state(&status);
        self.log_voters(&status.configuration);
        let may_bootstrap = status.genesis.is_none() && !status.stepped_aside;
        if may_bootstrap && matches!(status.form, Bootstrap::Auto { .. }) {
            self.told = State::of(LOOKING.to_owned());
        } else if status.configuration.voters.len() > 1 && status.stall().is_some() {
            // The peer has just started, so no other member can have answered yet.
            self.told = State::of(RETURNING.to_owned());
        }
        if !self.told.text.is_empty() {
            self.line(&self.told.text);
        }
        // A refusal may have come before the subscription.
        for peer in status.peers.iter() {
            if let (peer, Some(code @ CloseCode::NotAdmitted)) = (peer.peer, peer.refused) {
                self.event(Event::PeerRefused { peer, code });
            }
        }
        while self.failure.is_none() {
            let state = lasting(&self.group, &self.words, &self.told);
            tokio::select! {
                state = state => match state {
                    Some(state) => {
                        match self.group.status().genesis {
                            _ if state.text.is_empty() => {}
                            None => self.warn(&state.text),
                            Some(_) => self.line(&state.text),
                        }
                        self.told = state;
                    }
                    None => return,
                },
                Some(kept) = checkpoints.next() => self.log_checkpoints(kept),
                event = events.next() => match event {
                    Some(Ok(event)) => self.event(event),
                    Some(Err(_)) => {}
                    None => return,
                },
            }
        }
    }

    /// Logs a new checkpoint failure, the checkpoint that the state was loaded from, and the
    /// damaged checkpoints that were skipped.
    fn log_checkpoints(&mut self, kept: Checkpoints) {
        let failed = kept.failure.map(|failure| failure.text);
        if let Some(why) = &failed
            && self.checkpoint_failure != failed
        {
            self.line(format!("ALARM: checkpoints: {why}"));
        }
        self.checkpoint_failure = failed;
        let Some(from) = kept
            .started_from
            .filter(|from| self.started_from.as_ref() != Some(from))
        else {
            return;
        };
        self.started_from = Some(from.clone());
        for why in &from.skipped {
            self.line(format!("ALARM: skipped a damaged checkpoint: {why}"));
        }
        self.line(format!(
            "loaded the checkpoint at cursor {}: {} in {:.2} s",
            from.cursor,
            words::size(from.bytes),
            from.took.as_secs_f64(),
        ));
    }

    fn event(&mut self, event: Event) {
        match event {
            // A refusal has its own event, and repeats at every dial.
            Event::PeerDown {
                code: Some(CloseCode::NotAdmitted | CloseCode::Idle),
                ..
            } => {}
            // The leader has a newer link to the member, which has restarted.
            Event::PeerDown { peer, code: None }
                if self.group.status().idle_members.contains(&peer) => {}
            Event::PeerDown { peer, code } if self.is_member(peer) => {
                let what = match code {
                    Some(CloseCode::Shutdown) => "has stopped",
                    _ => "is unreachable",
                };
                self.warn(format!("peer {} {what}", self.words.peer(peer)));
            }
            Event::PeerRefused {
                peer,
                code: CloseCode::NotAdmitted,
            } if !self.has_refused(peer) => self.not_admitted(peer),
            Event::PeerRefused { peer, code } if !self.refused.contains(&(peer, code)) => {
                if self.refused.len() >= REFUSED {
                    self.refused.clear();
                }
                self.refused.insert((peer, code));
                let (peer, why) = (self.words.peer(peer), code.reason());
                self.warn(match code {
                    CloseCode::NotAdmitted => format!(
                        "refused peer {peer}, which is not listed or was revoked; `quorate \
                         invite` admits a new peer"
                    ),
                    _ => format!("cannot connect to peer {peer}: {why}"),
                });
            }
            Event::Group { event, .. } => self.group_event(event),
            _ => {}
        }
    }

    /// Returns true if this peer's own list excludes `peer`. Both sides of a link see a refusal.
    fn has_refused(&self, peer: PeerId) -> bool {
        let access = self.group.access().status();
        let is_listed = |peer| access.peers.iter().any(|it| it.peer == peer && !it.revoked);
        access.closed && !is_listed(peer) && is_listed(self.group.status().peer)
    }

    fn not_admitted(&mut self, by: PeerId) {
        if std::mem::replace(&mut self.is_excluded, true) {
            return;
        }
        let (status, by) = (self.group.status(), self.words.peer(by));
        let what = format!(
            "this peer is not admitted by peer {by}: the group's admission is closed, so the two \
             share no writes"
        );
        if status.genesis.is_none() && status.form != Bootstrap::Join {
            // The peer would otherwise bootstrap a second group.
            self.failure = Some(Failure::new(Code::Failed, what, GET_INVITED));
        } else {
            self.warn(format!("{what}; {GET_INVITED}"));
        }
    }

    fn group_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::RestoreStarted {
                items, providers, ..
            } => {
                self.line(format!(
                    "catching up: {}, from {} so far",
                    words::count(items, "item"),
                    words::count(providers as u64, "peer"),
                ));
                self.progress(0, items);
            }
            GroupEvent::RestoreProgress {
                verified, total, ..
            } => self.progress(verified, total),
            GroupEvent::Restored { anchor, .. } => {
                self.end_progress();
                self.line(format!(
                    "installed the snapshot at cursor {anchor}; replaying the log after it"
                ));
            }
            GroupEvent::CaughtUp { .. } => self.end_progress(),
            GroupEvent::ConfigurationChanged {
                configuration,
                committed: true,
            } => self.log_voters(&configuration),
            GroupEvent::CommittedTruncationRefused { peer } => self.line(format!(
                "ALARM: peer {} tried to truncate committed entries; nothing was changed. If \
                 this peer has followed the copy of a data directory, start it with an empty one",
                self.words.peer(peer)
            )),
            GroupEvent::StateLost { at, text } => self.line(format!(
                "ALARM: the state machine panicked after cursor {at} ({text}); rebuilding its state"
            )),
            // A restart replays an old upgrade, so the line does not announce a change.
            GroupEvent::Upgraded { version } => {
                self.line(format!("the group's state machine is at version {version}"));
            }
            GroupEvent::CannotRun { version, runs } => self.line(format!(
                "ALARM: the group's state machine is at version {version}, but this program \
                 supports {runs}: the peer still replicates and votes, but applies nothing until \
                 it receives a state that it supports"
            )),
            GroupEvent::SnapshotWithheld { peer, version, .. } => self.line(format!(
                "ALARM: peer {} cannot catch up, because its release cannot read the state at \
                 machine version {version}; start that peer with this release",
                words::id(&peer.to_string(), self.words.full_ids)
            )),
            _ => {}
        }
    }

    /// Logs who has gained or lost a vote. Only the leader does, because the others also see old
    /// configurations while they replay the log.
    fn log_voters(&mut self, configuration: &Configuration) {
        let voters = BTreeSet::from_iter(configuration.voters.iter().map(|it| it.peer));
        let before = std::mem::replace(&mut self.voters, voters);
        if before.is_empty() || self.group.status().role != Role::Leader {
            return;
        }
        for peer in self.voters.symmetric_difference(&before) {
            let verb = match before.contains(peer) {
                true => "is no longer",
                false => "is now",
            };
            self.line(format!("peer {} {verb} a voter", self.words.peer(*peer)));
        }
    }

    fn is_member(&self, peer: PeerId) -> bool {
        let status = self.group.status();
        status.configuration.life_of(peer).is_some()
    }

    /// Shows the progress of a catch-up, if stderr is a terminal.
    fn progress(&mut self, done: u64, total: u64) {
        if !std::io::stderr().is_terminal() || !terminal::can_redraw() {
            return;
        }
        let bar = self.bar.get_or_insert_with(ProgressBar::hidden);
        bar.set_length(total);
        bar.set_position(done);
        if Instant::now() >= self.next_draw {
            self.next_draw = Instant::now() + REDRAW;
            output::background::set_status(Some(progress_line(done, total, bar.eta())));
        }
    }

    fn end_progress(&mut self) {
        if self.bar.take().is_some() {
            output::background::set_status(None);
        }
    }
}

fn progress_line(done: u64, total: u64, left: Duration) -> String {
    const WIDTH: u128 = 24;
    let filled = u128::from(done.min(total)) * WIDTH / u128::from(total.max(1));
    let cell = |at| if at < filled { '\u{2588}' } else { '\u{2591}' };
    let bar: String = (0..WIDTH).map(cell).collect();
    let (done, total, left) = (HumanCount(done), HumanCount(total), HumanDuration(left));
    format!("          {bar} {done} of {total} items, {left:#} left")
}

/// Waits until a state other than `told` has lasted long enough to be logged. Returns `None` once
/// the peer has stopped.
async fn lasting(group: &Group<()>, words: &Formatter, told: &State) -> Option<State> {
    let mut state = words.state(&group.status());
    loop {
        let other = next_state(group, words, &state);
        let next = if state == *told {
            other.await
        } else {
            match timeout(state.lasting, other).await {
                Ok(next) => next,
                Err(_) => return Some(state),
            }
        };
        state = next?;
    }
}

/// Waits for a state other than `state`. Returns `None` once the peer has stopped.
async fn next_state(group: &Group<()>, words: &Formatter, state: &State) -> Option<State> {
    let mut status = group.status();
    loop {
        let next = words.state(&status);
        if next != *state {
            return Some(next);
        }
        let is_restoring = status.progress.is_some();
        let changed = tokio::select! {
            changed = group.when().holds(move |now| *now != status) => changed.ok()?,
            // The status of a restore that has stopped does not change, but its next step does.
            () = sleep(RESTORE_CHECK), if is_restoring => group.status(),
        };
        // Every write changes the status, and must not wake this task.
        if words.state(&changed) == *state {
            sleep(STATUS_PAUSE).await;
        }
        status = group.status();
    }
}

/// A state of the group. `text` is its log line, and `key` identifies it without varying details.
#[derive(Clone, Debug, Default)]
struct State {
    key: String,
    text: String,
    /// How long the state must last before it is logged.
    lasting: Duration,
}

impl State {
    fn of(text: String) -> Self {
        Self {
            key: text.clone(),
            text,
            lasting: LASTING,
        }
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        // The same text is never logged twice in a row, even if the keys differ.
        self.key == other.key || self.text == other.text
    }
}

/// Words the log lines according to the peer's options.
#[derive(Debug)]
struct Formatter {
    full_ids: bool,
    /// Whether this peer was given a ticket.
    invited: bool,
    /// The command that starts another peer of its group.
    another: String,
    /// Why this peer only joins, if its options do not make that obvious.
    join_reason: Option<String>,
}

impl Formatter {
    /// Describes the group's state on this peer: what the peer waits for, or that it is ready.
    fn state(&self, status: &GroupStatus) -> State {
        let stall = status.stall();
        let Some(stall) = stall.filter(|stall| stall.cause != StallReason::Lagging) else {
            if quorate::unstable::is_replaying(status) {
                return State::of(REPLAYING.to_owned());
            }
            return State::of(self.ready(status));
        };
        if status.genesis.is_none() && matches!(stall.refused, Some((_, CloseCode::NotAdmitted))) {
            return State::of("waiting to be admitted to the group".to_owned());
        }
        if status.genesis.is_some() && !matches!(stall.cause, StallReason::CatchingUp { .. }) {
            // The library logs this problem. The next `ready` is news after it.
            return State {
                lasting: ADMISSION,
                ..State::default()
            };
        }
        let alone = stall.cause == StallReason::NobodyInSight;
        let linked = status.peers.iter().any(|peer| peer.link == LinkState::Up);
        if let Some(reason) = &self.join_reason
            && (alone || matches!(stall.cause, StallReason::NoGroup { .. }))
        {
            return State::of(reason.clone());
        }
        let text = match &stall.cause {
            _ if stall.refused.is_some() => stall.to_string(),
            _ if status.stepped_aside => STEPPED_ASIDE.to_owned(),
            StallReason::NobodyInSight | StallReason::NoGroup { .. } => match status.form {
                Bootstrap::Join if self.invited && !linked => INVITED.to_owned(),
                Bootstrap::Join => format!(
                    "waiting for a group to join: start one with `{}`, or join a remote one with \
                     --peer TICKET",
                    self.another
                ),
                _ if alone => LOOKING.to_owned(),
                _ => "waiting for a discovered peer to add this one to its group; if this \
                    persists, run `quorate status`"
                    .to_owned(),
            },
            StallReason::Founding { wanted, here } if here >= wanted => {
                "bootstrapping the group".to_owned()
            }
            StallReason::Founding { wanted, here } => format!(
                "waiting to bootstrap: {here} of {wanted} peers are connected; start the others \
                 with `{} --expect {wanted}`",
                self.another
            ),
            _ => without_no_time(&stall.to_string()),
        };
        // The key leaves out progress counts and durations, which change all the time.
        let about = match &stall.cause {
            StallReason::CatchingUp { phase, .. } => format!("{phase:?}"),
            StallReason::NoGroup { .. } => String::new(),
            cause => format!("{cause:?}"),
        };
        State {
            key: format!("{about} {:?} {}", stall.refused, stall.help()),
            text,
            lasting: match stall.cause {
                StallReason::NoGroup { .. } => ADMISSION,
                _ => LASTING,
            },
        }
    }

    fn ready(&self, status: &GroupStatus) -> String {
        let leads = match status.leader {
            Some(leader) if !status.is_leader() => {
                format!("{} is the leader", self.peer(leader.peer))
            }
            _ => "this peer is the leader".to_owned(),
        };
        let configuration = &status.configuration;
        let voters = words::count(configuration.voters.len() as u64, "voter");
        let learners = match configuration.learners.len() {
            0 => String::new(),
            n => format!(" and {}", words::count(n as u64, "learner")),
        };
        let me = if status.is_learner() {
            ", including this peer"
        } else {
            ""
        };
        format!(
            "ready: {leads} in term {}; {voters}{learners}{me}",
            status.term.0
        )
    }

    fn peer(&self, peer: PeerId) -> String {
        words::id(&peer.to_string(), self.full_ids).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_of_zero_is_omitted_with_its_comma() {
        let texts = [
            ("no leader for 0 s; wait", "no leader; wait"),
            (
                "no voter is known, for 0 s; start",
                "no voter is known; start",
            ),
            ("no leader for 10 s; wait", "no leader for 10 s; wait"),
        ];
        for (text, told) in texts {
            assert_eq!(without_no_time(text), told);
        }
    }
}
