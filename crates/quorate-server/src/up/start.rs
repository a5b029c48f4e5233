//! The start of a server, from its options up to the builder of its group.

use std::path::Path;

use quorate::{
    BuildError, GroupBuilder, Network, NetworkBuilder, OpenError, access::Invitation, with_causes,
};
use quorate_http::{
    Builder, Error as HttpError, Listener,
    unstable::{Prepared, wanted_files},
};

use super::{
    UpArgs, backup, bind_failure, default_dir,
    discovery::{self, JoinPolicy},
    invitation, pages, read_only,
    start_slot::StartSlot,
    stop::StopRequests,
};
use crate::{
    base::{
        data_dir, names,
        outcome::{Code, Failure},
        secret_file,
    },
    peer::{
        given_secret, local_token::LocalToken, no_rendezvous, secret_notes, stored_secret,
        tags::join_as,
    },
    platform::resources::raise_open_files,
};

pub(super) const RESTART: &str =
    "fix that cause and start the peer again; --help lists the options";

/// A program's changes to its network, which may be built in several directories in turn.
pub(crate) type TuneNetwork = Box<dyn Fn(NetworkBuilder) -> NetworkBuilder + Send + Sync>;

/// A running peer that has yet to open its group.
pub(super) struct Peer {
    pub(super) args: UpArgs,
    pub(super) network: Network,
    pub(super) secret: [u8; 32],
    /// Whether an option or an invitation has given the secret.
    pub(super) is_secret_given: bool,
    pub(super) policy: JoinPolicy,
    /// The flags that this start has taken from the last one.
    pub(super) restored: Vec<String>,
    pub(super) backup: Option<backup::Target>,
    pub(super) slot: Option<StartSlot>,
}

/// What the options name, once it is read and checked.
struct Inputs {
    name: String,
    invitation: Option<Invitation>,
    /// The network's secret, if an option gave it.
    secret: Option<[u8; 32]>,
    local_token: LocalToken,
}

/// Binds the ports, opens the data directory and joins the mesh. Returns `None` after a stop.
pub(super) async fn start(
    mut args: UpArgs,
    http: Builder,
    tune: TuneNetwork,
    stop: &mut StopRequests,
) -> Result<Option<(Peer, Listener)>, Failure> {
    args.peer = args.discovery.load()?;
    args.check()?;
    let invitation = invitation::load(&mut args)?;
    let backup = backup::prepare(&mut args)?;
    let (inputs, listener) = prepare(&mut args, http, invitation).await?;
    let slot = StartSlot::take(&inputs.name).await;
    // A signal must end a process that waits for a slot, or for a file above that is a pipe.
    stop.listen()?;
    let network = build(&args, &inputs, &listener, &tune).await?;
    let slot = slot.filter(StartSlot::is_needed);
    let mut given = inputs.secret;
    if let Some(invitation) = &inputs.invitation {
        let redeeming = invitation::redeem(invitation, &args, &network, given);
        tokio::select! {
            secret = redeeming => given = Some(secret?),
            () = stop.next() => return Ok(None),
        }
    }
    let secret = match given {
        Some(secret) => secret,
        None => {
            invitation::check_not_pending(&network)?;
            stored_secret::find(&network, |secret| args.group_id(&network, secret))?
        }
    };
    let mut restored = network.restored_options().to_vec();
    if let Some(found) = network.recovery() {
        if !args.reset_discovery && !found.groups.is_empty() {
            restored.extend(args.role.restore(&found.path)?);
        }
        args.role.store(&found.path);
    }
    let is_secret_given = given.is_some();
    let policy = JoinPolicy::new(&args, &network, &network.ticket(secret), is_secret_given);
    let member_name = args.role.name.as_ref().map(|name| name.as_str());
    join_as(network.mesh(secret), member_name, &args.tags).await?;
    let peer = Peer {
        args,
        network,
        secret,
        is_secret_given,
        policy,
        restored,
        backup,
        slot,
    };
    Ok(Some((peer, listener)))
}

/// Reads the files that the options name, and binds the HTTP port.
async fn prepare(
    args: &mut UpArgs,
    http: Builder,
    invitation: Option<Invitation>,
) -> Result<(Inputs, Listener), Failure> {
    let name = args.network()?;
    let local_token = match args.http_token_file {
        Some(_) => LocalToken::None,
        None if args.memory => LocalToken::in_record()?,
        None => LocalToken::InDirectory,
    };
    let listener = bind(args, http, &local_token).await?;
    // A missing key file must get the inviter's secret, not a new one.
    let key_file = args.key_file.as_deref();
    let key_file = key_file.filter(|file| invitation.is_none() || file.exists());
    let secret = given_secret(&args.peer, key_file)?;
    args.peer.extend(invitation.iter().map(invitation::inviter));
    let inputs = Inputs {
        name,
        invitation,
        secret,
        local_token,
    };
    Ok((inputs, listener))
}

async fn bind(args: &UpArgs, mut http: Builder, token: &LocalToken) -> Result<Listener, Failure> {
    http = pages::apply(args, http.listen(args.http))?;
    http = args
        .http_allow_origin
        .iter()
        .fold(http, Builder::allow_origin);
    if let Some(file) = &args.http_token_file {
        http = http.token(secret_file::token(file)?);
    }
    if let Some(file) = &args.audit_log {
        http = http.audit_log(file);
    }
    if let Some(connections) = args.http_max_connections {
        http = http.max_connections(connections as usize);
    }
    if let Some(watches) = args.http_max_watches {
        http = http.max_watches(watches as usize);
    }
    raise_open_files(wanted_files(&http));
    let prepared = Prepared {
        tls: args.tls.load()?,
        proxies: args.http_trusted_proxy.clone(),
        local_token: token.in_memory(),
        memory: args.safeguards.memory(),
    };
    prepared.bind(http).await.map_err(|error| match &error {
        HttpError::Bind { source, .. } => bind_failure::http(args.http, source),
        HttpError::AuditLog { .. } => Failure::new(
            Code::Failed,
            with_causes(&error),
            "give --audit-log a file in a directory that this user can write to, or /dev/stdout",
        ),
        HttpError::Limit { reason, .. } => Failure::new(
            Code::Failed,
            reason,
            "lower --http-max-connections or --http-max-watches, or raise the hard limit on open \
             files: `ulimit -Hn`, or LimitNOFILE under systemd",
        ),
        _ => Failure::usage(with_causes(&error), RESTART),
    })
}

async fn build(
    args: &UpArgs,
    inputs: &Inputs,
    listener: &Listener,
    tune: &TuneNetwork,
) -> Result<Network, Failure> {
    let (name, secret) = (&inputs.name, inputs.secret.as_ref());
    let is_isolated = read_only::prevents_rendezvous(args).await;
    let builder = |data_dir: Option<&Path>| {
        let mut builder = Network::builder(name)
            .note(names::NETWORK_NOTE, name)
            .tuning(args.profile.tuning())
            .congestion_control(args.congestion_control.into());
        builder = args.crash_port.apply(builder);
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
        let builder = listener.announce(builder, &args.group);
        tune(discovery::apply(
            args,
            inputs.local_token.note(builder, data_dir),
        ))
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
        BuildError::CrashPort { port, source, .. } => bind_failure::crash_port(port, &source),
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

impl Peer {
    /// Returns the builder of the group, with all options but the state machine.
    pub(super) fn group(&self) -> Result<GroupBuilder, Failure> {
        let Self {
            args,
            network,
            policy,
            ..
        } = self;
        let key = network.ticket(self.secret).group_key(&args.group);
        let mut builder = network.group(key).profile(args.profile.group());
        if let Some(mode) = policy.mode {
            builder = builder.bootstrap(mode);
        }
        builder = args.role.apply(builder);
        if let Some(found) = network.recovery()
            && !found.groups.is_empty()
            && !found.groups.contains(&args.group_id(network, &self.secret))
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
        if let Some(version) = &args.program.version {
            builder = builder.application_version(version);
        }
        if args.accept_unknown_migrations {
            builder = builder.accept_unknown_migrations();
        }
        Ok(builder)
    }
}

pub(super) fn open_failure(error: OpenError) -> Failure {
    match error {
        OpenError::NobodyExpected | OpenError::TooManyExpected { .. } => {
            Failure::usage(error.to_string(), "use --expect with another number")
        }
        other => Failure::new(Code::Failed, with_causes(&other), RESTART),
    }
}
