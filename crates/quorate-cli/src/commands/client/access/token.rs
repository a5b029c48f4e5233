//! `token`: creates, lists and revokes the tokens of clients.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use clap::{ArgGroup, Args, Subcommand};
use hyper::Method;
use quorate_api::{
    connection_string::ConnectionString,
    escape,
    wire::{
        AddressesBody, CreateTokenBody, Grant, NewTokenBody, ResolvedBody, RevokedBody, Right,
        TokenBody, TokensBody,
    },
};
use quorate_client::unstable::call::{ApiRequest, Peer, segment};

use crate::commands::client::status;
use crate::{
    base::{
        outcome::{Code, Failure, Outcome},
        output::{self, Format},
        runtime::run,
        stdout::print,
        words::{self, parse},
    },
    commands::client::{Consistency, collections::read_all, find},
    peer::local_token,
};

use super::{Common, ask_once, expiry, joined, table, warn_if_local};

/// The map that `--read` and `--write` mean.
const KV: &str = "kv";

/// Options of `quorate token`.
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token and print it, once.
    ///
    /// Every grant may be repeated. Write does not include read. The group's first token ends
    /// anonymous access on all peers.
    #[command(after_help = "\
Examples:
  (umask 077; quorate token create ci --read config/ --write builds/ --ttl 30d > ci.token)
  quorate get config/a --http-token-file ci.token
  quorate token create worker --read-in jobs --write-in jobs --lock jobs/
  quorate token create prometheus --monitor
  quorate token create phone --read list/ --write list/ --connection-string
")]
    Create(Box<CreateArgs>),
    /// List the tokens, with their grants.
    List(Common),
    /// Revoke a token, and end its watches.
    Revoke {
        /// The token's name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        common: Common,
    },
    /// End all sessions of a signed-in user, who must then sign in again.
    EndSessions {
        /// The user's name.
        #[arg(value_parser = name)]
        user: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("grant").required(true).multiple(true))]
struct CreateArgs {
    /// The token's name, for lists and the audit log.
    #[arg(value_parser = name)]
    name: String,
    /// Allow reading the keys that start with the prefix. '' means all keys.
    #[arg(long, value_name = "PREFIX", group = "grant")]
    read: Vec<String>,
    /// Allow writing the keys that start with the prefix. '' means all keys.
    #[arg(long, value_name = "PREFIX", group = "grant")]
    write: Vec<String>,
    /// Allow reading a collection. A prefix selects the text keys of a map or a set.
    #[arg(long, value_name = "COLLECTION[=PREFIX]", group = "grant")]
    read_in: Vec<String>,
    /// Allow writing a collection. A prefix selects the text keys of a map or a set.
    #[arg(long, value_name = "COLLECTION[=PREFIX]", group = "grant")]
    write_in: Vec<String>,
    /// Allow using the locks and elections whose names start with the prefix.
    #[arg(long, value_name = "PREFIX", group = "grant")]
    lock: Vec<String>,
    /// Allow calling the procedures whose names start with the prefix. '' means all.
    #[arg(long, value_name = "PREFIX", group = "grant")]
    call: Vec<String>,
    /// Allow reading metrics and status. With no other grant, the token also works while the peer
    /// has no leader.
    #[arg(long, group = "grant")]
    monitor: bool,
    /// Allow everything, including changes to tokens and members.
    #[arg(long, group = "grant")]
    admin: bool,
    /// The time until the token expires, such as 12h or 30d.
    ///
    /// [default: never]
    #[arg(long, value_name = "DURATION", value_parser = parse::ttl, allow_hyphen_values = true)]
    ttl: Option<Duration>,
    /// Print a connection string for --connect, which holds the token and the members' addresses.
    #[arg(long)]
    connection_string: bool,
    #[command(flatten)]
    common: Common,
}

/// Runs `quorate token`.
pub(crate) fn token(args: TokenArgs) -> Outcome {
    run(async {
        match args.command {
            TokenCommand::Create(args) => create(&args).await,
            TokenCommand::List(common) => list(&common).await,
            TokenCommand::EndSessions { user, common } => {
                let path = format!("/v1/access/sessions/{}", segment(&user));
                let call = common.request(Method::DELETE, &path);
                let body: ResolvedBody = common.ask(call).await?.json()?;
                let user = escape::word(user.as_bytes());
                let text = format!("sessions of {user} ended: {}\n", body.count);
                common.print(&body, &text).map(drop)
            }
            TokenCommand::Revoke { name, common } => {
                let path = format!("/v1/access/tokens/{}", segment(&name));
                let call = common.request(Method::DELETE, &path);
                let body: RevokedBody = common.ask(call).await?.json()?;
                let text = format!("token {} revoked\n", escape::word(name.as_bytes()));
                common.print(&body, &text)?;
                output::say(
                    "note: its leases keep their keys, claims and places at locks until they \
                     expire; `quorate lease revoke --orphaned` ends them now",
                );
                Ok(())
            }
        }
    })
}

/// The peer has the rules for names, but an empty one would not reach its route.
fn name(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("a token's name cannot be empty"),
        _ => Ok(text.to_owned()),
    }
}

impl CreateArgs {
    fn grants(&self) -> Vec<Grant> {
        let grant = |right, collection: Option<&str>, prefix: Option<&str>| Grant {
            right,
            collection: collection.map(str::to_owned),
            prefix: prefix.map(str::to_owned),
            prefix_base64: None,
        };
        let mut grants = Vec::new();
        for (right, keys, others) in [
            (Right::Read, &self.read, &self.read_in),
            (Right::Write, &self.write, &self.write_in),
        ] {
            grants.extend(keys.iter().map(|it| grant(right, Some(KV), Some(it))));
            grants.extend(others.iter().map(|text| {
                let (collection, prefix) = text.split_once('=').unwrap_or((text, ""));
                grant(right, Some(collection), Some(prefix))
            }));
        }
        grants.extend((self.lock.iter()).map(|it| grant(Right::Lock, None, Some(it))));
        grants.extend(self.admin.then(|| grant(Right::Admin, None, None)));
        grants
    }
}

async fn create(args: &CreateArgs) -> Result<(), Failure> {
    let common = &args.common;
    let call = common.request(Method::POST, "/v1/access/tokens");
    let call = call.with_json(&CreateTokenBody {
        name: args.name.clone(),
        grants: args.grants(),
        monitor: args.monitor,
        call: args.call.clone(),
        ttl: args.ttl.map(|it| format!("{}ms", it.as_millis())),
    });
    let name = escape::word(args.name.as_bytes());
    let undo = format!("quorate token revoke {name}");
    let check = format!("if `quorate token list` shows it, run `{undo}`; then create it again");
    let peer = common.target.peer().await?;
    // A failure after the creation would lose the token.
    let listed = match args.connection_string {
        true => Some(addresses(&peer, common).await?),
        false => None,
    };
    warn_of_undecided_kinds(args, &peer).await;
    let answer = ask_once(&peer, call, &check).await.map_err(|failure| {
        let is_unknown = |field| {
            failure
                .message
                .contains(&format!("unknown field `{field}`"))
        };
        let later = [("monitor", "0.1.3"), ("call", "0.1.4")];
        let Some((flag, release)) = later.into_iter().find(|(flag, _)| is_unknown(*flag)) else {
            return failure;
        };
        let message = format!("--{flag} needs release {release} or later, and {peer} is older");
        Failure::new(Code::Failed, message, "upgrade every member first")
    });
    let new: NewTokenBody = answer?.json()?;
    if new.first {
        say_first(&peer);
    }
    match listed {
        Some(listed) => {
            let text = ConnectionString::new(new.token.clone(), listed).encode();
            let mut body = serde_json::json!(new);
            body["connection_string"] = text.as_str().into();
            common.print_once(&body, &text, &undo)?;
        }
        None => common.print_once(&new, &new.token, &undo)?,
    }
    let until = new.stored.expires.as_deref().map(words::time);
    let until = until.map_or("never expires".to_owned(), |it| format!("expires {it}"));
    output::say(format_args!(
        "created token {name} ({}), which {until}; it is not shown again",
        describe(&new.stored)
    ));
    Ok(())
}

/// Warns of each collection that the token shares by a prefix and that does not exist yet. A
/// refusal of the first write would break programs of earlier releases.
async fn warn_of_undecided_kinds(args: &CreateArgs, peer: &Peer) {
    let shared = args.write_in.iter().filter_map(|it| it.split_once('='));
    let shared = shared.filter(|(name, prefix)| *name != KV && !prefix.is_empty());
    let mut names = BTreeSet::from_iter(shared.map(|(name, _)| name));
    let consistency = "local".to_owned();
    if !names.is_empty()
        && let Ok(all) = read_all(peer, &Consistency { consistency }, &args.common.target).await
    {
        names.retain(|name| all.iter().all(|it| it.name != *name));
        for name in names {
            output::say(format_args!(
                "warning: the collection {} does not exist yet, so this token can decide whether \
                 it is a map or a set; write its first item yourself",
                escape::word(name.as_bytes())
            ));
        }
    }
}

/// Asks for the members' addresses, and warns if no other machine can reach any of them.
async fn addresses(peer: &Peer, common: &Common) -> Result<AddressesBody, Failure> {
    // A peer that has not joined its group yet lists no members. This request waits for a quorum.
    peer.ask(common.request(Method::GET, "/v1/access")).await?;
    if status::ask(peer, &common.target).await?.serves_by_key == Some(false) {
        return Err(Failure::new(
            Code::Failed,
            format!("{peer} does not serve clients that dial by key, so no token was created"),
            "ask another member, or let the program call `Server::serve_by_key` or run as a \
             `quorate_server::App`",
        ));
    }
    let call = ApiRequest::get("/v1/addresses", common.target.timeout_ms);
    let listed: AddressesBody = peer.ask(call).await?.json()?;
    let mut addresses = listed
        .members
        .iter()
        .flat_map(|it| &it.addresses)
        .peekable();
    if addresses.peek().is_none() {
        let message = format!("{peer} knows no address of a member, so no token was created");
        let hint = "run `quorate status` to see whether the peer has joined its group";
        return Err(Failure::new(Code::NoQuorum, message, hint));
    }
    if addresses.all(|it| it.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback())) {
        output::say(
            "warning: the members listen only on loopback, so the string works only on their \
             machine; start them with --listen or --relay",
        );
    }
    Ok(listed)
}

fn say_first(peer: &Peer) {
    let url = peer.to_string();
    let address = url.split_once("://").and_then(|it| it.1.parse().ok());
    let record = address.and_then(find::serving);
    let place = match record.as_ref().and_then(local_token::file_of) {
        Some(file) => format!("that of {peer} is in {}", file.display()),
        None => "it is in DIR/admin-token, or with --memory in the peer's rendezvous record".into(),
    };
    output::say(format_args!(
        "note: this is the group's first token, so anonymous access has ended on every peer\n\
         note: a peer without --http-token-file has a local administrator token, which commands on \
         its machine find by themselves; {place}"
    ));
}

async fn list(common: &Common) -> Result<(), Failure> {
    let body: TokensBody = common.list("/v1/access/tokens").await?.json()?;
    let row = |it: &TokenBody| {
        [
            escape::word(it.name.as_bytes()),
            words::time(&it.created),
            it.expires.as_deref().map_or("never".to_owned(), expiry),
            describe(it),
        ]
    };
    let head = ["NAME", "CREATED", "EXPIRES", "GRANTS"];
    print(&match common.output.format() {
        Format::Table => table(head, body.tokens.iter().map(row)),
        Format::Json => output::line(&body),
        Format::Jsonl => body.tokens.iter().map(output::line).collect(),
    })?;
    warn_if_local(body.local);
    Ok(())
}

/// Lists a token's grants, such as `read kv "config/"*, lock *`.
fn describe(token: &TokenBody) -> String {
    let describe = |grant: &Grant| {
        let keys = match (grant.prefix.as_deref(), &grant.prefix_base64) {
            (_, Some(encoded)) => format!("base64:{}*", escape::word(encoded.as_bytes())),
            (None | Some(""), None) => "*".to_owned(),
            (Some(prefix), None) => format!("{}*", escape::quoted(prefix.as_bytes())),
        };
        let collection = escape::word(grant.collection.as_deref().unwrap_or("").as_bytes());
        match grant.right {
            Right::Read => format!("read {collection} {keys}"),
            Right::Write => format!("write {collection} {keys}"),
            Right::Lock => format!("lock {keys}"),
            Right::Admin => "admin".to_owned(),
        }
    };
    let monitor = token.monitor.then(|| "monitor".to_owned());
    let calls = token.call.iter().map(|prefix| match prefix.as_bytes() {
        b"" => "call *".to_owned(),
        prefix => format!("call {}*", escape::quoted(prefix)),
    });
    joined(
        token
            .grants
            .iter()
            .map(describe)
            .chain(calls)
            .chain(monitor),
    )
    .unwrap_or_default()
}
