//! TLS for the HTTP API: the certificate, its renewal and the handshake.

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
};

use quorate::{
    health::{Problem, ProblemKind},
    unstable::problems::{ProblemSource, problem},
};
use quorate_api::{failure::Failure, pem};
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
    base::{
        connection::Socket,
        limits::{CERTIFICATE_POLL, HANDSHAKE_TIME, RUNNABLE_HANDSHAKES, TLS_BUFFER},
    },
    serve::{
        notice::{Notice, Notify},
        run_queue::RunQueue,
    },
};

/// The first byte of a TLS handshake record. No HTTP method starts with it.
const HANDSHAKE: u8 = 0x16;

/// A loaded certificate with its key.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    certificates: Arc<Certificates>,
    handshakes: Arc<RunQueue>,
    /// See [`pem::fingerprint`].
    pub(crate) fingerprint: String,
}

#[derive(Debug)]
struct Certificates {
    cert: PemFile,
    key: PemFile,
    /// The certificate at the start, for [`pem::PINNED_NAME`].
    first: Arc<CertifiedKey>,
    current: RwLock<Arc<CertifiedKey>>,
    /// Why the changed files are unusable.
    failure: RwLock<Option<Failure>>,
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

/// A PEM file, and the name under which errors mention it.
#[derive(Clone, Debug)]
pub struct PemFile {
    pub(super) label: &'static str,
    pub(super) path: PathBuf,
}

impl PemFile {
    /// Does not read the file yet.
    pub fn new(label: &'static str, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self { label, path }
    }
}

impl Tls {
    /// Reads the certificate and the key, and checks that they match.
    pub fn load(cert: PemFile, key: PemFile) -> Result<Self, Failure> {
        let first = read(&cert, &key)?;
        let fingerprint = first.cert.first().map(pem::fingerprint).unwrap_or_default();
        let certificates = Arc::new(Certificates {
            cert: cert.clone(),
            key: key.clone(),
            current: RwLock::new(Arc::clone(&first)),
            first,
            failure: RwLock::default(),
        });
        let resolver = Arc::clone(&certificates);
        #[allow(deprecated, reason = "iroh already builds ring")]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map(|builder| builder.with_no_client_auth().with_cert_resolver(resolver));
        let mut config = config.map_err(|error| unusable(&error, &cert, &key))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Self {
            acceptor: Arc::new(config).into(),
            certificates,
            handshakes: Arc::new(RunQueue::new(RUNNABLE_HANDSHAKES)),
            fingerprint,
        })
    }

    /// Loads renewed files until the future is dropped.
    pub(crate) async fn follow_renewals(self, notify: Notify) {
        let mut has_failed = false;
        loop {
            sleep(CERTIFICATE_POLL).await;
            let certificates = Arc::clone(&self.certificates);
            let renewed = spawn_blocking(move || certificates.renew(notify)).await;
            let failure = renewed.ok().and_then(Result::err);
            // One failure is normal between the replacement of the two files.
            let had_failed = std::mem::replace(&mut has_failed, failure.is_some());
            let shown = self.certificates.failure.write();
            *shown.unwrap_or_else(PoisonError::into_inner) = failure.filter(|_| had_failed);
        }
    }

    pub(crate) fn problem_source(&self) -> Arc<dyn ProblemSource> {
        self.certificates.clone()
    }
}

impl ProblemSource for Certificates {
    fn report(&self, problems: &mut Vec<Problem>) {
        if let Some(failure) = &*self.failure.read().unwrap_or_else(PoisonError::into_inner) {
            let message = format!(
                "still serving the previous certificate: {}",
                failure.message
            );
            problems.push(problem(ProblemKind::Certificate, message, &failure.hint));
        }
    }
}

impl Certificates {
    fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn renew(&self, notify: Notify) -> Result<(), Failure> {
        // A pipe can be read only once, and a key may be deleted on purpose after the start.
        if !self.cert.path.is_file()
            || !self.key.path.is_file()
            || pem::certificates(self.cert.label, &self.cert.path)? == self.current().cert
        {
            return Ok(());
        }
        let renewed = read(&self.cert, &self.key)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = renewed;
        notify(&Notice::Renewed(self.cert.path.clone()));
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
                Ok(mut stream) => {
                    stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER));
                    Accepted::Ready(Box::new(stream))
                }
                Err(error) => {
                    tracing::debug!(target: "quorate::http", %error, "a TLS handshake failed");
                    Accepted::Failed
                }
            },
            Some(_) => Accepted::NeedsTls(Box::new(socket)),
            None => Accepted::Failed,
        }
    };
    // The timeout is inside, so a handshake that has only waited for its turn can still complete.
    let handshake = timeout(HANDSHAKE_TIME, Box::pin(handshake));
    let accepted = tls.handshakes.limit(handshake).await;
    accepted.unwrap_or(Accepted::Failed)
}

fn read(cert: &PemFile, key: &PemFile) -> Result<Arc<CertifiedKey>, Failure> {
    let chain = pem::certificates(cert.label, &cert.path)?;
    let secret = pem::private_key(key.label, &key.path)?;
    #[allow(deprecated, reason = "iroh already builds ring")]
    let pair = CertifiedKey::from_der(chain, secret, &ring::default_provider());
    pair.map(Arc::new)
        .map_err(|error| unusable(&error, cert, key))
}

fn unusable(error: &Error, cert: &PemFile, key: &PemFile) -> Failure {
    match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => pem::invalid(
            key.label,
            &key.path,
            &format!(
                "is not the key of the first certificate in {}",
                cert.path.display()
            ),
            "use the key that the certificate was issued for, and put the peer's certificate \
             before those of its issuers",
        ),
        Error::InvalidCertificate(_) => pem::invalid(
            cert.label,
            &cert.path,
            "does not start with a valid X.509 v3 certificate",
            "issue a certificate with a subjectAltName extension",
        ),
        _ => pem::invalid(
            key.label,
            &key.path,
            "holds a damaged or unsupported key",
            "use an ECDSA P-256 or P-384 key, an Ed25519 key, or an RSA key of 2048 to 4096 bits",
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Poll};

    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
        task::JoinSet,
        time::Instant,
    };

    use super::*;

    fn self_signed() -> Tls {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let pem = PemFile::new("the file", file.path());
        Tls::load(pem.clone(), pem).unwrap()
    }

    #[tokio::test]
    async fn another_task_runs_after_every_few_handshakes() {
        let (tls, mut handshakes) = (self_signed(), JoinSet::new());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sockets = Vec::new();
        for _ in 0..100 {
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).await.unwrap();
            // The server refuses this empty message in its first step.
            let hello = [HANDSHAKE, 3, 1, 0, 4, 1, 0, 0, 0];
            client.write_all(&hello).await.unwrap();
            let socket = Socket::new(listener.accept().await.unwrap().0, true);
            assert_eq!(socket.first_byte().await, Some(HANDSHAKE));
            sockets.push(socket);
        }
        for socket in sockets {
            handshakes.spawn(accept(Some(tls.clone()), socket));
        }
        let other = tokio::spawn(async move {
            while !handshakes.is_empty() {
                let ended = std::iter::from_fn(|| handshakes.try_join_next()).count();
                assert!(ended <= RUNNABLE_HANDSHAKES, "{ended} ran at once");
                // Unlike `yield_now`, this goes straight to the back of the run queue.
                let mut has_yielded = false;
                poll_fn(|cx| {
                    cx.waker().wake_by_ref();
                    match std::mem::replace(&mut has_yielded, true) {
                        true => Poll::Ready(()),
                        false => Poll::Pending,
                    }
                })
                .await;
            }
        });
        other.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_handshake_that_stalls_times_out() {
        let tls = self_signed();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for sent in [&[][..], &[HANDSHAKE, 3, 1]] {
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(sent).await.unwrap();
            let socket = Socket::new(listener.accept().await.unwrap().0, true);
            let began = Instant::now();
            let accepted = accept(Some(tls.clone()), socket).await;
            assert!(matches!(accepted, Accepted::Failed));
            assert_eq!(began.elapsed().as_secs(), HANDSHAKE_TIME.as_secs());
        }
    }
}
