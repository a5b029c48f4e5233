//! One-line descriptions of a peer's inputs and effects, in the words of the Raft paper.
//!
//! The diagram truncates a line at its right edge, so each description starts with what matters
//! most. Equal descriptions are folded into one row, so a description omits counters that differ
//! between otherwise equal heartbeats.

use bytes::Bytes;
use quorate_core::{
    Body, ClientOp, DiskWrite, Effect, Entry, Event, Freshness, GroupEvent, Input, Lane, LinkId,
    PeerInput, RequestId, StateDone, StateOp, Verdict,
    wire::{self, Control, Message, Replication},
};

use crate::{
    scenario::member_op::verb,
    util::text::{Text, counted, list, text},
};

/// Entries of a batch that are described one by one.
const ENTRIES: usize = 4;

/// Describes an input. `remote` names the other end of a link.
pub(crate) fn input(input: &Input, remote: &dyn Fn(LinkId) -> String) -> String {
    match input {
        Input::Found(peer) => text!("discovers {}", peer),
        Input::Lost(peer) => text!("loses the address of {}", peer),
        Input::LinkUp { peer, .. } => text!("link to {} is up", peer),
        Input::LinkDown { link, code } => match code {
            Some(code) => text!("link to {} is closed: {}", remote(*link), code),
            None => format!("link to {} is lost", remote(*link)),
        },
        Input::DialFailed(peer) => text!("dial to {} fails", peer),
        Input::Frame { link, lane, bytes } => {
            format!("<- {} {}", remote(*link), frame(*lane, bytes))
        }
        Input::Disk { id, result } => match result {
            Ok(()) => format!("disk {} done", id.0),
            Err(error) => format!("disk {} fails: {error}", id.0),
        },
        Input::Space { enough: true } => "disk space is sufficient".to_owned(),
        Input::Space { enough: false } => "disk space is low".to_owned(),
        Input::Cold(group) => text!("asked to relocate the log of {}", group),
        Input::State { done, .. } => done.text(),
        Input::Open(_) => "opens a group".to_owned(),
        Input::Founder(_) => "holds the bootstrap lock".to_owned(),
        Input::Client { request, op, .. } => text!("<- {} {}", request, op),
        Input::Wake => "timer fires".to_owned(),
    }
}

/// Describes a request of an operator or a backup. Returns `None` for other inputs, because
/// measurements are too frequent to show.
pub(crate) fn request(input: &PeerInput) -> Option<String> {
    Some(match input {
        PeerInput::SetMemberProfile { profile, .. } => {
            let (priority, interval) = (profile.leader_priority, profile.digest_interval);
            let millis = interval.unwrap_or_default().as_millis();
            format!("<- leader priority {priority}, digest interval {millis} ms")
        }
        PeerInput::ChangeMember { change, .. } => {
            format!("<- {} {}", verb(change.change), change.peer.text())
        }
        PeerInput::QueryMembers { .. } => "<- list members".to_owned(),
        PeerInput::CheckpointCost { bytes, .. } => format!("<- a checkpoint wrote {bytes} bytes"),
        PeerInput::HoldLog {
            after, max_bytes, ..
        } => {
            format!("<- hold the log after {}, up to {max_bytes} bytes", after.0)
        }
        PeerInput::Admission { admission, .. } => {
            let (revision, secrets) = (admission.policy.revision, admission.secrets.len());
            format!("<- admission of revision {revision}, secrets {secrets}")
        }
        PeerInput::AdmissionSaved { saved, .. } => {
            format!("<- admission of revision {} is stored", saved.revision)
        }
        _ => return None,
    })
}

/// Describes an effect. `remote` names the other end of a link.
pub(crate) fn effect(effect: &Effect, remote: &dyn Fn(LinkId) -> String) -> String {
    match effect {
        Effect::Dial(peer) => text!("dials {}", peer),
        Effect::Close { link, code } => text!("closes link to {}: {}", remote(*link), code),
        Effect::Authenticated(link) => format!("authenticates {}", remote(*link)),
        Effect::Send {
            link,
            lane,
            frame: bytes,
        } => format!("-> {} {}", remote(*link), frame(*lane, bytes)),
        Effect::Disk(op) => text!("disk {}: {}", op.id.0, op.write),
        Effect::State { op, .. } => op.text(),
        Effect::Reply { request, reply } => text!("-> {} {}", request, reply),
        Effect::Remember(boots) => {
            format!("records boots of {}", list(boots.iter().map(|it| it.0)))
        }
        Effect::EndIncarnation => "ends its incarnation".to_owned(),
        Effect::Event(event) => event.text(),
        Effect::Mark(name) => format!("* {name}"),
    }
}

/// Describes the messages in a frame.
pub(crate) fn frame(lane: Lane, frame: &Bytes) -> String {
    let decoded = match lane {
        Lane::Control => wire::decode_control(frame).map(|messages| {
            let texts: Vec<String> = messages.iter().map(Text::text).collect();
            match texts.is_empty() {
                true => format!("extension message of {} bytes", frame.len()),
                false => texts.join("; "),
            }
        }),
        _ if quorate_core::unstable::is_fragment(frame) => {
            Ok(format!("fragment of {} bytes", frame.len()))
        }
        Lane::Entries(_) => match wire::decode_replication(frame.clone()) {
            Ok((_, message)) => Ok(message.text()),
            Err(_) => quorate_core::unstable::decode_relayed(frame.clone()).map(|it| match it {
                Some((_, it)) => {
                    format!("{} relayed entries after {}", it.entries.len(), it.previous)
                }
                None => format!("tunneled frame or padding of {} bytes", frame.len()),
            }),
        },
        Lane::Bulk => wire::decode_bulk(frame.clone())
            .map(|it| format!("snapshot chunk at {}, {} bytes", it.anchor, it.chunk.len()))
            .or_else(|_| wire::decode_replication(frame.clone()).map(|(_, it)| it.text())),
    };
    decoded.unwrap_or_else(|error| format!("malformed frame of {} bytes: {error}", frame.len()))
}

/// Shows a replication stream by the last digits of its id.
fn stream(id: u64) -> String {
    format!("stream {:04x}", id & 0xffff)
}

fn either(condition: bool, yes: &str, no: &str) -> String {
    if condition { yes } else { no }.to_owned()
}

fn entries(entries: &[Entry]) -> String {
    let mut text = counted(entries.len(), "entry");
    for entry in entries.iter().take(ENTRIES) {
        text += &text!(" [{}: {}]", entry.term, entry.body);
    }
    text
}

impl Text for RequestId {
    fn text(&self) -> String {
        format!("op{}", self.0 & 0xffff_ffff)
    }
}

impl Text for Body {
    fn text(&self) -> String {
        match self {
            Self::Noop => "no-op".to_owned(),
            Self::Configuration(configuration) => configuration.text(),
            Self::Command(command) => format!("{} bytes", command.len()),
            Self::Named(command) => text!("{}, {} bytes", command.client, command.bytes.len()),
            Self::Register { .. } => "client registration".to_owned(),
            Self::Marker(_) => "snapshot marker".to_owned(),
            Self::Dissolve { into } => text!("dissolve into {}", into),
            Self::Upgrade { version } => format!("upgrade to version {version}"),
        }
    }
}

impl Text for ClientOp {
    fn text(&self) -> String {
        match self {
            Self::Write { command, .. } => format!("write of {} bytes", command.bytes.len()),
            Self::Register { .. } => "register a client".to_owned(),
            Self::Read { freshness, .. } => match freshness {
                Freshness::AtLeast(cursor) => format!("read at or after {cursor}"),
                Freshness::Linearizable => "linearizable read".to_owned(),
            },
            Self::Transfer { to: None, .. } => "transfer leadership".to_owned(),
            Self::Transfer { to, .. } => text!("transfer leadership to {}", to),
            Self::Leave { dissolve, .. } => either(*dissolve, "leave or dissolve", "leave"),
            Self::Checkpoint { .. } => "write a checkpoint".to_owned(),
        }
    }
}

impl Text for Replication {
    fn text(&self) -> String {
        match self {
            Self::Append(append) => text!(
                "AppendEntries {}, after {}, commit {}, {}",
                append.term,
                append.previous,
                append.commit.0,
                entries(&append.entries)
            ),
            Self::Forward(it) => {
                let proposals = counted(it.proposals.len(), "proposal");
                text!("forward {proposals}, {}", it.term)
            }
            Self::Outcomes(it) => text!("{}, {}", counted(it.outcomes.len(), "outcome"), it.term),
            Self::Replayed(it) => text!("replay after {}, {}", it.previous, entries(&it.entries)),
        }
    }
}

impl Text for Control {
    fn text(&self) -> String {
        match self {
            Self::Group(envelope) => envelope.message.text(),
            Self::Hello(hello) => format!(
                "hello, incarnation {:x}, boot {}",
                hello.incarnation.0 & 0xffff,
                hello.lineage.present().number
            ),
            Self::Prove(_) => "key proof".to_owned(),
            Self::Disowned(known) => format!("stale data directory: boot {} exists", known.number),
            Self::Taken => "boot confirmed".to_owned(),
        }
    }
}

impl Text for Message {
    fn text(&self) -> String {
        raft_message(self)
            .or_else(|| membership_message(self))
            .or_else(|| sync_message(self))
            .unwrap_or_else(|| "another message".to_owned())
    }
}

fn raft_message(message: &Message) -> Option<String> {
    use Message::*;
    let vote = |granted: &bool| either(*granted, "granted", "denied");
    Some(match message {
        PreVote { term, last } => text!("PreVote {}, last {last}", term),
        PreVoted { asked, granted, .. } => text!("pre-vote {}, {}", vote(granted), asked),
        Vote { term, last } => text!("RequestVote {}, last {last}", term),
        Voted { term, granted } => text!("vote {}, {}", vote(granted), term),
        Heartbeat {
            term, run, commit, ..
        } => text!("heartbeat {}, commit {}, {}", term, commit.0, stream(*run)),
        Ack {
            term, run, matched, ..
        } => text!("ack {}, {}, {}", matched, term, stream(*run)),
        Committed { term, run, commit } => text!("commit {}, {}, {}", commit, term, stream(*run)),
        Reject {
            term,
            run,
            previous,
            hint,
        } => text!(
            "reject after {previous}, hint {hint}, {}, {}",
            term,
            stream(*run)
        ),
        Behind { term, first, .. } => text!("snapshot needed: log starts at {}, {}", first, term),
        StageFrom { term, anchor, .. } => text!("stage entries after {anchor}, {}", term),
        Staged { term, upto, .. } => text!("staged up to {}, {}", upto, term),
        TimeoutNow { term } => text!("TimeoutNow {}", term),
        Transfer { term, to } => text!("transfer leadership, {}, target {}", term, to),
        TransferRefused { to, .. } => text!("transfer refused, target {}", to),
        ReadIndex { .. } => "ReadIndex".to_owned(),
        ReadAt { index: None, .. } => "ReadIndex refused".to_owned(),
        ReadAt { index, .. } => text!("read at {}", index),
        Refer(_) => "delegated AppendEntries".to_owned(),
        FetchEntries { previous, last } => format!("fetch entries after {previous} up to {last}"),
        _ => return None,
    })
}

fn membership_message(message: &Message) -> Option<String> {
    use Message::*;
    Some(match message {
        Standing(status) => text!("status: leader {}", status.leader),
        Propose(genesis) => text!("bootstrap {} with {}", genesis.id(), list(&genesis.voters)),
        Accept(genesis) => text!("accept {}", genesis),
        Refuse(genesis) => text!("refuse {}", genesis),
        Met { genesis, used } => {
            text!(
                "split brain with {}, {}",
                genesis,
                either(*used, "used", "empty")
            )
        }
        Dissolved { genesis, into } => text!("{} dissolved into {}", genesis, into),
        Join { member } => text!("join request of {}", member),
        Leave { member, .. } => text!("leave request of {}", member),
        Left { member, index, .. } => text!("{} removed at {}", member, index),
        _ => return None,
    })
}

fn sync_message(message: &Message) -> Option<String> {
    use Message::*;
    Some(match message {
        SnapshotRequest { have, .. } => format!("snapshot request, has {have}"),
        SnapshotRefused { reason, .. } => text!("snapshot refused: {}", reason),
        Offer { anchor, digest, .. } => text!("snapshot offer at {anchor}, digest {}", digest),
        Authorize { anchor, .. } => format!("authorize the snapshot at {anchor}"),
        Authorized { anchor, good, .. } => {
            format!(
                "snapshot at {anchor} {}",
                either(*good, "authorized", "rejected")
            )
        }
        Fetch { fetch, anchor, .. } => format!("fetch {fetch} of the snapshot at {anchor}"),
        FetchRefused { fetch, reason, .. } => text!("fetch {fetch} refused: {}", reason),
        Digests { anchor, stated, .. } => {
            let stated = stated.iter().map(|it| text!("{} has {}", it.0, it.1));
            format!("digests at {anchor}: {}", list(stated))
        }
        Holds { anchor, ranks, .. } => {
            format!("has {} at {anchor}", counted(ranks.len(), "snapshot range"))
        }
        _ => return None,
    })
}

impl Text for DiskWrite {
    fn text(&self) -> String {
        match self {
            Self::Ballot(hard_state) => hard_state.text(),
            Self::Genesis(genesis) => text!("start {}", genesis.id()),
            Self::Refuse(genesis) => text!("refuse {}", genesis),
            Self::Dissolve { genesis, into } => text!("dissolve {} into {}", genesis, into),
            Self::Taken => "boot confirmed".to_owned(),
            Self::Whole => "clear the vote floor".to_owned(),
            Self::Append {
                previous,
                entries: batch,
            } => format!("append after {previous}, {}", entries(batch)),
            Self::CopyForward { base, entries } => {
                format!(
                    "relocate {} after {}",
                    counted(entries.len(), "entry"),
                    base.cursor
                )
            }
            Self::Base { base, keep, .. } => {
                format!(
                    "{} {base}",
                    either(*keep, "compact up to", "reset the log to")
                )
            }
        }
    }
}

impl Text for StateOp {
    fn text(&self) -> String {
        match self {
            Self::Begin { genesis } => text!("load the state of {}", genesis),
            Self::Apply {
                first,
                entries: batch,
                ..
            } => format!("apply from {first}, {}", entries(batch)),
            Self::Checkpoint { anchor } => format!("write a checkpoint at {anchor}"),
            Self::Recall { names } => text!("look up {}", names),
            Self::Cut { anchor } => format!("take a snapshot at {anchor}"),
            Self::Hash { anchor } => format!("hash the snapshot at {anchor}"),
            Self::Weigh { anchor } => format!("measure the snapshot at {anchor}"),
            Self::Forget { anchor } => format!("drop the snapshot at {anchor}"),
            Self::Sweep => "free dropped nodes".to_owned(),
            Self::Read { fetch, anchor, .. } => format!("read fetch {} at {anchor}", fetch.0),
            Self::Gather { .. } => "index local nodes".to_owned(),
            Self::Restore { anchor, .. } => format!("restore the snapshot at {anchor}"),
            Self::Verify { fetch, .. } => format!("verify fetch {}", fetch.0),
            Self::Install { .. } => "install the snapshot".to_owned(),
            Self::Abandon { .. } => "abandon the restore".to_owned(),
        }
    }
}

impl Text for StateDone {
    fn text(&self) -> String {
        match self {
            Self::Applied { last, .. } => format!("applied up to {last}"),
            Self::Begun { restored, .. } => match restored {
                Some(restored) => format!("loaded the checkpoint at {}", restored.anchor),
                None => "loaded an empty state".to_owned(),
            },
            Self::Checkpointed { anchor, kept } => {
                format!(
                    "checkpoint at {anchor} {}",
                    either(*kept, "written", "failed")
                )
            }
            Self::Recalled { recalled } => {
                format!("looked up: {}", list(recalled.iter().map(|it| &it.1)))
            }
            Self::Cut { anchor, items, .. } => format!("snapshot at {anchor} has {items} items"),
            Self::NotCut { anchor } => format!("no snapshot taken at {anchor}"),
            Self::Hashed { anchor, digest } => text!("digest at {anchor}: {}", digest),
            Self::Weighed { anchor, pinned } => text!("bytes pinned at {anchor}: {}", pinned),
            Self::Swept { .. } => "freed dropped nodes".to_owned(),
            Self::Failed { at, text } => format!("apply failed at {at}: {text}"),
            Self::Read { fetch, items, .. } => format!("fetch {} has {items} items", fetch.0),
            Self::Gathered { .. } => "indexed local nodes".to_owned(),
            Self::Verified { fetch, verdict, .. } => match verdict {
                Verdict::Wrong { reason } => format!("fetch {} is invalid: {reason}", fetch.0),
                _ => format!("fetch {} is valid", fetch.0),
            },
            Self::Installed { restored, .. } => match restored {
                Some(restored) => format!("installed the snapshot at {}", restored.anchor),
                None => "install failed".to_owned(),
            },
        }
    }
}

impl Text for Event {
    fn text(&self) -> String {
        match self {
            Self::PeerUp { peer } => text!("{} is connected", peer),
            Self::PeerDown { peer, .. } => text!("{} is disconnected", peer),
            Self::PeerRefused { peer, code } => text!("{} is refused: {}", peer, code),
            Self::IncarnationEnded => "incarnation ended".to_owned(),
            Self::Group { event, .. } => event.text(),
            _ => "another event".to_owned(),
        }
    }
}

impl Text for GroupEvent {
    fn text(&self) -> String {
        use GroupEvent::*;
        match self {
            Formed { genesis } => text!("is in {}", genesis),
            Dissolved { genesis, into } => text!("{} dissolved into {}", genesis, into),
            Conflict { other } => text!("split brain with {}", other),
            LeaderChanged { term, leader } => text!("leader of {}: {}", term, leader),
            RoleChanged { term, role } => text!("becomes {} in {}", role, term),
            ConfigurationChanged {
                configuration,
                committed,
            } => text!(
                "{} {}",
                either(*committed, "committed", "uses"),
                configuration
            ),
            Upgraded { version } => format!("upgraded to version {version}"),
            CannotRun { version, runs } => format!("cannot run version {version}, only {runs}"),
            Left => "has left the group".to_owned(),
            Checkpointed { anchor } => format!("checkpoint at {anchor} is durable"),
            SnapshotCut { anchor, .. } => format!("took a snapshot at {anchor}"),
            SnapshotForgotten { anchor } => format!("dropped the snapshot at {anchor}"),
            FetchRefused { peer, reason } => text!("fetch refused, {}: {}", peer, reason),
            SessionStarted { .. } => "starts to catch up".to_owned(),
            RestoreStarted { anchor, .. } => format!("starts to restore at {anchor}"),
            RestoreProgress {
                verified, total, ..
            } => format!("restore progress {verified} of {total}"),
            RangeRestored { from, start, end } => text!("got items {start}..{end} from {}", from),
            Replayed { from, entries, .. } => text!("replayed {entries} entries from {}", from),
            ProviderSetAside { peer, reason } => text!("backs off from {}: {}", peer, reason),
            Restored { anchor, .. } => format!("restored the snapshot at {anchor}"),
            CaughtUp { applied, .. } => format!("caught up at {applied}"),
            Diverged { anchor, peer } => text!("digest at {anchor} differs from that of {}", peer),
            InDoubt { anchor, .. } => format!("suspects that its state diverged at {anchor}"),
            DoubtLifted => "divergence cleared".to_owned(),
            CommittedTruncationRefused { peer } => {
                text!("refuses to truncate committed entries for {}", peer)
            }
            StateLost { at, text } => format!("lost its state at {at}: {text}"),
            Poisoned { reason } => format!("is poisoned: {reason}"),
            _ => "another event".to_owned(),
        }
    }
}
