//! Verification of a peer's TLS certificate.
//!
//! A client reaches a local peer at a loopback address, which a certificate rarely names. The
//! peer's rendezvous record, which only the same user can write, therefore pins its certificate.
//! The pin outlasts a renewal: see [`pem::PINNED_NAME`].

use std::{
    fmt, io,
    path::Path,
    sync::{Arc, LazyLock},
};

use quorate_api::{
    escape,
    failure::{Code, Failure},
    pem,
};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

#[allow(deprecated, reason = "iroh already builds ring")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto::ring::default_provider()));

/// Loaded on first use, because reading them takes milliseconds.
static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

/// The certificates that a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// Those that the system's roots have issued for the host.
    System,
    /// Those for the host that are in a file, or that a certificate in the file has issued.
    File(RootCertStore, Vec<CertificateDer<'static>>),
    /// Only the one with this fingerprint, for any host.
    Pinned(String),
}

impl Trust {
    pub fn system() -> Arc<Self> {
        Arc::new(Self::System)
    }

    pub fn pinned(fingerprint: String) -> Arc<Self> {
        Arc::new(Self::Pinned(fingerprint))
    }

    /// Reads a PEM file, which errors call `label`.
    pub fn file(label: &str, path: &Path) -> Result<Arc<Self>, Failure> {
        let certificates = pem::certificates(label, path)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            let hint = "copy the certificate of the peer's issuer again";
            return Err(pem::invalid(
                label,
                path,
                "holds no valid certificate",
                hint,
            ));
        }
        Ok(Arc::new(Self::File(roots, certificates)))
    }

    /// Runs the handshake with `host`. An error names `endpoint`.
    pub async fn connect(
        self: &Arc<Self>,
        endpoint: &impl fmt::Display,
        host: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, Failure> {
        let handshake = async {
            let is_pinned = matches!(**self, Self::Pinned(_));
            let host = if is_pinned { pem::PINNED_NAME } else { host };
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
                .with_safe_default_protocol_versions()
                .map_err(io::Error::other)?
                .dangerous()
                .with_custom_certificate_verifier(Arc::<Self>::clone(self))
                .with_no_client_auth();
            let connector = TlsConnector::from(Arc::new(config));
            connector.connect(name, stream).await
        };
        handshake.await.map_err(|error| {
            let (why, hint) = explain(&error);
            let message = format!("cannot connect to {endpoint}: {}", escape::inert(&why));
            Failure::new(Code::Failed, message, hint)
        })
    }
}

fn explain(error: &io::Error) -> (String, &'static str) {
    use CertificateError as Bad;
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidMessage(_)) => (
            "the port does not serve TLS".to_owned(),
            "use http://, or start the peer with --http-tls-cert and --http-tls-key",
        ),
        Some(Error::InvalidCertificate(Bad::UnknownIssuer | Bad::BadSignature | Bad::Other(_))) => {
            (
                "its certificate is not from a trusted issuer".to_owned(),
                "pass the issuer's certificate, or a self-signed one itself, with \
                 --http-ca-file FILE",
            )
        }
        Some(Error::InvalidCertificate(Bad::ApplicationVerificationFailure)) => (
            "its certificate is not the one in the local peer's rendezvous record".to_owned(),
            "check which process listens on the port",
        ),
        Some(Error::InvalidCertificate(Bad::NotValidForNameContext { .. })) => (
            error.to_string(),
            "use a name or an address from the certificate's subjectAltName",
        ),
        Some(Error::InvalidCertificate(_)) => (
            error.to_string(),
            "check this machine's clock, or replace the peer's certificate with a renewed one",
        ),
        _ => (
            format!("the TLS handshake failed: {error}"),
            "check that the peer runs with --http-tls-cert, or choose another with --http ADDRESS",
        ),
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (roots, is_listed) = match self {
            Self::Pinned(pinned) if *pinned == pem::fingerprint(certificate) => {
                return Ok(ServerCertVerified::assertion());
            }
            Self::Pinned(_) => return Err(CertificateError::ApplicationVerificationFailure.into()),
            Self::System => (&*SYSTEM_ROOTS, false),
            Self::File(roots, listed) => (roots, listed.contains(certificate)),
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, issuers, now, algorithms) {
            // `openssl req -x509` marks a self-signed certificate as a CA, which webpki refuses for
            // a server. webpki has checked the validity period by then.
            Err(Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if is_listed => {}
            verified => verified?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
