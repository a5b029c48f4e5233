//! A self-signed certificate for 127.0.0.1, made by the `openssl` command.

use std::{path::Path, process::Command, sync::Arc};

use anyhow::{Context as _, ensure};
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, pem::PemObject as _},
};

/// The options of `quorate up` that serve the certificate from the working directory.
pub(crate) const OPTIONS: [&str; 2] = ["--http-tls-cert=cert.pem", "--http-tls-key=key.pem"];

/// Writes the certificate and its key to `directory`. Returns a client that trusts it.
pub(crate) fn certify(directory: &Path) -> anyhow::Result<Arc<ClientConfig>> {
    let output = Command::new("openssl")
        .args(["req", "-x509", "-nodes", "-subj", "/CN=localhost"])
        .args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"])
        .args(["-addext", "subjectAltName=IP:127.0.0.1"])
        // rustls refuses an authority's certificate as that of a server.
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-keyout", "key.pem", "-out", "cert.pem"])
        .current_dir(directory)
        .output()
        .context("cannot start openssl (Debian: openssl)")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "openssl failed: {error}");
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(directory.join("cert.pem"))?)?;
    #[allow(deprecated, reason = "iroh already builds ring")]
    let client = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(client))
}
