//! The options that say which peer a client command talks to.

use std::{env, ffi::OsStr, path::PathBuf, sync::Arc, time::Duration};

use clap::Args;
use futures::future::BoxFuture;
use quorate_client::unstable::{
    ENDPOINTS,
    answer::Answer,
    by_key::ByKey,
    call::{ApiRequest, Peer},
    endpoint::Endpoint,
    selector::{Endpoints, Selector},
    session::Session,
    survey::Survey,
    tls::Trust,
    writer::Writer,
};

use crate::{
    base::{
        names::{GROUP, NETWORK, name},
        outcome::Failure,
        output, secret_file,
    },
    peer::local_token,
};

use super::{
    collection::Collection,
    connect::{self, Source},
    find, milliseconds,
};

/// Which peer to ask, and for how long.
#[derive(Clone, Debug, Args)]
pub(crate) struct Target {
    /// The peer's HTTP address, as printed by `quorate up`. For failover, repeat the flag or
    /// separate several addresses with commas.
    ///
    /// [default: a running peer on this machine]
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "QUORATE_HTTP",
        hide_env_values = true
    )]
    http: Vec<String>,
    /// Dial the members by their keys, with a connection string from `quorate token create
    /// --connection-string`, or with the one in @FILE.
    #[arg(
        long,
        value_name = "STRING",
        env = "QUORATE_CONNECT",
        hide_env_values = true
    )]
    connect: Option<Source>,
    /// The network in which to look for a local peer.
    #[arg(long, value_name = "NAME", default_value = NETWORK, value_parser = name)]
    network: String,
    /// The group in which to look for a local peer. Ignored with --http.
    #[arg(long, value_name = "NAME", default_value = GROUP, value_parser = name)]
    group: String,
    /// A file that contains the bearer token.
    ///
    /// [default: the local administrator token, for a peer on this machine]
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_HTTP_TOKEN_FILE",
        hide_env_values = true
    )]
    http_token_file: Option<PathBuf>,
    /// A PEM file with the certificates to trust for HTTPS, in place of the system's roots.
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_HTTP_CA_FILE",
        hide_env_values = true
    )]
    http_ca_file: Option<PathBuf>,
    /// The timeout, in milliseconds or with a unit (30s). The command waits 3 s longer for a peer
    /// that does not respond at all. A transfer that makes progress does not time out.
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = milliseconds)]
    pub(super) timeout_ms: Duration,
}

impl Endpoints for Target {
    /// Returns at least one endpoint: those of `--connect`, of `--http`, or of the local peers.
    fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        if let Some(by_key) = self.by_key()? {
            return by_key.endpoints();
        }
        let token = self.http_token_file.as_deref();
        let token = token.map(secret_file::token).transpose()?;
        let mut endpoints = if self.http.is_empty() {
            let peers = find::in_group(&self.network, &self.group)?;
            peers.into_iter().map(|peer| peer.endpoint).collect()
        } else {
            self.with_trust(parse_list(&self.http)?)?
        };
        for endpoint in &mut endpoints {
            endpoint.token.clone_from(&token);
            endpoint.local_token = Some(|address| local_token::of(&find::serving(address)?));
        }
        Ok(endpoints)
    }

    fn are_named(&self) -> bool {
        !self.http.is_empty() && !matches!(self.by_key(), Ok(Some(_)))
    }

    fn learn<'a>(&'a self, from: &'a Endpoint, timeout: Duration) -> BoxFuture<'a, bool> {
        match self.by_key() {
            Ok(Some(by_key)) => by_key.learn(from, timeout),
            _ => Box::pin(async { false }),
        }
    }
}

impl Target {
    /// Returns the members of `--connect`, if it applies. A flag overrides a variable.
    pub(super) fn by_key(&self) -> Result<Option<&'static Arc<ByKey>>, Failure> {
        let is_flag = |value: &OsStr, variable| env::var_os(variable).as_deref() != Some(value);
        let Some(source) = &self.connect else {
            return Ok(None);
        };
        let is_connect_flag = is_flag(source.0.as_ref(), "QUORATE_CONNECT");
        let is_http_flag = (self.http.iter()).any(|it| is_flag(it.as_ref(), "QUORATE_HTTP"));
        if !is_connect_flag && (is_http_flag || source.0.is_empty()) {
            return Ok(None);
        }
        if !self.http.is_empty() && is_http_flag == is_connect_flag {
            return Err(Failure::usage(
                "both --connect and --http are given, as flags or as QUORATE_CONNECT and \
                 QUORATE_HTTP",
                "give only one of them as a flag, which overrides the variables",
            ));
        }
        // The token in the variable may be that of another group.
        let token = self.http_token_file.as_deref();
        let token = token.filter(|it| is_flag(it.as_ref(), "QUORATE_HTTP_TOKEN_FILE"));
        connect::open(source, token).map(Some)
    }

    /// Returns the selector for these options. Its notices go to stderr.
    pub(super) fn selector(&self) -> Selector {
        Selector {
            history: None,
            source: Arc::new(self.clone()),
            timeout: self.timeout_ms,
            notify: |line| output::say(line),
        }
    }

    /// Chooses a peer for writes with idempotency keys.
    pub(super) async fn writer(&self) -> Result<Writer, Failure> {
        Session::open(self.selector()).await.map(Writer::new)
    }

    /// Sends the only write of a command on the map `kv`.
    pub(super) async fn write(&self, call: ApiRequest) -> Result<Answer, Failure> {
        Writer::write_plain(Session::open(self.selector()).await?, call).await
    }

    /// Returns a collection of the group that these options name.
    pub(super) fn collection<'a>(&'a self, kind: &'a str, name: &'a str) -> Collection<'a> {
        let target = self;
        Collection { kind, name, target }
    }

    /// Chooses a peer. Fails if that would mean choosing between two histories.
    pub(super) async fn peer(&self) -> Result<Peer, Failure> {
        self.selector().peer().await
    }

    /// Like [`Self::peer`], but only warns about two histories, which an operator must inspect.
    pub(super) async fn peer_to_diagnose(&self) -> Result<Peer, Failure> {
        let warn = |Failure { message, hint, .. }| {
            output::say(format_args!("warning: {message}\nhint: {hint}"));
            Ok(())
        };
        self.selector().choose(None, warn).await
    }

    /// Returns the peers that have a quorum, or only the leader. The list is never empty.
    pub(super) async fn available_peers(&self, leader: bool) -> Result<Vec<Endpoint>, Failure> {
        let endpoints = self.endpoints()?;
        let survey = Survey::take(&endpoints, self.timeout_ms).await;
        survey.check_histories()?;
        survey.available(leader)
    }

    /// Returns the peer of a command that acts on that peer itself. Never chooses or fails over.
    pub(super) fn only_peer(&self) -> Result<Peer, Failure> {
        if self.by_key()?.is_some() {
            return Err(Failure::usage(
                "this command acts on one peer, but a connection string names a group",
                "name the peer with --http ADDRESS, or run `quorate member remove MEMBER`",
            ));
        }
        if self.http.is_empty()
            && let peers @ [first, _, ..] = &find::in_group(&self.network, &self.group)?[..]
        {
            let mut message = format!(
                "this command acts on one peer, but {} peers of group {} run on this machine:",
                peers.len(),
                self.group
            );
            for peer in peers {
                let (id, endpoint, pid) = (peer.id.short(), &peer.endpoint, peer.pid);
                message += &format!("\n  {id}  {endpoint}  process {pid}");
            }
            let hint = format!("name one of them, such as --http {}", first.endpoint);
            return Err(Failure::usage(message, hint));
        }
        match <[Endpoint; 1]>::try_from(self.endpoints()?) {
            Ok([endpoint]) => Ok(Peer::new(endpoint, None)),
            Err(several) => Err(Failure::usage(
                format!(
                    "this command acts on one peer, but {} addresses were given",
                    several.len()
                ),
                "name exactly one with --http ADDRESS, which overrides QUORATE_HTTP",
            )),
        }
    }

    fn with_trust(&self, mut endpoints: Vec<Endpoint>) -> Result<Vec<Endpoint>, Failure> {
        let mut secure: Vec<_> = (endpoints.iter_mut().filter(|it| it.trust.is_some())).collect();
        if let Some(path) = &self.http_ca_file {
            let trust = Trust::file("--http-ca-file", path)?;
            for endpoint in &mut secure {
                endpoint.trust = Some(trust.clone());
            }
        } else if !secure.is_empty() {
            // Hints suggest a local peer's address, which its certificate may not name.
            for local in find::in_network(&self.network).unwrap_or_default() {
                for endpoint in secure.iter_mut().filter(|it| ***it == local.endpoint) {
                    endpoint.trust.clone_from(&local.endpoint.trust);
                }
            }
        }
        Ok(endpoints)
    }
}

/// Parses addresses between commas and white space, and drops duplicates.
fn parse_list(values: &[String]) -> Result<Vec<Endpoint>, Failure> {
    let text = values.join(",");
    let addresses = text.split(|c: char| c == ',' || c.is_whitespace());
    let mut endpoints = Vec::new();
    for address in addresses.filter(|address| !address.is_empty()) {
        let endpoint = Endpoint::parse(address)?;
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
        if endpoints.len() > ENDPOINTS {
            return Err(Failure::usage(
                format!("--http has more than {ENDPOINTS} addresses"),
                "the addresses of the voters are enough",
            ));
        }
    }
    match endpoints.is_empty() {
        true => Endpoint::parse(&text).map(|endpoint| vec![endpoint]),
        false => Ok(endpoints),
    }
}
