//! A server from the opening of its group to its end.

use std::{sync::Arc, time::Duration};

use quorate::{
    Group, GroupStatus,
    backup::Backup,
    unstable::{
        LEAVE_ON_CLOSE_TIME,
        problems::{add_source, dependent_members, must_start_first},
    },
    with_causes,
};
use quorate_env::unstable::is_simulated;
use quorate_http::Server;
use tokio::{sync::watch, task::JoinSet};

use super::{
    backup, banner, default_dir, discovery,
    event_log::EventLog,
    options::UpArgs,
    problems::OwnProblems,
    recovery,
    rescue::Rescue,
    start::{Peer, RESTART},
    stop::{StopRequests, check_end, wait_for_stop},
};
use crate::{
    base::outcome::{Code, Failure},
    peer::stored_secret,
    platform::allocator,
};

/// The tasks of the program.
pub(super) type Tasks = JoinSet<Result<(), quorate::Error>>;

/// A peer with its group and everything that runs beside that.
pub(super) struct Running {
    pub(super) peer: Peer,
    pub(super) backup: Option<Arc<Backup>>,
    group: Group<()>,
    rescue: Rescue,
    log: EventLog,
    _problems: Arc<OwnProblems>,
    background: JoinSet<()>,
}

impl Running {
    /// Starts to answer joiners, to back up, and to watch for a loss of the data directory.
    pub(super) async fn start(mut peer: Peer, group: Group<()>) -> Result<Self, Failure> {
        let (args, network) = (&peer.args, &peer.network);
        stored_secret::keep(network, &peer.secret)?;
        // The server knows no credential other than the group's own invitations.
        group.access().admit(peer.secret, |_, _| async { false });
        if let Some(slot) = peer.slot.take() {
            slot.keep_while_joining(&group);
        }
        let backup = backup::start(peer.backup.take(), args, network, &group, &peer.secret).await?;
        let problems = Arc::new(OwnProblems {
            group: group.clone(),
            join_reason: peer.policy.reason.clone(),
            backup_off: backup::check_omitted(args, network)?,
            rescue: watch::Sender::default(),
        });
        add_source(&group, problems.clone());
        let mut background = JoinSet::new();
        if !is_simulated() {
            let policy = peer.policy.clone();
            background.spawn(discovery::monitor(network.clone(), group.clone(), policy));
        }
        Ok(Self {
            rescue: Rescue::start(&peer, &group, &problems),
            log: EventLog::new(group.clone(), args, peer.policy.reason.clone()),
            peer,
            backup,
            group,
            _problems: problems,
            background,
        })
    }

    /// Starts to answer for `--lan-name`. The HTTP server must be serving.
    pub(super) fn answer_for_name(&mut self) {
        let args = &self.peer.args;
        let task = args.pages.answer_for_name(&self.group, args.http);
        if let Some(task) = task.filter(|_| !is_simulated()) {
            self.background.spawn(task);
        }
    }

    /// Prints the banner, and logs what the start has found.
    pub(super) async fn report_start(
        &mut self,
        url: &str,
        stop: &mut StopRequests,
    ) -> Result<(), Failure> {
        let Peer {
            args,
            network,
            secret,
            ..
        } = &self.peer;
        stop.interruptible(network.wait_for_relay()).await;
        if stop.owns_process() {
            self.background
                .spawn(allocator::end_huge_pages(self.group.when()));
            let memory = quorate::unstable::memory(network).clone();
            self.background.spawn(allocator::adapt_purge_delay(memory));
        }
        if args.json || (stop.owns_process() && args.program.has_banner) {
            let is_closed = self.group.access().status().closed;
            banner::print(args, network, &network.ticket(*secret), url, is_closed)?;
        } else {
            self.log.line(format!("serving at {url}"));
        }
        let restored = self.peer.restored.join(" ");
        if !restored.is_empty() {
            self.log.line(format!(
                "using options from the last start: {restored} (--reset-discovery forgets them)"
            ));
        }
        if let Some(found) = network.recovery() {
            recovery::report(found, &self.log);
        }
        if !self.peer.is_secret_given && args.data_dir.is_none() {
            default_dir::name_others(network, secret, &self.log);
        }
        Ok(())
    }

    /// Waits for a reason to stop, and stops.
    pub(super) async fn finish(
        self,
        server: Server,
        mut tasks: Tasks,
        mut stop: StopRequests,
    ) -> Result<(), Failure> {
        let (mut log, network) = (self.log, self.peer.network);
        tokio::select! {
            biased;
            () = stop.next() => log.line("stopping; press Ctrl-C again to stop immediately"),
            () = server.left() => log.line("this peer left the group; stopping"),
            () = log.run() => log.line(match log.failure {
                Some(_) => "stopping",
                None => "the peer has stopped",
            }),
            failure = first_failure(&mut tasks) => {
                log.line("stopping");
                log.failure = Some(failure);
            }
        }
        tasks.abort_all();
        let before = self.group.status();
        // The network stops last, so that the requests in flight still find a peer.
        let stopping = Box::pin(async {
            server.shutdown().await;
            backup::stop(self.backup.as_deref()).await;
            network.close().await;
            tasks.shutdown().await;
        });
        let extra = if self.peer.args.role.leave_on_stop {
            LEAVE_ON_CLOSE_TIME
        } else {
            Duration::ZERO
        };
        let stopped = wait_for_stop(self.rescue.finish(), stopping, extra, stop.next()).await;
        log_vote(&log, &self.peer.args, &before, &self.group.status());
        log.line(stopped);
        // A peer that has stopped by itself makes its tasks fail too.
        check_end(&network)?;
        log.failure.map_or(Ok(()), Err)
    }
}

/// Logs what the vote of this peer means for the others, from its status before and after its stop.
fn log_vote(log: &EventLog, args: &UpArgs, before: &GroupStatus, after: &GroupStatus) {
    if after.left || !after.is_voter() {
        return;
    }
    let leaves = args.role.leave_on_stop;
    let has_other_voters = after.configuration.all_voters().len() > 1;
    if let Some(members) = dependent_members(before) {
        let advice = if leaves || args.memory {
            "this peer could not give up its vote"
        } else {
            "with --leave-on-stop on every peer, the last one goes on writing"
        };
        log.warn(format!(
            "this stop ends the quorum: {members} cannot write until a voter returns; {advice}"
        ));
    } else if leaves && has_other_voters && before.leader.is_some() {
        // Without a leader, the log may show a vote that this peer has lost long ago.
        log.line("this peer keeps its vote, so the others count it as missing until it is back");
    }
    if must_start_first(after) && !args.memory {
        log.line(
            "this peer is the only voter, so it must start first: the others cannot write until \
             it is back",
        );
    }
}

/// Waits until a task fails or panics. Cancel-safe.
async fn first_failure(tasks: &mut Tasks) -> Failure {
    let cause = loop {
        match tasks.join_next().await {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) => break with_causes(&error),
            Some(Err(panic)) => break panic.to_string(),
            None => std::future::pending().await,
        }
    };
    Failure::new(
        Code::Failed,
        format!("a task of the program has failed: {cause}"),
        RESTART,
    )
}
