//! [`probe`], which learns the id of the peer at a UDP address.
//!
//! iroh dials only by key, but a peer presents its key in every TLS handshake. The probe is a plain
//! QUIC client that accepts any key whose owner signs the handshake. It needs no second port and no
//! new message, so it works with every release.
//!
//! The probe proves no group key. The link that follows it checks the group key as usual.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};

use noq::crypto::rustls::QuicClientConfig;
use quorate_core::PeerId;
use rustls::{
    DigitallySignedStruct, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    sign::CertifiedKey,
};
use tokio::time::{Instant, timeout_at};

use crate::{causes::with_causes, limits::PROBE_TIME, transport::ALPN};

/// The DER bytes before an Ed25519 public key and before a private key (RFC 8410).
const PUBLIC_KEY_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const PRIVATE_KEY_PREFIX: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A stream tag that no link begins with.
const PROBE_TAG: u8 = 0;

/// All probes of a process share one random key, because the probed endpoint keeps state per key.
static CLIENT: LazyLock<noq::ClientConfig> = LazyLock::new(|| {
    client_config().expect("ring supports TLS 1.3, and every 32 bytes are an Ed25519 key")
});

/// Why [`probe`] learned no id.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProbeError {
    /// No local socket could be opened for the address's IP version.
    #[error("cannot open a UDP socket")]
    Socket(#[source] io::Error),
    /// Nothing answered within [`PROBE_TIME`].
    #[error("no answer over UDP within {} s", PROBE_TIME.as_secs())]
    NoAnswer,
    /// The address is invalid, or the server there is not a Quorate peer.
    #[error("not a Quorate peer: {0}")]
    NotAPeer(String),
}

/// Returns the id of the peer that listens at `address`, which may be this peer itself.
///
/// Takes one TLS handshake and at most [`PROBE_TIME`]. The probed peer sees no link. Cancel-safe.
///
/// # Errors
/// See [`ProbeError`].
pub async fn probe(address: SocketAddr) -> Result<PeerId, ProbeError> {
    // The default of 333 ms would leave time for only one retransmission.
    probe_with(address, PROBE_TIME / 32).await
}

/// Like [`probe`], but repeats no packet until a peer answers. The function has no stable API.
///
/// # Errors
/// See [`ProbeError`].
pub async fn probe_once(address: SocketAddr) -> Result<PeerId, ProbeError> {
    probe_with(address, PROBE_TIME).await
}

async fn probe_with(mut address: SocketAddr, initial_rtt: Duration) -> Result<PeerId, ProbeError> {
    let (mut config, mut transport) = (CLIENT.clone(), noq::TransportConfig::default());
    transport.initial_rtt(initial_rtt);
    // The probe uses neither extension, but an iroh endpoint warns of a connection without them.
    transport.max_concurrent_multipath_paths(8);
    transport.max_remote_nat_traversal_addresses(32);
    config.transport_config(Arc::new(transport));
    let deadline = Instant::now() + PROBE_TIME;
    address.set_ip(address.ip().to_canonical());
    let local: IpAddr = match address.ip() {
        IpAddr::V4(ip) if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_loopback() => Ipv6Addr::LOCALHOST.into(),
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let endpoint = noq::Endpoint::client((local, 0).into()).map_err(ProbeError::Socket)?;
    let connecting = endpoint
        .connect_with(config, address, "quorate.invalid")
        .map_err(|error| ProbeError::NotAPeer(with_causes(error)))?;
    let connection = timeout_at(deadline, connecting)
        .await
        .map_err(|_| ProbeError::NoAnswer)?
        .map_err(|error| ProbeError::NotAPeer(with_causes(error)))?;
    let peer = presented_key(&connection)
        .ok_or_else(|| ProbeError::NotAPeer("its key is not an Ed25519 key".to_owned()))?;
    tokio::spawn(timeout_at(deadline, finish(connection)));
    Ok(peer)
}

/// Makes the peer close the connection. A close from this side could overtake the end of the
/// handshake, and the peer's router would log a warning.
async fn finish(connection: noq::Connection) {
    if let Ok((mut send, _recv)) = connection.open_bi().await
        && send.write_all(&[PROBE_TAG]).await.is_ok()
    {
        connection.closed().await;
    }
}

fn presented_key(connection: &noq::Connection) -> Option<PeerId> {
    let identity = connection.peer_identity()?;
    let keys = identity.downcast_ref::<Vec<CertificateDer<'static>>>()?;
    let key = keys.first()?.strip_prefix(PUBLIC_KEY_PREFIX)?;
    Some(PeerId(key.try_into().ok()?))
}

fn client_config() -> Option<noq::ClientConfig> {
    let private = [PRIVATE_KEY_PREFIX, &iroh::SecretKey::generate().to_bytes()].concat();
    let signer = ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(private)).ok()?;
    let public = CertificateDer::from(signer.public_key()?.to_vec());
    let identity = Arc::new(CertifiedKey::new(vec![public], signer));

    #[allow(deprecated, reason = "iroh already builds ring")]
    let provider = Arc::new(ring::default_provider());
    let verifier = AnyKey(provider.signature_verification_algorithms);
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(identity)));
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.enable_sni = false;
    // A resumed session would report the key of the peer that was probed before.
    tls.resumption = rustls::client::Resumption::disabled();
    let tls = QuicClientConfig::try_from(tls).ok()?;
    Some(noq::ClientConfig::new(Arc::new(tls)))
}

/// Accepts any raw public key, provided that its owner has signed the handshake.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
