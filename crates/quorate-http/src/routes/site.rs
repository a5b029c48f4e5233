//! A built web page, such as Vite's `dist`, which needs no token.
//!
//! A request's path is only looked up among the [`files`] in memory, and never reaches the file
//! system. `tower-http` handles content types, encodings, ETags and ranges. The [`follower`]
//! replaces the files when the directory has a new build.

mod backend;
mod cache;
pub(crate) mod files;
mod follower;
mod listing;
pub(crate) mod names;
mod references;

use std::{
    fmt::{self, Debug},
    io,
    panic::RefUnwindSafe,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Redirect, Response},
};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorate::{platform::unstable::unblock, unstable::problems::ProblemSource};
use quorate_env::unstable::Locked as _;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tower_http::services::ServeDir;

use self::{
    backend::InMemory,
    cache::Cache,
    files::{File, Files, INDEX},
    follower::{Current, Follower, Served},
};
use crate::base::{
    error::ApiError,
    limits::{CHALLENGE_WAIT, SITE_QUIET},
};

/// The headers that describe one file, and that a program therefore cannot set for all.
const OWN_HEADERS: [HeaderName; 7] = [
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::ETAG,
    header::TRANSFER_ENCODING,
];

/// What a builder has been told about its site.
#[derive(Debug, Default)]
pub(crate) struct SiteOptions {
    /// Replaces `files`.
    pub(crate) directory: Option<PathBuf>,
    pub(crate) guard: Option<Arc<dyn SiteGuard>>,
    pub(crate) files: Vec<(String, Bytes)>,
    /// All values of a name are sent.
    pub(crate) headers: Vec<(String, String)>,
    /// The name that all members have on the LAN.
    pub(crate) lan_name: Option<String>,
}

/// Decides whether a directory may be served. Each scan asks, because a link may have changed.
pub trait SiteGuard: Debug + Send + Sync + RefUnwindSafe {
    /// Returns the cause and the next step, or `None` if the canonical `root` may be served.
    /// Blocks.
    fn objection(&self, root: &Path) -> Option<(String, String)>;
}

pub(crate) struct Site {
    current: Arc<Current>,
    /// The follower of a directory, until the server starts.
    follower: Mutex<Option<Follower>>,
    headers: HeaderMap,
    lan_name: Option<String>,
}

/// Why some files are not served.
#[derive(Clone, PartialEq, Debug)]
struct Refusal {
    cause: String,
    next_step: String,
}

impl Refusal {
    fn new(cause: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            next_step: next_step.into(),
        }
    }

    fn unreadable(path: &Path, error: &io::Error) -> Self {
        let cause = format!("cannot read {path:?}: {error}");
        Self::new(cause, "let the peer's user read it")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.next_step)
    }
}

impl SiteOptions {
    /// Replaces the earlier values of the names in `headers`.
    pub(crate) fn set_headers(&mut self, headers: &[(String, String)]) {
        for (name, _) in headers {
            self.headers
                .retain(|(earlier, _)| !earlier.trim().eq_ignore_ascii_case(name.trim()));
        }
        self.headers.extend_from_slice(headers);
    }

    /// Reads and compresses the files, if there are any. An error has a cause and a next step.
    ///
    /// The content of a directory is never an error. All voters get the same build, so a bad one
    /// would otherwise keep the whole group from starting.
    pub(crate) async fn load(self) -> Result<Option<Site>, String> {
        if self.directory.is_none() && self.files.is_empty() {
            if self.headers.is_empty() {
                return Ok(None);
            }
            return Err("there are headers for a site, but no site: name its directory".to_owned());
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let (name, value) = parse_header(name, value)?;
            headers.append(name, value);
        }
        let (served, follower) = match self.directory {
            Some(directory) => {
                let now = Instant::now();
                let follower = unblock(move || Follower::new(directory, self.guard, now));
                let follower = follower.await;
                (follower.served(), Some(follower))
            }
            None => {
                let files = unblock(move || Files::of(self.files)).await;
                let files = files.map_err(|refusal| format!("the site is unusable: {refusal}"))?;
                (Served::of_program(files), None)
            }
        };
        Ok(Some(Site {
            current: Arc::new(Current(watch::Sender::new(served))),
            follower: Mutex::new(follower),
            headers,
            lan_name: self.lan_name,
        }))
    }
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    // HTTP allows these quotes in a name, but they are left over from a shell's syntax.
    let parsed = name.trim().parse::<HeaderName>().ok();
    let parsed = parsed.filter(|_| !name.contains(['\'', '`']));
    match parsed.zip(value.trim().parse().ok()) {
        Some((name, _)) if OWN_HEADERS.contains(&name) => Err(format!(
            "the server sets the header {name} for each file: leave it out"
        )),
        Some(header) => Ok(header),
        None => Err(format!(
            "the site's header {name:?} is invalid: use a name without spaces or quotes, and one \
             line"
        )),
    }
}

impl Site {
    /// Starts to follow the directory. The peer must have locked its data directory.
    pub(crate) fn start(&self, data_directory: Option<&Path>) {
        let cache = data_directory.map(Cache::new);
        let current = Arc::clone(&self.current);
        (current.0).send_modify(|served| served.is_starting = cache.is_some());
        if let Some(follower) = self.follower.locked().take() {
            tokio::spawn(follower.run(cache, Arc::downgrade(&current)));
        } else if let Some(cache) = cache {
            let files = Arc::clone(&current.0.borrow().files);
            tokio::spawn(async move {
                let served = unblock(move || Served::resumed(&files, cache)).await;
                current.0.send_replace(served);
            });
        }
    }

    pub(crate) fn problem_source(&self) -> Arc<dyn ProblemSource> {
        self.current.clone()
    }

    pub(crate) fn lan_name(&self) -> Option<&str> {
        self.lan_name.as_deref()
    }

    pub(crate) async fn respond(&self, request: Request) -> Response {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return ApiError::wrong_method("GET").into_response();
        }
        let (request, _) = request.into_parts();
        let path = percent_decode_str(request.uri.path()).decode_utf8_lossy();
        let path = path.strip_prefix('/').unwrap_or(&path);
        let served = self.served_for(path).await;
        if served.files.own(INDEX).is_none() {
            return no_build().into_response();
        }
        let name = match resolve(&served.files, path, &request.headers) {
            Target::File(name) => name,
            Target::Directory => return add_slash(&request.uri),
            Target::Missing => return not_found().into_response(),
        };
        let Some(file) = served.files.get(&name) else {
            return not_found().into_response();
        };
        let mut headers = request.headers;
        // The files have no times, because those differ between the peers.
        headers.remove(header::IF_MODIFIED_SINCE);
        headers.remove(header::IF_UNMODIFIED_SINCE);
        let mut response = serve(file, &name, &request.method, &headers).await;
        if must_ignore_range(&headers, &response) {
            headers.remove(header::RANGE);
            response = serve(file, &name, &request.method, &headers).await;
        }
        if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
            self.add_headers(&served, &name, response.headers_mut());
        }
        response
    }

    /// Returns the present files. A challenge may have been written since the last scan.
    async fn served_for(&self, name: &str) -> Served {
        let mut scans = self.current.0.subscribe();
        let started = scans.wait_for(|served| !served.is_starting);
        drop(timeout(SITE_QUIET, started).await);
        if name.starts_with(names::CHALLENGES) {
            let found = scans.wait_for(|served| served.files.get(name).is_some());
            drop(timeout(CHALLENGE_WAIT, found).await);
        }
        self.current.0.borrow().clone()
    }

    fn add_headers(&self, served: &Served, name: &str, headers: &mut HeaderMap) {
        headers.remove(header::LAST_MODIFIED);
        let kind = headers.get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok());
        let text = kind.filter(|kind| kind.starts_with("text/"));
        if let Some(Ok(kind)) = text.map(|kind| format!("{kind}; charset=utf-8").parse()) {
            headers.insert(header::CONTENT_TYPE, kind);
        }
        headers.extend(self.headers.clone());
        if served.is_immutable(name) {
            let for_ever = HeaderValue::from_static("max-age=31536000, immutable");
            headers.insert(header::CACHE_CONTROL, for_ever);
        } else if served.may_be_cut(name) || !headers.contains_key(header::CACHE_CONTROL) {
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        }
        // The common steps add CORS headers for some origins.
        let varies = HeaderValue::from_static("accept-encoding, origin");
        headers.append(header::VARY, varies);
    }
}

/// Returns true if the whole file is the right response, and not the one from `ServeDir`.
fn must_ignore_range(request: &HeaderMap, response: &Response) -> bool {
    // `ServeDir` ignores this condition, and a browser would join the parts of two versions.
    let condition = request.get(header::IF_RANGE);
    if condition.is_some_and(|etag| Some(etag) != response.headers().get(header::ETAG)) {
        return true;
    }
    // It also refuses other units, several ranges and a long suffix (RFC 9110, 14.1.2 and 14.2).
    let range = request.get(header::RANGE);
    let range = range.and_then(|range| range.to_str().ok()?.strip_prefix("bytes="));
    let can_miss = range
        .is_some_and(|range| !range.contains(',') && (!range.starts_with('-') || range == "-0"));
    response.status() == StatusCode::RANGE_NOT_SATISFIABLE && !can_miss
}

enum Target {
    File(String),
    /// A directory with a page, whose path lacks the final slash.
    Directory,
    Missing,
}

fn resolve(files: &Files, name: &str, headers: &HeaderMap) -> Target {
    if files.get(name).is_some() {
        return Target::File(name.to_owned());
    }
    let index = format!("{name}{INDEX}");
    if (name.is_empty() || name.ends_with('/')) && files.get(&index).is_some() {
        return Target::File(index);
    }
    if files.get(&format!("{name}/{INDEX}")).is_some() {
        return Target::Directory;
    }
    // A missing script must fail as such, and not as a page that does not parse.
    let accept = headers.get(header::ACCEPT);
    let accept = accept.and_then(|accept| accept.to_str().ok());
    let is_navigation = accept.is_some_and(|accept| accept.contains("text/html"));
    let has_extension = name.rsplit('/').next().unwrap_or(name).contains('.');
    let is_hidden = name.split('/').any(|segment| segment.starts_with('.'));
    if is_hidden || (has_extension && !is_navigation) {
        return Target::Missing;
    }
    Target::File(INDEX.to_owned())
}

/// The location is relative, so that it names no other host and works under a proxy's prefix.
fn add_slash(uri: &Uri) -> Response {
    let last = uri.path().rsplit('/').next().unwrap_or_default();
    let query = uri.query().map(|query| format!("?{query}"));
    Redirect::temporary(&format!("./{last}/{}", query.unwrap_or_default())).into_response()
}

async fn serve(file: &File, name: &str, method: &Method, headers: &HeaderMap) -> Response {
    let backend = InMemory::new(file.clone(), names::extension(name));
    let Ok(uri) = format!("/{}", backend.name).parse() else {
        return not_found().into_response();
    };
    let mut request = Request::new(Body::empty());
    *request.method_mut() = method.clone();
    *request.uri_mut() = uri;
    headers.clone_into(request.headers_mut());
    let mut service = ServeDir::with_backend("", backend)
        .append_index_html_on_directories(false)
        .precompressed_br()
        .precompressed_gzip()
        .with_buf_chunk_size(16 << 10);
    match service.try_call(request).await {
        Ok(response) => response.map(Body::new),
        Err(_) => not_found().into_response(),
    }
}

fn not_found() -> ApiError {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "no_such_address",
        "the site has no such file",
        "reload the page, which may be from an earlier build; the API's routes start with /v1/",
    )
}

/// A visitor does not learn the cause, which names the peer's files.
fn no_build() -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no_site",
        "this peer has no page to serve",
        "try again later; `quorate status` shows the cause",
    )
}
