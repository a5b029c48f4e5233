//! The public API: a [`Builder`] binds a [`Listener`], which becomes a [`Server`].
//!
//! Binding comes before the peer starts, because the peer's rendezvous record has the address.

mod pages;

use std::{
    any::Any,
    fmt, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate::{
    Group, Named, Network, NetworkBuilder, backup::Backup, platform::unstable::unblock,
    unstable::problems::add_source,
};
use quorate_api::connection_string::ConnectionString;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
};

use crate::{
    auth::{
        audit::Audit,
        authenticate::Guard,
        cors,
        proxy::{TrustedProxy, trusted_proxy},
    },
    base::capacity::{Capacity, Wanted},
    peer::{
        local_peer::{Exposed, LocalPeer, Schemas},
        urls::{self, MemberOrigins},
        write_limit::WriteLimit,
    },
    routes::{
        cluster::addresses,
        collections::expose::{self, Expose},
        public::{PublicRoute, PublicRoutes},
        session::{Sessions, SignIn},
        site::{Site, SiteOptions},
    },
    serve::{
        by_key,
        port::Port,
        rendezvous::{self, GROUP_NOTE},
        service::{self, Service},
        startup::{Startup, with_local_token},
        tls::{PemFile, Tls},
    },
};

/// The options of a server. Created by [`Server::builder`].
#[must_use]
pub struct Builder {
    address: SocketAddr,
    token: Option<String>,
    tls: Option<(PemFile, PemFile)>,
    has_data_routes: bool,
    exposed: Exposed,
    origins: Vec<String>,
    proxies: Vec<String>,
    audit_log: Option<PathBuf>,
    limits: Wanted,
    token_writes: Option<u32>,
    site: SiteOptions,
    schemas: Schemas,
    advertised: Option<String>,
}

/// A bound port that serves no group yet.
///
/// Until [`Self::serve`] is called, the probes answer 503. The status, the members, the metrics and
/// the dashboard show the [announced](Self::announce) group once it is open, and other requests
/// wait.
#[must_use]
pub struct Listener {
    port: Port,
    startup: Arc<Startup>,
    connections: Arc<Semaphore>,
    stop: watch::Sender<bool>,
    guard: Guard,
    tls: Option<Tls>,
    has_data_routes: bool,
    exposed: Exposed,
    backup: Option<Arc<Backup>>,
    capacity: Capacity,
    token_writes: Option<u32>,
    public: PublicRoutes,
    sign_in: Option<SignIn>,
    schemas: Schemas,
    advertised: Option<String>,
}

/// A running server. Dropping it stops the server in the background.
#[must_use = "dropping a server stops it"]
pub struct Server {
    url: String,
    peer: Arc<LocalPeer>,
    stop: watch::Sender<bool>,
    service: Arc<Service>,
    port: Port,
    by_key: Option<JoinHandle<()>>,
}

/// The reason why [`Builder::bind`] or [`Server::serve_by_key`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address cannot be bound.
    #[error("cannot listen for HTTP on {address}")]
    #[non_exhaustive]
    Bind {
        /// The address from [`Builder::listen`].
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The address is not a loopback address, and the server has no token.
    #[error("{address} can be reached from other machines: set a token, or listen on 127.0.0.1")]
    #[non_exhaustive]
    TokenRequired {
        /// The address from [`Builder::listen`].
        address: SocketAddr,
    },
    /// The token is empty, or has a character that is not visible ASCII.
    #[error("the token must be one or more visible ASCII characters, without white space")]
    InvalidToken,
    /// An origin from [`Builder::allow_origin`] is invalid.
    #[error("the origin {origin:?} is invalid: {reason}")]
    #[non_exhaustive]
    InvalidOrigin {
        /// The origin.
        origin: String,
        /// The expected form.
        reason: String,
    },
    /// The file from [`Builder::audit_log`] cannot be opened.
    #[error("cannot open the audit log {}", path.display())]
    #[non_exhaustive]
    AuditLog {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The network is a `MemoryNetwork`, or another server already serves its clients by key.
    #[error("cannot serve by key: the network has no endpoint, or is already served by key")]
    ByKey,
    /// The certificate or the key is unusable.
    #[error("{reason}")]
    #[non_exhaustive]
    Tls {
        /// The file, its problem, and the next step.
        reason: String,
    },
    /// An address from [`Builder::trust_proxy`] is invalid.
    #[error("the proxy {proxy:?} is invalid: {reason}")]
    #[non_exhaustive]
    InvalidProxy {
        /// The address.
        proxy: String,
        /// The expected form.
        reason: String,
    },
    /// The limit from [`Builder::max_connections`] or [`Builder::max_watches`] cannot be reached.
    #[error("{reason}: lower the server's limits, or raise the process's limit on open files")]
    #[non_exhaustive]
    Limit {
        /// The limit and its obstacle.
        reason: String,
    },
    /// The [files](Builder::site_file) or the headers of the site are unusable, or the URL from
    /// [`Builder::advertise`] is.
    #[error("{reason}")]
    #[non_exhaustive]
    Site {
        /// The cause and the next step.
        reason: String,
    },
}

impl From<Error> for quorate::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

/// The options that `quorate-server` has already read or parsed.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Prepared {
    /// Replaces [`Builder::tls`].
    pub tls: Option<Tls>,
    /// Adds to [`Builder::trust_proxy`].
    pub proxies: Vec<TrustedProxy>,
    /// The administrator's token of a peer without a data directory.
    pub local_token: Option<String>,
    /// The memory from which the default limits follow.
    pub memory: Option<u64>,
}

impl Prepared {
    /// As [`Builder::bind`], with these options.
    pub async fn bind(self, builder: Builder) -> Result<Listener, Error> {
        builder.bind_with(self).await
    }
}

/// Returns the number of open files that the server of `builder` can need.
pub fn wanted_files(builder: &Builder) -> u64 {
    builder.limits.files()
}

/// Returns the directory whose files the server of `builder` would serve to anybody.
pub fn site_directory(builder: &Builder) -> Option<&Path> {
    builder.site.directory.as_deref()
}

/// Makes each scan of the site's directory ask `guard` first.
pub fn with_site_guard(
    mut builder: Builder,
    guard: impl crate::routes::site::SiteGuard + 'static,
) -> Builder {
    builder.site.guard = Some(Arc::new(guard));
    builder
}

/// As [`Builder::site_header`], but the site's files get all values of a repeated name.
pub fn with_site_headers(mut builder: Builder, headers: &[(String, String)]) -> Builder {
    builder.site.set_headers(headers);
    builder
}

/// Tells a server with a site the name that all members have on the LAN.
pub fn with_lan_name(mut builder: Builder, name: Option<String>) -> Builder {
    builder.site.lan_name = name;
    builder
}

/// Returns the other files that the server of `builder` would read or write, each with its purpose.
pub fn private_files(builder: &Builder) -> impl Iterator<Item = (&'static str, &Path)> {
    let pem_files = builder.tls.iter().flat_map(|(cert, key)| [cert, key]);
    let audit_log = builder.audit_log.as_deref();
    pem_files
        .map(|file| (file.label, file.path.as_path()))
        .chain(audit_log.map(|path| ("the audit log", path)))
}

/// Adds the route `/v1/session`. A program that has set no limit on each token's writes gets
/// `token_writes`, because anybody may now be able to get a token.
pub fn with_sign_in(mut listener: Listener, sign_in: SignIn, token_writes: u32) -> Listener {
    listener.sign_in = Some(sign_in);
    listener.token_writes.get_or_insert(token_writes);
    listener
}

impl Builder {
    /// Sets the address to listen on. The default is a free port of 127.0.0.1. Any address other
    /// than a loopback address needs a [token](Self::token).
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.address = address;
        self
    }

    /// Sets the administrator's token. Every request then needs the header `Authorization: Bearer
    /// TOKEN`, with this token or one that the group stores. Without the header, a caller gets only
    /// the status codes of `/healthz` and `/readyz`, and the files of the dashboard.
    ///
    /// A server without a token admits every process on this machine until the group stores its
    /// first token. The administrator's token is then the file `admin-token` in the peer's data
    /// directory, which [`Listener::serve`] creates.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Appends a line of JSON for each request to the file at `path`, with the time, principal,
    /// action, key, result and cursor. A line never holds a value or a token.
    ///
    /// A thread writes the file, and follows a rotation by itself. On Unix, `path` may also be a
    /// FIFO or `/dev/stdout`. If more than 8 MiB of lines wait, further ones are dropped, and the
    /// log states their number. A failure shows in the status, the metrics and `tracing`.
    pub fn audit_log(mut self, path: impl Into<PathBuf>) -> Self {
        self.audit_log = Some(path.into());
        self
    }

    /// Serves HTTPS with the certificate chain and the private key in these PEM files. The server
    /// loads renewed files by itself, within a few seconds.
    pub fn tls(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let certificate = PemFile::new("the certificate file", certificate);
        self.tls = Some((certificate, PemFile::new("the key file", key)));
        self
    }

    /// Leaves out the [data routes](crate), which then answer 404 with the error `not_served`.
    ///
    /// Use this if the program has a collection named `kv` with other types, or if HTTP callers
    /// must not touch the program's leases, locks and procedures.
    pub fn without_data_routes(mut self) -> Self {
        self.has_data_routes = false;
        self
    }

    /// Serves the collection `named` with its keys and values as JSON, in the form that
    /// `serde_json` gives its types. A write that does not fit them is refused with the path of the
    /// field. The bounds or the capacity of `named` apply too.
    ///
    /// A collection that is not exposed is read-only bytes, unless it holds JSON. A later call for
    /// the same name replaces an earlier one.
    ///
    /// ```no_run
    /// use quorate::{Map, Named};
    ///
    /// const STOCK: Named<Map<String, u64>> = Named::new("stock");
    /// let builder = quorate_http::Server::builder().expose(STOCK);
    /// ```
    pub fn expose<C: Expose>(mut self, named: Named<C>) -> Self {
        self.exposed
            .insert(named.name(), (C::KIND, expose::codec(named)));
        self
    }

    /// Lets the web pages of `origin`, such as `https://shop.example`, call the API. By default no
    /// foreign origin may. Without a [token](Self::token), those pages are administrators.
    ///
    /// `"*"` allows every origin, and needs a [token](Self::token). A page then still needs a token
    /// for the API, which a browser never adds by itself.
    pub fn allow_origin(mut self, origin: impl Into<String>) -> Self {
        self.origins.push(origin.into());
        self
    }

    /// Takes the client's address from `X-Forwarded-For` in requests from `proxy`, which is an IP
    /// address or a network such as `10.0.0.0/8`. The audit log and the rate limit on wrong tokens
    /// use that address. By default the header is ignored.
    pub fn trust_proxy(mut self, proxy: impl Into<String>) -> Self {
        self.proxies.push(proxy.into());
        self
    }

    /// Sets the most open TCP connections. A further one gets a 429 and is closed.
    ///
    /// The default is 16,000, or as many as the process's soft limit on open files allows after 192
    /// files for the peer. That limit is often 1,024, and the server does not raise it.
    pub fn max_connections(mut self, connections: usize) -> Self {
        self.limits.connections = Some(connections);
        self
    }

    /// Sets the most open watches. A further one gets a 429, unless its token has few: a reserve of
    /// a quarter keeps one token from locking the others out.
    ///
    /// The default is five eighths of the connections, which is 10,000. Unless the connections are
    /// set, it is at least 256.
    pub fn max_watches(mut self, watches: usize) -> Self {
        self.limits.watches = Some(watches);
        self
    }

    /// Limits each stored token without admin to `per_minute` writes a minute, which may come at
    /// once, and to 8 new outbox devices a day. A further request gets a 429, and changes nothing.
    /// By default there is no limit.
    ///
    /// Every request that is not a read counts, including a refused call and the renewal of a
    /// lease, and so does each write of an outbox. Each server counts by itself, in memory, and by
    /// the token's name.
    pub fn max_token_writes(mut self, per_minute: u32) -> Self {
        self.token_writes = Some(per_minute);
        self
    }

    /// Opens the files and binds the address. Cancel-safe.
    ///
    /// # Errors
    /// See the variants of [`Error`].
    pub async fn bind(self) -> Result<Listener, Error> {
        self.bind_with(Prepared::default()).await
    }

    async fn bind_with(self, mut prepared: Prepared) -> Result<Listener, Error> {
        let address = self.address;
        match &self.token {
            None if !address.ip().is_loopback() => return Err(Error::TokenRequired { address }),
            // An empty token would match a request without one.
            Some(token) if token.is_empty() || !token.bytes().all(|it| it.is_ascii_graphic()) => {
                return Err(Error::InvalidToken);
            }
            _ => {}
        }
        let capacity = self.limits.capacity(prepared.memory);
        let capacity = capacity.map_err(|reason| Error::Limit { reason })?;
        let mut origins = check_origins(self.origins, self.token.is_some())?;
        let unusable = |reason| Error::Site { reason };
        let advertised = self.advertised.as_deref().map(pages::parse_url);
        let advertised = advertised.transpose().map_err(unusable)?;
        let public = PublicRoutes::with_site(self.site.load().await.map_err(unusable)?);
        // A page may come from a member that this peer has never met, or from any of its names.
        if public.has_site() && self.token.is_some() {
            origins.push(cors::ANY.to_owned());
        }
        for proxy in self.proxies {
            let parsed = trusted_proxy(&proxy);
            prepared
                .proxies
                .push(parsed.map_err(|reason| Error::InvalidProxy { proxy, reason })?);
        }
        let files = self.tls;
        let tls = unblock(move || files.map(|(cert, key)| Tls::load(cert, key))).await;
        let tls = tls.transpose().map_err(|failure| Error::Tls {
            reason: format!("{}: {}", failure.message, failure.hint),
        })?;
        let open =
            |path: PathBuf| Audit::open(&path).map_err(|source| Error::AuditLog { path, source });
        let audit_log = self.audit_log;
        let audit = unblock(move || audit_log.map(open)).await.transpose()?;
        let guard = Guard {
            token: self.token,
            local_token: prepared.local_token,
            origins,
            member_origins: None,
            proxies: prepared.proxies,
            audit: audit.map(Arc::new),
        };
        let tls = prepared.tls.or(tls);
        let (stop, stopping) = watch::channel(false);
        let startup = Startup::new(guard.clone(), stopping.clone());
        let service = Service::starting(Arc::clone(&startup), capacity);
        let connections = Arc::clone(&service.connections);
        let port = Port::serve(address, tls.clone(), service, stopping);
        Ok(Listener {
            port: port.map_err(|source| Error::Bind { address, source })?,
            startup,
            connections,
            stop,
            guard,
            exposed: self.exposed,
            tls,
            has_data_routes: self.has_data_routes,
            backup: None,
            capacity,
            token_writes: self.token_writes,
            public,
            sign_in: None,
            schemas: self.schemas,
            advertised,
        })
    }
}

fn check_origins(origins: Vec<String>, has_token: bool) -> Result<Vec<String>, Error> {
    let check = |origin: String| {
        let checked = match origin.as_str() {
            cors::ANY if has_token => Ok(origin.clone()),
            cors::ANY => Err("every page would be an administrator; set a token".into()),
            _ => cors::origin(&origin),
        };
        checked.map_err(|reason| Error::InvalidOrigin { origin, reason })
    };
    origins.into_iter().map(check).collect()
}

impl Listener {
    /// Returns the bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.port.address
    }

    /// Adds this server to the rendezvous record of the peer that `network` builds, so that
    /// `quorate status --network NETWORK --group GROUP` and the other commands find it.
    ///
    /// A peer announces one server. Commands reach any other server with `--http ADDRESS`.
    pub fn announce(&self, mut network: NetworkBuilder, group: &str) -> NetworkBuilder {
        if self.guard.token.is_none() {
            network = network.note(rendezvous::LOCAL_TOKEN_NOTE, "yes");
        }
        rendezvous::note_http(
            self.startup.observe(network, group).note(GROUP_NOTE, group),
            self.port.address,
            self.tls.as_ref(),
        )
    }

    /// Reports the progress of `backup` in the status and on the dashboard.
    pub fn with_backup(mut self, backup: Arc<Backup>) -> Self {
        self.backup = Some(backup);
        self
    }

    /// Serves `content` from memory at `GET path`, without a token. A later file or route with the
    /// same path replaces this one.
    ///
    /// # Panics
    /// If `content_type` is no valid header value, or `path` is no absolute, percent-encoded path.
    /// Also if its first segment is `v1`, `ui`, `metrics`, `healthz` or `readyz`.
    #[track_caller]
    pub fn with_file(
        mut self,
        path: &str,
        content_type: &str,
        content: impl Into<Vec<u8>>,
    ) -> Self {
        let content_type = content_type.parse().expect("a valid content type");
        let file = PublicRoute::File(content_type, content.into().into());
        self.public.insert(path, file);
        self
    }

    /// Answers `POST path` with `handler`, **without a token**, for example to sign a visitor in.
    ///
    /// The handler gets the request's JSON, which has at most 16 KiB, and the client's address as
    /// [`Builder::trust_proxy`] defines it. `Ok` becomes the response's JSON, and `Err` the message
    /// of a 409 `refused`. Only the limit on connections bounds the calls, so the handler must
    /// limit what it creates. Its future may be dropped when the client disconnects.
    ///
    /// # Panics
    /// If `path` is invalid, as in [`Self::with_file`].
    #[track_caller]
    pub fn with_public_route<A, R, F>(
        mut self,
        path: &str,
        handler: impl Fn(A, Option<IpAddr>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + Send,
        R: Serialize,
        F: Future<Output = Result<R, String>> + Send,
    {
        self.public.insert(path, PublicRoute::handler(handler));
        self
    }

    /// Serves `group`, which must be a group of `network`, on the runtime that has bound the port.
    ///
    /// Warnings go to `tracing`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn serve<M: Send + Sync + 'static>(self, network: &Network, group: &Group<M>) -> Server {
        let mut guard = with_local_token(self.guard, network);
        let audit = guard.audit.as_deref().map(Audit::problem_source);
        let tls = self.tls.as_ref().map(Tls::problem_source);
        if let Some(site) = self.public.site() {
            let found = network
                .recovery()
                .filter(|_| !quorate_env::unstable::is_simulated());
            site.start(found.map(|found| &*found.path));
        }
        let site = self.public.site().map(Site::problem_source);
        for source in audit.into_iter().chain(tls).chain(site) {
            add_source(group, source);
        }
        let mut peer = LocalPeer::new(network.clone(), group.clone(), self.stop.subscribe());
        (peer.backup, peer.exposed) = (self.backup, self.exposed);
        peer.capacity = self.capacity.with_memory(peer.memory().limit());
        let collections = (group as &dyn Any).downcast_ref::<Group>();
        let data = collections.filter(|_| self.has_data_routes).cloned();
        peer.procedures = data.as_ref().map(Group::procedures);
        peer.write_limit = self.token_writes.map(WriteLimit::new);
        peer.schemas = self.schemas;
        peer.has_sign_in = self.sign_in.is_some();
        let peer = Arc::new(peer);
        let (mut public, connections) = (self.public, self.connections);
        if let Some(sign_in) = self.sign_in {
            public.insert_sessions(Sessions::new(sign_in, Arc::clone(&peer)));
        }
        let scheme = self.tls.as_ref().map_or("http", |_| "https");
        if self.advertised.is_some() || !public.is_empty() || !guard.origins.is_empty() {
            let bound = format!("{scheme}://{}", self.port.address);
            urls::publish(&peer, &self.advertised.unwrap_or(bound));
        }
        if public.has_site() && guard.token.is_none() {
            guard.member_origins = MemberOrigins::follow(&peer);
        }
        let service =
            service::with_public_routes(Arc::clone(&peer), data, guard, public, connections);
        self.startup.finish(Arc::clone(&service));
        Server {
            url: format!("{scheme}://{}", rendezvous::reachable(self.port.address)),
            peer,
            stop: self.stop,
            service,
            port: self.port,
            by_key: None,
        }
    }
}

impl Server {
    /// Returns the default options: plain HTTP on a free port of 127.0.0.1, without a token.
    pub fn builder() -> Builder {
        Builder {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            token: None,
            tls: None,
            has_data_routes: true,
            exposed: Exposed::new(),
            origins: Vec::new(),
            proxies: Vec::new(),
            audit_log: None,
            limits: Wanted::default(),
            token_writes: None,
            site: SiteOptions::default(),
            schemas: Schemas::new(),
            advertised: None,
        }
    }

    /// Returns the URL at which this machine reaches the server, such as `http://127.0.0.1:8080`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Also serves clients that dial this peer by its key, once the group has stored tokens. Each
    /// of their requests needs a stored token or that of [`Builder::token`].
    ///
    /// A program that has mounted the network adds `.accept(quorate_http::ALPN, protocol.clone())`
    /// to its router. The server takes at most 512 such clients, and 256 that have shown no token.
    ///
    /// # Errors
    /// [`Error::ByKey`].
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn serve_by_key(&mut self) -> Result<(), Error> {
        let serving = by_key::serve(Arc::clone(&self.peer), Arc::clone(&self.service));
        self.by_key = Some(tokio::spawn(serving.ok_or(Error::ByKey)?));
        Ok(())
    }

    /// Returns the connection string for `token`, with the current members' keys and addresses, or
    /// `None` if this peer has not joined its group or knows no address. O(peers). Cancel-safe.
    pub async fn connection_string(&self, token: &str) -> Option<String> {
        let listed = addresses::of_members(&self.peer).await;
        let string = ConnectionString::new(token.to_owned(), listed);
        (!string.members.is_empty()).then(|| string.encode())
    }

    /// Waits until `quorate leave` or `POST /v1/leave` has removed this peer from its group. The
    /// program should then stop. Cancel-safe.
    pub async fn left(&self) {
        self.peer.left.notified().await;
        // Other and later callers must see the departure too.
        self.peer.left.notify_one();
    }

    /// Closes the port, ends open watches, and waits up to 1 s for the responses in flight. Call
    /// this before [`Network::close`]. The server also stops if the future is dropped.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        for task in self.by_key.into_iter().chain([self.port.close()]) {
            // A task that has panicked has ended too.
            task.await.unwrap_or_default();
        }
    }
}

// These implementations leave out the token.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener")
            .field("address", &self.port.address)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}
