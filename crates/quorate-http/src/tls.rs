//! TLS for the HTTP API: the options, the certificate, its renewal and the handshake.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use clap::Args;
use rustls::{
    Error, InconsistentKeys, ServerConfig,
    crypto::ring,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    limits::{CERTIFICATE_POLL, HANDSHAKE_TIME},
    outcome::Failure,
    output::{
        self,
        log::{Level, event},
    },
    pem,
};

use super::socket::Socket;

const CERT: &str = "--http-tls-cert";
const KEY: &str = "--http-tls-key";

/// The first byte of a TLS handshake record. No HTTP method starts with it.
const HANDSHAKE: u8 = 0x16;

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

/// A loaded certificate with its key.
#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    certificates: Arc<Certificates>,
    /// See [`pem::fingerprint`].
    pub(crate) fingerprint: String,
}

#[derive(Debug)]
struct Certificates {
    cert_path: PathBuf,
    key_path: PathBuf,
    /// The certificate at the start, for [`pem::PINNED_NAME`].
    first: Arc<CertifiedKey>,
    current: RwLock<Arc<CertifiedKey>>,
}

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The result of [`accept`].
pub(super) enum Accepted {
    /// The connection is ready for requests.
    Ready(Box<dyn Stream>),
    /// The client sent plain HTTP to a TLS port.
    NeedsTls(Box<dyn Stream>),
    /// The handshake failed or timed out.
    Failed,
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
        let first = read(cert_path, key_path)?;
        let fingerprint = first.cert.first().map(pem::fingerprint).unwrap_or_default();
        let certificates = Arc::new(Certificates {
            cert_path: cert_path.clone(),
            key_path: key_path.clone(),
            current: RwLock::new(Arc::clone(&first)),
            first,
        });
        let resolver = Arc::clone(&certificates);
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map(|builder| builder.with_no_client_auth().with_cert_resolver(resolver));
        let mut config = config.map_err(|error| unusable(&error, cert_path, key_path))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        warn_if_public(key_path);
        Ok(Some(Tls {
            acceptor: Arc::new(config).into(),
            certificates,
            fingerprint,
        }))
    }
}

impl Tls {
    /// Loads renewed files for as long as the runtime runs.
    pub(crate) fn follow_renewals(&self) {
        ignore_reload_signal();
        let certificates = Arc::clone(&self.certificates);
        tokio::spawn(async move {
            let mut failures = 0_u64;
            loop {
                sleep(CERTIFICATE_POLL).await;
                let certificates = Arc::clone(&certificates);
                let Ok(Err(failure)) = spawn_blocking(move || certificates.renew()).await else {
                    failures = 0;
                    continue;
                };
                failures += 1;
                // One failure is normal between the replacement of the two files.
                if failures == 2 {
                    let Failure { message, hint, .. } = failure;
                    let text = format!("still serving the previous certificate: {message}; {hint}");
                    event(Level::Warn, &text);
                }
            }
        });
    }
}

impl Certificates {
    fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn renew(&self) -> Result<(), Failure> {
        // A pipe can be read only once, and a key may be deleted on purpose after the start.
        if !self.cert_path.is_file()
            || !self.key_path.is_file()
            || pem::certificates(CERT, &self.cert_path)? == self.current().cert
        {
            return Ok(());
        }
        let renewed = read(&self.cert_path, &self.key_path)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = renewed;
        let path = self.cert_path.display();
        event(
            Level::Info,
            &format!("loaded a renewed certificate from {path}"),
        );
        Ok(())
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(match hello.server_name() {
            Some(pem::PINNED_NAME) => Arc::clone(&self.first),
            _ => self.current(),
        })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls({})", self.fingerprint)
    }
}

/// Runs the handshake if the server has TLS, for at most [`HANDSHAKE_TIME`].
pub(super) async fn accept(tls: Option<Tls>, socket: Socket) -> Accepted {
    let Some(tls) = tls else {
        return Accepted::Ready(Box::new(socket));
    };
    let handshake = async {
        match socket.first_byte().await {
            Some(HANDSHAKE) => match tls.acceptor.accept(socket).await {
                Ok(stream) => Accepted::Ready(Box::new(stream)),
                Err(error) => {
                    tracing::debug!(target: "quorate::http", %error, "a TLS handshake failed");
                    Accepted::Failed
                }
            },
            Some(_) => Accepted::NeedsTls(Box::new(socket)),
            None => Accepted::Failed,
        }
    };
    let accepted = timeout(HANDSHAKE_TIME, Box::pin(handshake)).await;
    accepted.unwrap_or(Accepted::Failed)
}

fn read(cert_path: &Path, key_path: &Path) -> Result<Arc<CertifiedKey>, Failure> {
    let chain = pem::certificates(CERT, cert_path)?;
    let key = pem::private_key(KEY, key_path)?;
    let pair = CertifiedKey::from_der(chain, key, &ring::default_provider());
    pair.map(Arc::new)
        .map_err(|error| unusable(&error, cert_path, key_path))
}

/// Keeps the SIGHUP of a renewal hook from ending the peer. On a terminal, SIGHUP still ends it.
fn ignore_reload_signal() {
    #[cfg(unix)]
    {
        use std::io::{IsTerminal as _, stderr, stdin, stdout};
        use tokio::signal::unix::{SignalKind, signal};
        if !(stdin().is_terminal() || stdout().is_terminal() || stderr().is_terminal()) {
            // The handler stays installed.
            drop(signal(SignalKind::hangup()));
        }
    }
}

fn unusable(error: &Error, cert_path: &Path, key_path: &Path) -> Failure {
    match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => pem::invalid(
            KEY,
            key_path,
            &format!(
                "is not the key of the first certificate in {}",
                cert_path.display()
            ),
            "use the key that the certificate was issued for, and put the peer's certificate \
             before those of its issuers",
        ),
        Error::InvalidCertificate(_) => pem::invalid(
            CERT,
            cert_path,
            "does not start with a valid X.509 v3 certificate",
            "issue a certificate with a subjectAltName extension",
        ),
        _ => pem::invalid(
            KEY,
            key_path,
            "holds a damaged or unsupported key",
            "use an ECDSA P-256 or P-384 key, an Ed25519 key, or an RSA key of 2048 to 4096 bits",
        ),
    }
}

/// Only warns, because Kubernetes mounts a TLS secret with mode 644 by default.
fn warn_if_public(path: &Path) {
    #[cfg(unix)]
    if let Ok(metadata) = path.metadata()
        && std::os::unix::fs::MetadataExt::mode(&metadata) & 0o004 != 0
    {
        let path = path.display();
        output::say(format_args!(
            "warning: every user can read the TLS key; run `chmod o-r {path}`"
        ));
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
        time::Instant,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_handshake_that_stalls_times_out() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let options = TlsOptions {
            http_tls_cert: Some(file.path().to_owned()),
            http_tls_key: Some(file.path().to_owned()),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for sent in [&[][..], &[HANDSHAKE, 3, 1]] {
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(sent).await.unwrap();
            let socket = Socket::new(listener.accept().await.unwrap().0, true);
            let began = Instant::now();
            let accepted = accept(options.load().unwrap(), socket).await;
            assert!(matches!(accepted, Accepted::Failed));
            assert_eq!(began.elapsed().as_secs(), HANDSHAKE_TIME.as_secs());
        }
    }
}
