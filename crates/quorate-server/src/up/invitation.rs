//! `--invite`: joining a group whose admission is closed.
//!
//! An invitation holds no secret, so the secret cannot select a default data directory. The file
//! `DIR/invitation` holds a hash of the invitation instead. A directory with that file and without
//! `DIR/key` is *pending*: its invitation was refused or not answered. It keeps its peer key, which
//! the inviter may already have listed, and it never bootstraps a group.

mod record;

use std::{
    fs,
    net::{Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use quorate::{
    Network, Ticket,
    access::{Invitation, RedeemError},
    data_dir,
};
use tokio::time::sleep;

use super::UpArgs;
use crate::{
    base::{
        limits::INVITER_LOOK,
        names,
        outcome::{Code, Failure},
        output::log::{Level, event},
        secret_file,
    },
    peer::{self, discovery::read_file, stored_secret},
};

/// The name of the file in a data directory.
const FILE: &str = "invitation";

const ASK_AGAIN: &str = "run `quorate invite` on a member, with --reusable for a peer with \
                         --memory, and pass its output to --invite";

const TRY_AGAIN: &str = "check that the inviter runs with a quorum, and with a --listen address \
                         that this machine can reach over UDP; then run the same command again, \
                         with --peer HOST:PORT if the inviter's address has changed";

const CONTINUING: &str = "continuing with the group in the data directory";

/// The value of `--invite`.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Text(Invitation),
    File(PathBuf),
}

/// Parses the value of `--invite`. No error repeats it.
pub(super) fn parse(text: &str) -> Result<Source, String> {
    match text.trim().strip_prefix('@') {
        Some("") => Err("expected the path of a file after @".to_owned()),
        Some(path) => Ok(Source::File(path.into())),
        None => decode(text).map(Source::Text),
    }
}

fn decode(text: &str) -> Result<Invitation, String> {
    let invitation = text.parse::<Invitation>();
    let invitation = invitation.map_err(|error| match text.parse::<Ticket>() {
        Ok(_) => "this is a ticket, not an invitation: pass it with --peer".to_owned(),
        Err(_) => error.to_string(),
    })?;
    // The names become parts of paths.
    for name in [&invitation.network, &invitation.group] {
        names::name(name)
            .map_err(|why| format!("the invitation's network or group has a bad name: {why}"))?;
    }
    Ok(invitation)
}

/// Reads the invitation, if there is one, and takes the options that it implies.
pub(super) fn load(args: &mut UpArgs) -> Result<Option<Invitation>, Failure> {
    let invitation = match args.invite.clone() {
        None => return Ok(None),
        Some(Source::Text(invitation)) => invitation,
        Some(Source::File(path)) => {
            let problem = |code, problem| {
                let hint = "after --invite @, name a file with the output of `quorate invite`";
                Failure::new(code, format!("{}: {problem}", path.display()), hint)
            };
            let text = read_file(&path).map_err(|why| problem(Code::Failed, why));
            match text.and_then(|it| decode(&it).map_err(|why| problem(Code::Usage, why))) {
                Ok(invitation) => invitation,
                Err(failure) => match without_file(args, &path, failure)? {
                    Some(recorded) => recorded,
                    None => return Ok(None),
                },
            }
        }
    };
    let group = Some(&args.group).filter(|it| *it != names::GROUP);
    for (what, given, own) in [
        ("network", args.network.as_ref(), &invitation.network),
        ("group", group, &invitation.group),
    ] {
        if let Some(given) = given.filter(|it| *it != own) {
            return Err(Failure::usage(
                format!("the invitation is for {what} {own:?}, not {given:?}"),
                format!("omit --{what}, or use an invitation for that {what}"),
            ));
        }
    }
    args.network = Some(invitation.network.clone());
    args.group.clone_from(&invitation.group);
    if peer::is_remote(&inviter(&invitation)) {
        // A socket on 127.0.0.1 cannot send to another machine.
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        args.listen.get_or_insert(any);
    }
    Ok(Some(invitation))
}

/// Lets a member restart although the file of its invitation is gone or unusable. Returns the
/// invitation that its directory has recorded, if any. Any other peer gets `failure`.
fn without_file(
    args: &mut UpArgs,
    source: &Path,
    failure: Failure,
) -> Result<Option<Invitation>, Failure> {
    let recorded = match &args.data_dir {
        Some(directory) => record::of(directory),
        None if args.memory => None,
        None => record::find(source),
    };
    if recorded.is_none() {
        let found = args.data_dir.as_deref().map(data_dir::inspect);
        let Some(Ok(found)) = found.filter(|it| it.iter().any(|it| !it.log.groups.is_empty()))
        else {
            return Err(failure);
        };
        args.network.get_or_insert(found.network);
        // A missing key file would get a new secret.
        args.key_file.take_if(|it| !it.exists());
    }
    let why = failure.message;
    event(Level::Warn, &format!("{why}; {CONTINUING}"));
    Ok(recorded)
}

/// Returns a ticket without a secret. With it, a peer dials the inviter and only joins, and its
/// data directory remembers both.
pub(super) fn inviter(invitation: &Invitation) -> Ticket {
    Ticket {
        network: invitation.network.clone(),
        secret: [0; 32],
        peer: invitation.peer,
        addresses: invitation.addresses.clone(),
    }
}

/// Returns true if `directory` was last started with this invitation.
pub(super) fn is_of(directory: &Path, invitation: &Invitation) -> bool {
    fs::read_to_string(directory.join(FILE)).is_ok_and(|it| it.trim() == hash(invitation))
        || record::of(directory).as_ref() == Some(invitation)
}

/// Returns true if `directory` was started with an invitation, and has not received the secret.
pub(super) fn is_pending(directory: &Path) -> bool {
    directory.join(FILE).exists() && !stored_secret::file(directory).exists()
}

/// Refuses to start a pending directory with the user's default secret, which is another group's.
pub(super) fn check_not_pending(network: &Network) -> Result<(), Failure> {
    match network.recovery() {
        Some(found) if found.groups.is_empty() && is_pending(&found.path) => Err(Failure::usage(
            format!(
                "{} was started with an invitation that was never accepted",
                found.path.display()
            ),
            "pass the output of `quorate invite` to --invite; to start a new group instead, use an \
             empty directory",
        )),
        _ => Ok(()),
    }
}

/// Presents the invitation, and returns the network's secret. A directory that has the group starts
/// even if that fails. `given` is the secret from the other options.
pub(super) async fn redeem(
    invitation: &Invitation,
    args: &UpArgs,
    network: &Network,
    given: Option<[u8; 32]>,
) -> Result<[u8; 32], Failure> {
    let secret = admitted(invitation, args, network, given).await?;
    if let (Some(Source::File(source)), Some(found)) = (&args.invite, network.recovery()) {
        record::write(&found.path, invitation, source)?;
    }
    Ok(secret)
}

async fn admitted(
    invitation: &Invitation,
    args: &UpArgs,
    network: &Network,
    given: Option<[u8; 32]>,
) -> Result<[u8; 32], Failure> {
    let directory = network.recovery().map(|found| found.path.as_path());
    let has_group = network.recovery().is_some_and(|it| !it.groups.is_empty());
    let stored = || stored_secret::find(network, |secret| args.group_id(network, secret));
    let own = || given.map_or_else(stored, Ok);
    let is_own = directory.is_some_and(|it| is_of(it, invitation));
    let remember = || match directory.filter(|_| !is_own) {
        Some(directory) => secret_file::replace(&directory.join(FILE), &hash(invitation)),
        None => Ok(()),
    };
    if !has_group {
        remember()?;
    } else if is_own || invitation.peer == network.peer() {
        // The inviter may be down, or may need this peer for its quorum.
        return own();
    }
    let ticket = match present(invitation.clone(), network).await {
        Ok(ticket) => ticket,
        Err(error) if has_group => {
            let why = failure(&error, invitation).message;
            event(Level::Warn, &format!("{why}; {CONTINUING}"));
            return own();
        }
        Err(error) => return Err(failure(&error, invitation)),
    };
    let expected = if has_group { Some(own()?) } else { given };
    if expected.is_some_and(|it| it != ticket.secret) {
        return Err(Failure::new(
            Code::Damaged,
            "the invitation is for a network with the same name but a different secret",
            "use an empty data directory, and omit --peer TICKET, --key-file and QUORATE_SECRET",
        ));
    }
    if let Some(path) = args.key_file.as_deref().filter(|it| !it.exists()) {
        secret_file::key(path, Some(ticket.secret))?;
    }
    stored_secret::keep(network, &ticket.secret)?;
    if has_group {
        remember()?;
    }
    Ok(ticket.secret)
}

/// Redeems the invitation, and starts again if discovery finds the inviter at another address. A
/// container gets a new address when it is replaced.
async fn present(mut invitation: Invitation, network: &Network) -> Result<Ticket, RedeemError> {
    loop {
        let moved = async {
            loop {
                let status = network.discovery().await;
                let inviter = status.as_ref().and_then(|it| it.peer(invitation.peer));
                let known = inviter.iter().flat_map(|it| &it.addresses).map(|it| &it.0);
                let new = known.filter(|it| !invitation.addresses.contains(it));
                let new = Vec::from_iter(new.cloned());
                if !new.is_empty() {
                    return new;
                }
                sleep(INVITER_LOOK).await;
            }
        };
        let new = tokio::select! {
            biased;
            new = moved => new,
            redeemed = network.redeem(&invitation) => return redeemed,
        };
        invitation.addresses.splice(..0, new);
    }
}

fn failure(error: &RedeemError, invitation: &Invitation) -> Failure {
    let (code, why, hint) = match error {
        RedeemError::Unreachable => (Code::Timeout, "it did not answer".to_owned(), TRY_AGAIN),
        RedeemError::Refused(why) => (Code::Failed, why.clone(), ASK_AGAIN),
        other => (Code::Failed, other.to_string(), ASK_AGAIN),
    };
    let inviter = invitation.peer.short();
    let message = format!("cannot redeem the invitation of peer {inviter}: {why}");
    Failure::new(code, message, hint)
}

fn hash(invitation: &Invitation) -> String {
    let material = [&invitation.peer.0[..], &invitation.credential].concat();
    let hash = blake3::derive_key("quorate 2026 invitation of a data directory", &material);
    HEXLOWER.encode(&hash[..16])
}
