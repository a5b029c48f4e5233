//! The options of a [`Builder`] for web pages.

use std::path::PathBuf;

use axum::http::Uri;
use quorate::procedure::Procedure;
use serde::Serialize;

use super::Builder;
use crate::auth::cors;

impl Builder {
    /// Serves the built page in `directory`, such as Vite's `dist`, **without a token**. The
    /// directory needs an `index.html`, which also answers deep links.
    ///
    /// The server keeps the files in memory, up to 128 MiB, and serves a new build once the
    /// directory has been unchanged for 2 s. It leaves out dotfiles other than `.well-known`, and
    /// symbolic links that lead out of the directory. The directory replaces all files from
    /// [`Self::site_file`].
    ///
    /// An unusable directory does not fail [`Self::bind`]. The group then has the problem
    /// `refused_site`, and visitors get the previous build, or a 503 if there is none.
    ///
    /// A page fails over among the members, so a server with a site admits their origins. With a
    /// [token](Self::token), it admits every origin.
    pub fn site(mut self, directory: impl Into<PathBuf>) -> Self {
        self.site.directory = Some(directory.into());
        self
    }

    /// As [`Self::site`], for one file of a page that is part of the program. `path` is relative,
    /// such as `index.html` or `assets/main.js`.
    pub fn site_file(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.site
            .files
            .push((path.to_owned(), content.into().into()));
        self
    }

    /// Adds a header to the site's files, such as `Content-Security-Policy`. A later value replaces
    /// an earlier one. `Cache-Control` replaces `no-cache`, and leaves alone the files that are
    /// `immutable`.
    pub fn site_header(mut self, name: &str, value: &str) -> Self {
        self.site
            .set_headers(&[(name.to_owned(), value.to_owned())]);
        self
    }

    /// Sets the URL that pages learn for this server, such as `https://one.shop.example`. The
    /// default has the bound address. Pages learn URLs only if the peers have joined the mesh.
    pub fn advertise(mut self, url: impl Into<String>) -> Self {
        self.advertised = Some(url.into());
        self
    }

    /// Puts the JSON Schemas of a procedure's arguments and result into `/v1/openapi.json`, such as
    /// those of `schemars::schema_for!`. They only describe: the Rust types still check each call.
    ///
    /// # Panics
    /// If a schema is no JSON object or boolean.
    #[track_caller]
    pub fn describe<A, R>(
        mut self,
        procedure: Procedure<A, R>,
        arguments: impl Serialize,
        result: impl Serialize,
    ) -> Self {
        let name = procedure.name();
        let schemas = [
            serde_json::to_value(arguments),
            serde_json::to_value(result),
        ];
        let schemas = schemas.map(Result::unwrap_or_default);
        assert!(
            schemas.iter().all(|it| it.is_object() || it.is_boolean()),
            "a schema of {name} is no JSON Schema: pass `schemars::schema_for!(TYPE)`"
        );
        self.schemas.insert(name, schemas);
        self
    }
}

/// Returns the URL in the form of a client's address: an origin, and perhaps a proxy's prefix.
pub(super) fn parse_url(text: &str) -> Result<String, String> {
    let uri = text.trim().parse::<Uri>().ok();
    let url = uri.filter(|uri| uri.query().is_none()).and_then(|uri| {
        let origin = cors::origin(&format!("{}://{}", uri.scheme()?, uri.authority()?)).ok()?;
        let is_http = origin.starts_with("http://") || origin.starts_with("https://");
        is_http.then(|| origin + uri.path().trim_end_matches('/'))
    });
    url.ok_or_else(|| format!("cannot advertise {text:?}: give a URL like https://one.example.org"))
}
