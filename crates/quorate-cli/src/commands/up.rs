//! `quorate up`: one peer of a group of keys and values, with an HTTP interface.
//!
//! The command needs no flags. The user's first peer creates the file with the network's secret,
//! and each peer takes a free data directory. The peers of one machine discover each other through
//! the rendezvous directory, and bootstrap the group by themselves. The peer's id and addresses go
//! to stdout at the start. Its events, and what it waits for, go to stderr.
//!
//! Ctrl-C and SIGTERM stop the peer gracefully within two seconds, unless a [`rescue`] is
//! unfinished. A second Ctrl-C stops it at once. A blocked stdout or stderr stops neither the peer
//! nor its shutdown: see [`output::background`].

mod backup;
mod banner;
mod bind_failure;
pub(crate) mod config;
mod default_dir;
mod discovery;
mod event_log;
mod invitation;
mod memory;
mod options;
mod policy;
mod read_only;
mod recovery;
mod rescue;
mod role;
mod safeguards;
mod start_slot;
mod tls;

use std::{net::SocketAddr, path::Path, sync::Arc};

use futures::future::OptionFuture;
use quorate::{BuildError, Group, Network, OpenError, Ticket, access::Invitation, with_causes};
use quorate_http::unstable::{self as http, Audit, GROUP_NOTE, Guard, LocalPeer, Tls};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle, time::timeout};

use crate::{
    base::{
        data_dir,
        limits::STOP_TIME,
        outcome::{Code, Failure, Outcome},
        output::{
            self,
            log::{Level, event},
        },
        process::signals::Signals,
        runtime, secret_file,
    },
    peer::{
        given_secret, local_token::LocalToken, no_rendezvous, secret_notes, stored_secret,
        tags::join_as,
    },
    platform::{resources::raise_open_files, signals::disarm_hangup},
};

use discovery::JoinPolicy;
use event_log::EventLog;
pub(crate) use options::UpArgs;
use rescue::Rescue;
use start_slot::StartSlot;

const RESTART: &str =
    "fix that cause and start the peer again; `quorate up --help` lists the options";

/// Runs a peer until it is told to stop.
pub(crate) fn run(args: UpArgs) -> Outcome {
    output::log::configure(args.log);
    let runtime = match runtime::for_this_machine() {
        Ok(runtime) => runtime,
        Err(error) => return Outcome::Failed(error.into()),
    };
    let ended = runtime.block_on(up(args));
    // The grace period is over, so do not wait for the remaining tasks.
    runtime.shutdown_background();
    ended.into()
}

/// What the options name, once it is read, checked or bound.
struct Inputs {
    name: String,
    invitation: Option<Invitation>,
    /// The network's secret, if an option gave it.
    secret: Option<[u8; 32]>,
    local_token: LocalToken,
    tls: Option<Tls>,
    http: SocketAddr,
}

async fn up(mut args: UpArgs) -> Result<(), Failure> {
    // logrotate and the hooks that renew certificates send SIGHUP, although no reload is needed.
    disarm_hangup();
    args.peer = args.discovery.load()?;
    args.check()?;
    let invitation = invitation::load(&mut args)?;
    let backup = backup::prepare(&mut args)?;
    let capacity = capacity(&args)?;
    let (inputs, mut guard, listener) = prepare(&mut args, invitation)?;
    let slot = StartSlot::take(&inputs.name).await;
    // A signal must end a process that waits for a slot, or for a file above that is a pipe.
    let mut signals = Signals::install_for_peer(&[])?;
    let network = build(&args, &inputs).await?;
    let slot = slot.filter(StartSlot::is_needed);
    guard.local_token = inputs.local_token.open(&network);
    let (tls, http, mut given) = (inputs.tls, inputs.http, inputs.secret);
    if let Some(invitation) = &inputs.invitation {
        let redeeming = invitation::redeem(invitation, &args, &network, given);
        tokio::select! {
            secret = redeeming => given = Some(secret?),
            _ = signals.next_stop() => return Ok(()),
        }
    }
    let (group, secret, policy) = join(&args, &network, given).await?;
    if let Some(slot) = slot {
        slot.keep_while_joining(&group);
    }
    let backup = backup::start(backup, &args, &network, &group, &secret).await?;

    let (stop, stopping) = watch::channel(false);
    let mut app = LocalPeer::new(network.clone(), group.clone(), stopping.clone());
    app.join_reason.clone_from(&policy.reason);
    app.backup_warning = backup::check_omitted(&args, &network)?;
    (app.backup, app.capacity) = (backup, capacity);
    let app = Arc::new(app);
    let rescue = Rescue::start(&app, &network, &group, secret);
    let service = http::service(Arc::clone(&app), Some(group.clone()), guard);
    let grace = STOP_TIME / 2;
    let by_key = OptionFuture::from(http::serve_by_key(Arc::clone(&app), Arc::clone(&service)));
    let server = http::serve(listener, tls, service, stopping, grace, tls::log_notice);
    let server = tokio::spawn(async { tokio::join!(server, by_key).0 });
    signals.interruptible(network.wait_for_relay()).await;
    let is_closed = group.access().status().closed;
    banner::print(&args, &network, &network.ticket(secret), http, is_closed)?;

    let mut log = EventLog::new(group.clone(), &args, policy.reason.clone());
    tokio::spawn(safeguards::log_alarms(group.clone()));
    tokio::spawn(crate::platform::allocator::end_huge_pages(group.clone()));
    discovery::monitor(&network, group, policy);
    if let Some(found) = network.recovery() {
        recovery::report(found, &log);
    }
    if given.is_none() && args.data_dir.is_none() {
        default_dir::name_others(&network, &secret, &log);
    }
    if let Some(warning) = &app.backup_warning {
        event(Level::Warn, &format!("backup: {warning}"));
    }
    tokio::select! {
        _ = signals.next_stop() => log.line("stopping; press Ctrl-C again to stop immediately"),
        () = app.left.notified() => log.line("this peer left the group; stopping"),
        () = log.run() => log.line(match log.failure {
            Some(_) => "stopping",
            None => "the peer has stopped",
        }),
    }
    let stopping = Box::pin(shut_down(stop, server, &app, &network));
    log.line(wait_for_stop(rescue.finish(), stopping, signals.next_stop()).await);
    log.failure.map_or_else(|| check_end(&network), Err)
}

/// Reads the files that the options name, and binds the HTTP port.
fn prepare(
    args: &mut UpArgs,
    invitation: Option<Invitation>,
) -> Result<(Inputs, Guard, TcpListener), Failure> {
    let name = args.network()?;
    let token = args.http_token_file.as_deref();
    let token = token.map(secret_file::token).transpose()?;
    let tls = args.tls.load()?;
    let listener = http::bind(args.http).map_err(|error| bind_failure::http(args.http, &error))?;
    let http = listener.local_addr();
    let http = http.map_err(|error| bind_failure::http(args.http, &error))?;
    // A missing key file must get the inviter's secret, not a new one.
    let key_file = args.key_file.as_deref();
    let key_file = key_file.filter(|it| invitation.is_none() || it.exists());
    let secret = given_secret(&args.peer, key_file)?;
    args.peer.extend(invitation.iter().map(invitation::inviter));
    let local_token = match token {
        Some(_) => LocalToken::None,
        None if args.memory => LocalToken::in_record()?,
        None => LocalToken::InDirectory,
    };
    let guard = Guard {
        token,
        origins: args.http_allow_origin.clone(),
        proxies: args.http_trusted_proxy.clone(),
        local_token: None,
        audit: args.audit_log.as_deref().map(open_audit_log).transpose()?,
    };
    let inputs = Inputs {
        name,
        invitation,
        secret,
        local_token,
        tls,
        http,
    };
    Ok((inputs, guard, listener))
}

fn open_audit_log(path: &Path) -> Result<Audit, Failure> {
    Audit::open(path).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot open the audit log {}: {error}", path.display()),
            "give --audit-log a file in a directory that this user can write to, or /dev/stdout",
        )
    })
}

/// Joins the mesh, opens the group and answers its joiners. Also returns the network's secret.
async fn join(
    args: &UpArgs,
    network: &Network,
    given: Option<[u8; 32]>,
) -> Result<(Group, [u8; 32], JoinPolicy), Failure> {
    let secret = match given {
        Some(secret) => secret,
        None => {
            invitation::check_not_pending(network)?;
            stored_secret::find(network, &args.group)?
        }
    };
    let ticket = network.ticket(secret);
    let policy = JoinPolicy::new(args, network, &ticket, given.is_some());
    let member_name = args.role.name.as_ref().map(|name| name.as_str());
    join_as(network.mesh(secret), member_name, &args.tags).await?;
    let group = open(args, network, &ticket, &policy).await?;
    stored_secret::keep(network, &secret)?;
    // The command knows no credential other than the group's own invitations.
    group.access().admit(secret, |_, _| async { false });
    Ok((group, secret, policy))
}

/// Stops the server first, so that the requests in flight still find a peer.
async fn shut_down(
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
    app: &LocalPeer,
    network: &Network,
) {
    stop.send_replace(true);
    // A server that has panicked has ended too.
    server.await.unwrap_or_default();
    backup::stop(app.backup.as_deref()).await;
    network.close().await;
}

/// Waits for `saving`, and then up to [`STOP_TIME`] for `stopping`. `signal` ends both waits.
/// Returns the log line.
async fn wait_for_stop(
    saving: impl Future,
    stopping: impl Future,
    signal: impl Future,
) -> &'static str {
    let stopped = async {
        saving.await;
        timeout(STOP_TIME, stopping).await
    };
    tokio::select! {
        _ = stopped => "stopped",
        _ = signal => "stopped immediately",
    }
}

/// Fails if the peer has stopped by itself.
fn check_end(network: &Network) -> Result<(), Failure> {
    if network.has_ended() {
        return Err(data_dir::stale());
    }
    network.endpoint_failure().map_or(Ok(()), |why| {
        Err(Failure::new(
            Code::Failed,
            format!("this peer lost its network endpoint: {why}"),
            "restart the peer when its address is available again, or with another --listen \
             address",
        ))
    })
}

/// Raises the limit on open files, and returns the limits on connections and watches.
fn capacity(args: &UpArgs) -> Result<http::Capacity, Failure> {
    let wanted = http::Wanted {
        connections: args.http_max_connections.map(|it| it as usize),
        watches: args.http_max_watches.map(|it| it as usize),
    };
    raise_open_files(wanted.files());
    wanted.capacity(args.safeguards.memory()).map_err(|reason| {
        let hint = "lower --http-max-connections or --http-max-watches, or raise the hard limit on \
                    open files: `ulimit -Hn`, or LimitNOFILE under systemd";
        Failure::new(Code::Failed, reason, hint)
    })
}

async fn build(args: &UpArgs, inputs: &Inputs) -> Result<Network, Failure> {
    let (name, secret) = (&inputs.name, inputs.secret.as_ref());
    let is_isolated = read_only::prevents_rendezvous(args).await;
    let builder = |data_dir: Option<&Path>| {
        let mut builder = Network::builder(name)
            .tuning(args.profile.tuning())
            .congestion_control(args.congestion_control.into())
            .note(GROUP_NOTE, &args.group);
        if let Some(bytes) = args.safeguards.memory() {
            builder = builder.max_memory(bytes);
        }
        if args.no_compression {
            builder = builder.without_compression();
        }
        if is_isolated {
            builder = builder.without_rendezvous();
        }
        if let Some(directory) = data_dir {
            builder = builder.data_dir(directory);
        }
        let key_file = args.key_file.as_deref();
        // The user's default key is not the secret of an invited peer.
        if inputs.invitation.is_none() || data_dir.or(key_file).is_some() || secret.is_some() {
            builder = secret_notes::note_secret(builder, data_dir, key_file, name, secret);
        }
        let builder = http::note_http(builder, inputs.http, inputs.tls.as_ref());
        discovery::apply(args, inputs.local_token.note(builder, data_dir))
    };
    let built = match &args.data_dir {
        Some(directory) => {
            data_dir::warn_of_other_owner(directory);
            builder(Some(directory)).build().await
        }
        None if args.memory => builder(None).build().await,
        None => {
            let place = default_dir::of_group(name, &args.group)?;
            let invitation = inputs.invitation.as_ref();
            default_dir::build(&place, secret, invitation, |it| builder(Some(it))).await
        }
    };
    built.map_err(|error| match error {
        BuildError::Bind(error) => bind_failure::peers(args, &error),
        BuildError::Rendezvous(error) => no_rendezvous(&error),
        BuildError::DataDir(error) => data_dir::failure(&error),
        in_use @ BuildError::IdentityInUse { .. } => Failure::new(
            Code::Locked,
            in_use.to_string(),
            "stop the other process first",
        ),
        other => Failure::new(Code::Failed, with_causes(&other), RESTART),
    })
}

async fn open(
    args: &UpArgs,
    network: &Network,
    ticket: &Ticket,
    policy: &JoinPolicy,
) -> Result<Group, Failure> {
    let key = ticket.group_key(&args.group);
    let mut builder = network.group(key).profile(args.profile.group());
    if let Some(mode) = policy.mode {
        builder = builder.bootstrap(mode);
    }
    builder = args.role.apply(builder);
    if let Some(found) = network.recovery()
        && !found.groups.is_empty()
        && !found.groups.contains(&builder.id())
    {
        return Err(data_dir::other_group(&found.path, &args.group));
    }
    let data_dir = network.recovery().map(|found| found.path.as_path());
    builder = args.safeguards.apply(builder, data_dir)?;
    if let Some(policy) = args.checkpoint {
        builder = builder.checkpoints(policy.0);
    }
    if args.accept_older {
        builder = builder.accept_older_checkpoint();
    }
    builder.open().await.map_err(|error| match error {
        OpenError::NobodyExpected | OpenError::TooManyExpected { .. } => {
            Failure::usage(error.to_string(), "use --expect with another number")
        }
        other => Failure::new(Code::Failed, with_causes(&other), RESTART),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::wait_for_stop;

    #[tokio::test(start_paused = true)]
    async fn a_stop_takes_at_most_two_seconds_and_ends_at_a_second_signal() {
        let after = |ms| sleep(Duration::from_millis(ms));
        for (shutdown_ms, signal_ms, expected) in [
            (300, 60_000, ("stopped", 300)),
            (60_000, 60_000, ("stopped", 2_000)),
            (60_000, 500, ("stopped immediately", 500)),
        ] {
            let began = Instant::now();
            let line = wait_for_stop(async {}, after(shutdown_ms), after(signal_ms)).await;
            assert_eq!((line, began.elapsed().as_millis()), expected);
        }
    }
}
