//! The TLS options of `quorate up`.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_http::unstable::{PemFile, Tls};

use crate::{
    base::{outcome::Failure, output, secret_file},
    platform::permissions::Access,
};

/// The options that turn on TLS.
#[derive(Debug, Args)]
pub(crate) struct TlsOptions {
    /// Serve HTTPS with the certificate chain in this PEM file, the peer's certificate first.
    ///
    /// The peer loads a renewed certificate and key by itself, within a few seconds.
    #[arg(long, value_name = "FILE", requires = "http_tls_key")]
    http_tls_cert: Option<PathBuf>,
    /// The PEM file that holds the private key of --http-tls-cert.
    #[arg(long, value_name = "FILE", requires = "http_tls_cert")]
    http_tls_key: Option<PathBuf>,
}

impl TlsOptions {
    /// Returns the scheme of the API's URL.
    pub(crate) fn scheme(&self) -> &'static str {
        match self.http_tls_cert {
            Some(_) => "https",
            None => "http",
        }
    }

    /// Reads the certificate and the key, if they are given, and checks that they match.
    pub(crate) fn load(&self) -> Result<Option<Tls>, Failure> {
        let (Some(cert_path), Some(key_path)) = (&self.http_tls_cert, &self.http_tls_key) else {
            return Ok(None);
        };
        let cert = PemFile::new("--http-tls-cert", cert_path);
        let tls = Tls::load(cert, PemFile::new("--http-tls-key", key_path))?;
        warn_if_public(key_path);
        Ok(Some(tls))
    }
}

/// Only warns, because Kubernetes mounts a TLS secret with mode 644 by default.
fn warn_if_public(path: &Path) {
    if let Ok(metadata) = path.metadata()
        && let Access::Others(mode) = secret_file::access(path, &metadata)
        && mode & 0o004 != 0
    {
        let path = path.display();
        output::say(format_args!(
            "warning: every user can read the TLS key; run `chmod o-r {path}`"
        ));
    }
}
