//! The server: one peer of a group, with an HTTP interface.
//!
//! The server needs no flags. The user's first peer creates the file with the network's secret,
//! and each peer takes a free data directory. The peers of one machine discover each other through
//! the rendezvous directory, and bootstrap the group by themselves. The peer's id and addresses go
//! to stdout at the start. Its events, and what it waits for, go to stderr.
//!
//! Ctrl-C and SIGTERM stop the peer gracefully within two seconds, unless a [`rescue`] is
//! unfinished. A second Ctrl-C stops it at once. A blocked stdout or stderr stops neither the peer
//! nor its shutdown: see [`crate::base::output::background`].

mod backup;
mod banner;
mod bind_failure;
pub(crate) mod config;
pub(crate) mod context;
mod crash_port;
mod default_dir;
mod discovery;
mod event_log;
mod invitation;
mod memory;
pub(crate) mod options;
mod pages;
mod policy;
pub(crate) mod private_paths;
mod problems;
mod read_only;
mod recovery;
mod rescue;
mod role;
mod running;
mod safeguards;
pub(crate) mod start;
mod start_slot;
pub(crate) mod stop;
mod tls;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate::{GroupBuilder, platform::unstable::unblock, unstable::untyped, with_causes};
use quorate_http::{Builder, Listener};

use crate::base::outcome::{Code, Failure};

use context::{Context, OwnOptions};
use options::UpArgs;
use running::{Running, Tasks};
use start::{RESTART, TuneNetwork};
use stop::StopRequests;

type TuneGroup<M> = Box<dyn FnOnce(GroupBuilder<M>) -> GroupBuilder<M> + Send>;
type SetUp<M> = Box<dyn FnOnce(&Context<M>, Listener) -> Result<Listener, quorate::Error> + Send>;
type Task<M> = Box<dyn FnOnce(Context<M>) -> BoxFuture<'static, Result<(), quorate::Error>> + Send>;

/// What a program adds to the server.
pub(crate) struct Hooks<M> {
    pub(crate) machine: M,
    pub(crate) with_machine: fn(GroupBuilder, M) -> GroupBuilder<M>,
    pub(crate) http: Builder,
    pub(crate) network: TuneNetwork,
    pub(crate) group: Vec<TuneGroup<M>>,
    /// These run in order, between the opening of the group and the first request.
    pub(crate) setup: Vec<SetUp<M>>,
    pub(crate) tasks: Vec<Task<M>>,
}

/// Runs a server until it is told to stop.
pub(crate) async fn run<M: Send + Sync + 'static>(
    args: UpArgs,
    options: OwnOptions,
    hooks: Hooks<M>,
    mut stop: StopRequests,
) -> Result<(), Failure> {
    let starting = start::start(args, hooks.http, hooks.network, &mut stop);
    let Some((peer, mut listener)) = starting.boxed().await? else {
        return Ok(());
    };
    let mut builder = (hooks.with_machine)(peer.group()?, hooks.machine);
    for tune in hooks.group {
        builder = tune(builder);
    }
    let group = builder.open().await.map_err(start::open_failure)?;
    let mut running = Running::start(peer, untyped(&group)).boxed().await?;
    let context = Context(Arc::new(context::Inner {
        network: running.peer.network.clone(),
        group,
        secret: running.peer.secret,
        url: format!(
            "{}://{}",
            running.peer.args.tls.scheme(),
            listener.local_addr()
        ),
        options,
    }));
    if let Some(backup) = &running.backup {
        listener = listener.with_backup(Arc::clone(backup));
    }
    let prepared = tokio::select! {
        biased;
        listener = set_up(hooks.setup, context.clone(), listener) => listener.map(Some),
        () = stop.next() => Ok(None),
    };
    let Ok(Some(listener)) = prepared else {
        context.network().close().await;
        return prepared.map(drop);
    };
    let mut server = listener.serve(context.network(), context.group());
    // Only a simulated host has no endpoint that a client could dial.
    server.serve_by_key().unwrap_or_default();
    running.answer_for_name();
    running.report_start(context.url(), &mut stop).await?;
    let tasks = Tasks::from_iter(hooks.tasks.into_iter().map(|task| task(context.clone())));
    running.finish(server, tasks, stop).boxed().await
}

/// Runs the hooks on a blocking thread, so that a slow one delays neither the peer nor a signal.
async fn set_up<M: Send + Sync + 'static>(
    hooks: Vec<SetUp<M>>,
    context: Context<M>,
    listener: Listener,
) -> Result<Listener, Failure> {
    let run_all = move || {
        hooks
            .into_iter()
            .try_fold(listener, |listener, hook| hook(&context, listener))
    };
    let cause = match unblock(|| catch_unwind(AssertUnwindSafe(run_all))).await {
        Ok(Ok(listener)) => return Ok(listener),
        Ok(Err(error)) => with_causes(&error),
        Err(_) => "it has panicked".to_owned(),
    };
    Err(Failure::new(
        Code::Failed,
        format!("a start hook of the program has failed: {cause}"),
        RESTART,
    ))
}
