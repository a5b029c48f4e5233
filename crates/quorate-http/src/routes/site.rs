//! A built web page, such as Vite's `dist`, which needs no token.
//!
//! A request's path is only looked up among the [`files`] in memory, and never reaches the file
//! system. `tower-http` handles content types, encodings, ETags and ranges.

mod backend;
pub(crate) mod files;

use std::{
    collections::VecDeque,
    fmt::Debug,
    panic::RefUnwindSafe,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Redirect, Response},
};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate::platform::unstable::unblock;
use tokio::time::{Instant, timeout};
use tower_http::services::ServeDir;

use self::{
    backend::InMemory,
    files::{Files, INDEX},
};
use crate::base::{
    error::ApiError,
    limits::{REPLACED_SITE_BYTES, SITE_SCAN_INTERVAL, SITE_SCAN_WAIT},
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
    pub(crate) headers: Vec<(String, String)>,
}

/// Decides whether a directory may be served. Each scan asks, because a link may have changed.
pub trait SiteGuard: Debug + Send + Sync + RefUnwindSafe {
    /// Returns the cause and the next step, or `None` if the canonical `root` may be served.
    /// Blocks.
    fn objection(&self, root: &Path) -> Option<String>;
}

pub(crate) struct Site {
    files: Arc<Mutex<Arc<Files>>>,
    /// Locked during a scan.
    scanner: Option<Arc<tokio::sync::Mutex<Scanner>>>,
    headers: HeaderMap,
}

struct Scanner {
    directory: PathBuf,
    guard: Option<Arc<dyn SiteGuard>>,
    scanned: Instant,
    /// The reason of the last failure, which is logged once.
    failure: Option<String>,
    /// The replaced files that are being downloaded, oldest first.
    replaced: VecDeque<Arc<Bytes>>,
}

impl SiteOptions {
    /// Reads and compresses the files, if there are any. An error has a cause and a next step.
    pub(crate) async fn load(self) -> Result<Option<Site>, String> {
        if self.directory.is_none() && self.files.is_empty() {
            if self.headers.is_empty() {
                return Ok(None);
            }
            return Err("there are headers for a site, but no site: name its directory".to_owned());
        }
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| parse_header(name, value));
        let mut all = HeaderMap::new();
        for header in headers {
            let (name, value) = header?;
            all.insert(name, value);
        }
        let (directory, guard) = (self.directory.clone(), self.guard.clone());
        let files = unblock(move || match directory {
            Some(directory) => Files::scan(&directory, guard.as_deref(), &Files::default()),
            None => Files::of(self.files),
        });
        let scanner = self.directory.map(|directory| Scanner {
            directory,
            guard: self.guard,
            scanned: Instant::now(),
            failure: None,
            replaced: VecDeque::new(),
        });
        Ok(Some(Site {
            files: Arc::new(Mutex::new(Arc::new(files.await?))),
            scanner: scanner.map(|scanner| Arc::new(scanner.into())),
            headers: all,
        }))
    }
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = name.trim().parse::<HeaderName>().ok();
    match parsed.zip(value.trim().parse().ok()) {
        Some((name, _)) if OWN_HEADERS.contains(&name) => Err(format!(
            "the server sets the header {name} for each file: leave it out"
        )),
        Some(header) => Ok(header),
        None => Err(format!(
            "the site's header {name:?} is invalid: use a name without spaces, and one line"
        )),
    }
}

impl Site {
    pub(crate) async fn respond(&self, request: Request) -> Response {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return ApiError::wrong_method("GET").into_response();
        }
        let (request, _) = request.into_parts();
        let files = self.current_files().await;
        let name = match resolve(&files, request.uri.path(), &request.headers) {
            Target::File(name) => name,
            Target::Directory => return add_slash(&request.uri),
            Target::Missing => return not_found().into_response(),
        };
        let mut headers = request.headers;
        // The files have no times, because those differ between the peers.
        headers.remove(header::IF_MODIFIED_SINCE);
        headers.remove(header::IF_UNMODIFIED_SINCE);
        let mut response = serve(&files, &name, &request.method, &headers).await;
        // `ServeDir` ignores this condition, and a browser would join the parts of two versions.
        let condition = headers.get(header::IF_RANGE);
        if condition.is_some_and(|etag| Some(etag) != response.headers().get(header::ETAG)) {
            headers.remove(header::RANGE);
            response = serve(&files, &name, &request.method, &headers).await;
        }
        if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
            self.add_headers(&name, response.headers_mut());
        }
        response
    }

    fn add_headers(&self, name: &str, headers: &mut HeaderMap) {
        headers.remove(header::LAST_MODIFIED);
        let kind = headers.get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok());
        let text = kind.filter(|kind| kind.starts_with("text/"));
        if let Some(Ok(kind)) = text.map(|kind| format!("{kind}; charset=utf-8").parse()) {
            headers.insert(header::CONTENT_TYPE, kind);
        }
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.extend(self.headers.clone());
        if has_hash(name) {
            let for_ever = HeaderValue::from_static("max-age=31536000, immutable");
            headers.insert(header::CACHE_CONTROL, for_ever);
        }
        // The common steps add CORS headers for some origins.
        let varies = HeaderValue::from_static("accept-encoding, origin");
        headers.append(header::VARY, varies);
    }

    /// Returns the files, after a scan if one is due.
    async fn current_files(&self) -> Arc<Files> {
        let scanner = self.scanner.clone();
        let scanner = scanner.and_then(|scanner| scanner.try_lock_owned().ok());
        if let Some(mut scanner) = scanner.filter(|it| it.scanned.elapsed() >= SITE_SCAN_INTERVAL) {
            let files = Arc::clone(&self.files);
            // The scan outlives a request that gives up, so a hung disk blocks only one thread.
            let scan = tokio::spawn(async move {
                let mut scanner = unblock(move || {
                    scanner.scan(&files);
                    scanner
                })
                .await;
                scanner.scanned = Instant::now();
            });
            drop(timeout(SITE_SCAN_WAIT, scan).await);
        }
        Arc::clone(&self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Scanner {
    /// Keeps the old files after a failure, because a build empties its directory first. Blocks.
    fn scan(&mut self, files: &Mutex<Arc<Files>>) {
        let locked = || files.lock().unwrap_or_else(PoisonError::into_inner);
        let old = Arc::clone(&locked());
        match Files::scan(&self.directory, self.guard.as_deref(), &old) {
            Ok(new) => {
                self.replaced.extend(old.replaced_by(&new));
                *locked() = Arc::new(new);
                self.drop_replaced();
                self.failure = None;
            }
            Err(reason) if self.failure.as_ref() == Some(&reason) => {}
            Err(reason) => {
                tracing::warn!(target: "quorate::http", "serving the site's old files: {reason}");
                self.failure = Some(reason);
            }
        }
    }

    /// Drops the files that nobody downloads, and then ends the oldest downloads beyond the limit.
    fn drop_replaced(&mut self) {
        self.replaced.retain(|bytes| Arc::weak_count(bytes) > 0);
        let mut total: usize = self.replaced.iter().map(|bytes| bytes.len()).sum();
        while total > REPLACED_SITE_BYTES && self.replaced.len() > 1 {
            total -= self.replaced.pop_front().map_or(0, |bytes| bytes.len());
        }
    }
}

enum Target {
    File(String),
    /// A directory with a page, whose path lacks the final slash.
    Directory,
    Missing,
}

fn resolve(files: &Files, path: &str, headers: &HeaderMap) -> Target {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let name = path.strip_prefix('/').unwrap_or(&path);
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

async fn serve(files: &Arc<Files>, name: &str, method: &Method, headers: &HeaderMap) -> Response {
    let path = format!("/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let Ok(uri) = path.parse() else {
        return not_found().into_response();
    };
    let mut request = Request::new(Body::empty());
    *request.method_mut() = method.clone();
    *request.uri_mut() = uri;
    headers.clone_into(request.headers_mut());
    let mut service = ServeDir::with_backend("", InMemory(Arc::clone(files)))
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

/// Returns true for a script or a style with Vite's hash in its name: `assets/index-B1xq_9Tz.js`.
/// A wrong "yes" would keep an old file for a year, so a plain word does not count as a hash.
fn has_hash(name: &str) -> bool {
    let stem = name.strip_suffix(".js").or(name.strip_suffix(".css"));
    let stem = stem.and_then(|stem| stem.strip_prefix("assets/"));
    let Some([b'-', hash @ ..]) = stem.and_then(|stem| stem.as_bytes().last_chunk::<9>()) else {
        return false;
    };
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    hash.iter().all(is_base64) && hash[1..].iter().any(u8::is_ascii_uppercase)
}
