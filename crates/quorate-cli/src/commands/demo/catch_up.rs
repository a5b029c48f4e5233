//! The demo's catch-up: a late peer restores from all the others while writes continue.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use futures::{Stream, StreamExt, stream};
use quorate::{
    Cursor, Event, EventsClosed, EventsLagged, GroupEvent, PeerId, Refusal, testing::Cluster,
};

use crate::base::words;

use super::{
    Demo,
    console::{count, rate, span},
    millis, name,
    report::{Anchor, Provider},
    writers::Writers,
};

/// How long the catch-up may make no progress.
const STALL: Duration = Duration::from_secs(60);

/// An event with the number of the peer it happened on.
type PeerEvent = (usize, Result<Event, EventsLagged>);

/// What is known of the catch-up so far.
#[derive(Debug)]
struct Watch {
    late: usize,
    began: Instant,
    /// The number of live writes that were acknowledged before the catch-up began.
    before: u64,
    /// When the restore began.
    restoring: Option<Instant>,
    /// Items of the snapshot.
    total: u64,
    /// Items and bytes by provider.
    received: BTreeMap<PeerId, (u64, u64)>,
    /// The peers that have taken a snapshot, by the snapshot's cursor.
    cut: BTreeMap<Cursor, BTreeSet<usize>>,
    restored: Option<Cursor>,
    leader_killed: bool,
    provider_killed: bool,
}

impl Demo {
    /// Adds a peer with an empty state, and reports its progress until it has caught up. Returns
    /// the peer's number.
    pub(super) async fn catch_up(
        &mut self,
        cluster: &mut Cluster,
        writers: &Writers,
    ) -> anyhow::Result<usize> {
        let others = watch_initial_peers(cluster).await?;
        let began = Instant::now();
        let before = writers.acknowledged();
        let late = cluster.add().await?;
        let own = cluster.events(late).map(move |event| (late, event));
        let mut told = stream::select(own, others);
        self.console.step(format!(
            "peer {} joins with an empty state, while writes continue through {} peers",
            name(cluster.peer(late)),
            self.args.peers
        ));
        let mut watch = Watch::new(late, began, before);
        loop {
            let next = tokio::time::timeout(STALL, told.next()).await;
            let next =
                next.with_context(|| format!("the catch-up made no progress for {}", span(STALL)))?;
            let (peer, event) = next.context("the late peer stopped")?;
            // Events that were dropped because this reader lagged only cost console output.
            let Ok(Event::Group { event, .. }) = event else {
                continue;
            };
            if peer != late {
                self.on_initial_peer_event(cluster, &mut watch, peer, &event);
            } else if self.on_late_peer_event(cluster, &mut watch, event)? {
                break;
            }
        }
        self.console.end_progress();
        self.conclude(cluster, &watch, writers)?;
        Ok(late)
    }

    /// Handles one event of an initial peer.
    fn on_initial_peer_event(
        &self,
        cluster: &Cluster,
        watch: &mut Watch,
        peer: usize,
        event: &GroupEvent,
    ) {
        match event {
            GroupEvent::SnapshotCut { anchor, items } => {
                let cut = watch.cut.entry(*anchor).or_default();
                cut.insert(peer);
                if cut.len() == cluster.living().len() - 1 {
                    self.console.step(format!(
                        "all {} peers took a snapshot at cursor {anchor}, the request's position \
                         in the log: {} items",
                        cut.len(),
                        count(*items)
                    ));
                }
            }
            GroupEvent::RoleChanged { term, role } if *role == quorate::Role::Leader => {
                self.console.step(format!(
                    "peer {} is the leader in term {}",
                    self.name_of(cluster, peer),
                    term.0
                ));
            }
            _ => {}
        }
    }

    /// Handles one event of the late peer. Returns true once the peer has caught up.
    fn on_late_peer_event(
        &mut self,
        cluster: &mut Cluster,
        watch: &mut Watch,
        event: GroupEvent,
    ) -> anyhow::Result<bool> {
        match event {
            GroupEvent::SessionStarted { .. } => {
                self.console.step(format!(
                    "the log is already compacted, so the new peer requests a snapshot ({} after \
                     it started)",
                    span(watch.began.elapsed())
                ));
            }
            GroupEvent::RestoreStarted { .. } => self.report_restore(watch, &event),
            GroupEvent::RestoreProgress {
                from,
                items,
                bytes,
                verified,
                total,
                ..
            } => {
                let received = watch.received.entry(from).or_default();
                received.0 += items;
                received.1 += bytes;
                self.console.progress(verified, total);
                self.console.lanes(&watch.received);
                self.kill(cluster, watch, from, verified, total);
            }
            GroupEvent::ProviderSetAside { peer, reason } => {
                self.console.step(format!(
                    "backing off from provider {}: {}",
                    peer.short(),
                    refusal_text(reason)
                ));
            }
            GroupEvent::Restored { anchor, .. } => {
                watch.restored = Some(anchor);
                self.report_providers(watch, anchor);
            }
            GroupEvent::CaughtUp { applied, .. } => {
                self.console.step(format!(
                    "the new peer has applied up to cursor {applied} and follows the live log, {} \
                     after it started",
                    span(watch.began.elapsed())
                ));
                return Ok(true);
            }
            _ => {}
        }
        Ok(false)
    }

    fn report_restore(&mut self, watch: &mut Watch, event: &GroupEvent) {
        let GroupEvent::RestoreStarted {
            anchor,
            items,
            bytes,
            providers,
            confirmed,
            ..
        } = event
        else {
            return;
        };
        watch.restoring = Some(Instant::now());
        watch.total = *items;
        let sure = match confirmed {
            true => "confirmed by a majority",
            false => "stated by the leader",
        };
        self.console.step(format!(
            "restoring the snapshot at cursor {anchor}: {} items, {}; {providers} peers offer it \
             so far, and its digest is {sure}",
            count(*items),
            words::size(*bytes)
        ));
        self.console.progress(0, *items);
    }

    fn report_providers(&mut self, watch: &Watch, anchor: Cursor) {
        self.console.end_progress();
        let took = watch.restoring.map(|at| at.elapsed()).unwrap_or_default();
        self.console.step(format!(
            "verified and installed the snapshot at cursor {anchor}: {} items from {} peers in {} \
             ({})",
            count(watch.total),
            watch.received.len(),
            span(took),
            rate(watch.total, took)
        ));
        for (peer, (items, bytes)) in &watch.received {
            self.console.detail(format!(
                "peer {} sent {} items, {}",
                peer.short(),
                count(*items),
                words::size(*bytes)
            ));
        }
    }

    /// Kills the peers that `--kill-leader` and `--kill-provider` ask for, each once: the current
    /// leader, if there is one, and the follower `from`, which has just sent a part of the
    /// snapshot.
    fn kill(
        &self,
        cluster: &mut Cluster,
        watch: &mut Watch,
        from: PeerId,
        verified: u64,
        total: u64,
    ) {
        let leads = |i: &usize| cluster.peer(*i).group.status().is_leader();
        let leader = cluster.living().into_iter().find(leads);
        let provider = cluster.number_of(from).filter(|from| Some(*from) != leader);
        let (leader_dead, provider_dead) = (&mut watch.leader_killed, &mut watch.provider_killed);
        let wanted = [
            (self.args.kill_leader, leader_dead, leader, "the leader"),
            (
                self.args.kill_provider,
                provider_dead,
                provider,
                "a provider",
            ),
        ];
        for (wanted, done, peer, role) in wanted {
            let Some(peer) = peer.filter(|_| wanted && !*done) else {
                continue;
            };
            let who = name(cluster.peer(peer));
            cluster.kill(peer);
            *done = true;
            self.console.step(format!(
                "killed {role}, peer {who}, at {} of {} items",
                count(verified),
                count(total)
            ));
        }
    }

    fn conclude(
        &mut self,
        cluster: &Cluster,
        watch: &Watch,
        writers: &Writers,
    ) -> anyhow::Result<()> {
        let report = &mut self.report;
        report.catch_up_ms = millis(watch.began.elapsed());
        report.writes_during_catch_up = writers.acknowledged() - watch.before;
        report.providers = watch
            .received
            .iter()
            .map(|(peer, (items, bytes))| Provider {
                peer: peer.to_string(),
                items: *items,
                bytes: *bytes,
            })
            .collect();
        self.console.detail(format!(
            "{} writes were acknowledged meanwhile",
            count(self.report.writes_during_catch_up)
        ));
        let Some(anchor) = watch.restored else {
            bail!(
                "peer {} caught up without a snapshot, so the demo did not test a restore",
                name(cluster.peer(watch.late))
            );
        };
        self.report.anchor = Anchor {
            term: anchor.term.0,
            index: anchor.index.0,
        };
        let (leader, provider) = (watch.leader_killed, watch.provider_killed);
        if (self.args.kill_leader && !leader) || (self.args.kill_provider && !provider) {
            bail!(
                "the catch-up finished before the requested peers were killed: use more --entries"
            );
        }
        Ok(())
    }

    fn name_of(&self, cluster: &Cluster, peer: usize) -> String {
        match cluster.living().contains(&peer) {
            true => name(cluster.peer(peer)),
            false => format!("number {}", peer + 1),
        }
    }
}

impl Watch {
    fn new(late: usize, began: Instant, before: u64) -> Self {
        Self {
            late,
            began,
            before,
            restoring: None,
            total: 0,
            received: BTreeMap::new(),
            cut: BTreeMap::new(),
            restored: None,
            leader_killed: false,
            provider_killed: false,
        }
    }
}

/// Merges the events of the initial peers. The stream continues when a peer is killed.
async fn watch_initial_peers(
    cluster: &Cluster,
) -> Result<impl Stream<Item = PeerEvent> + Unpin + use<>, EventsClosed> {
    let mut all = stream::SelectAll::new();
    for i in cluster.living() {
        let events = cluster.peer(i).group.events().await?;
        all.push(events.map(move |event| (i, event)));
    }
    Ok(all)
}

/// Says why the late peer stopped using a provider.
fn refusal_text(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::UnknownAnchor => "it does not have the snapshot",
        Refusal::EmptyRange | Refusal::OutOfRange => "it rejected the requested range",
        Refusal::Busy => "it is busy",
        Refusal::NotLeader => "it is not the leader",
        Refusal::TimedOut => "it did not respond in time",
        Refusal::WrongChunk => "its data failed verification",
    }
}
