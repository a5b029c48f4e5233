//! Endpoint presets and QUIC parameters for Quorate.
//!
//! The presets do not use the Internet: they have no relay, no lookup service and no port mapping.
//! [`EndpointOptions`](crate::EndpointOptions) adds relays and lookups.
//!
//! iroh's defaults suit a single transfer between two home networks, with a 1.25 MB stream window
//! and a 15 s idle timeout. A Quorate link is long-lived, carries all traffic between two peers,
//! and mostly stays on one machine or LAN. The presets therefore use larger windows and a shorter
//! idle timeout. That timeout is only a backstop, because Raft heartbeats detect a failure sooner.
//!
//! The presets do not enable QUIC's ACK_FREQUENCY extension, although it would save CPU. With it,
//! the probe that noq 1.4 sends to a dead peer overflows its packet about one time in twenty, and
//! the panic ends the surviving process.
//!
//! QUIC limits for incoming connections apply per endpoint, not per protocol, so there are two
//! sets:
//!
//! | | streams | connection window | datagrams | used by |
//! |---|---|---|---|---|
//! | exclusive | 1 | [`HANDSHAKE_WINDOW`] | off | [`bind_exclusive`], and every outgoing link |
//! | shared | iroh's defaults | [`Tuning::link_window`] | on | [`Tuning::quic`] and the presets |
//!
//! The exclusive limits are raised once the other peer has authenticated with a group key.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use iroh::{
    Endpoint, SecretKey,
    endpoint::{
        Builder, MtuDiscoveryConfig, NetReportConfig, PortmapperConfig, QuicTransportConfig,
        QuicTransportConfigBuilder, VarInt,
        presets::{Minimal, Preset},
    },
};
use noq_proto::congestion::{Bbr3Config, ControllerFactory};

use crate::{
    congestion::CubicFactory,
    limits::{BULK_STREAMS, ENTRIES_LANES, HANDSHAKE_WINDOW, STREAM_WINDOW},
};

/// QUIC parameters of links.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Tuning {
    /// The receive window of an authenticated link, over all streams, in bytes.
    pub link_window: u32,
    /// Unacknowledged bytes that may be buffered per link.
    pub send_window: u64,
    /// Bytes of snapshot data in flight per link, which bounds the delay of a control frame. Keep
    /// it well below `send_window`.
    pub bulk_in_flight: usize,
    /// The idle timeout after which a link is considered down.
    pub idle: Duration,
    /// The idle time after which a keep-alive is sent.
    pub keep_alive: Duration,
    /// The round-trip time that is assumed until one is measured. A value far below the real one
    /// repeats handshake packets and path probes, which can fill a thin link.
    pub initial_rtt: Duration,
    /// The UDP payload size before path MTU discovery raises it. A value that does not fit the path
    /// stalls the link for seconds.
    pub initial_mtu: u16,
    /// The initial congestion window, in bytes. With CUBIC, a new link approaches it as in slow
    /// start, because a burst on a thin uplink would delay the heartbeats of other links.
    pub initial_window: u64,
}

/// The congestion controller, which decides how fast a peer sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum CongestionControl {
    /// CUBIC (RFC 9438), which shares a link evenly with most TCP. It takes every lost packet for
    /// congestion, so random loss leaves most of a long link idle.
    Cubic,
    /// BBRv3, which follows the measured rate and tolerates about 2 % of loss. The QUIC library
    /// calls it experimental.
    Bbr,
    /// CUBIC that ignores a loss unless the round trip shows a queue, or the loss is heavy. It
    /// fills a link that loses a few percent of its packets at random.
    #[default]
    LossTolerant,
}

impl Tuning {
    /// Parameters for one machine or one LAN: the default.
    pub fn lan() -> Self {
        Self {
            link_window: 64 << 20,
            send_window: 16 << 20,
            bulk_in_flight: 2 << 20,
            idle: Duration::from_secs(5),
            keep_alive: Duration::from_secs(1),
            initial_rtt: INITIAL_RTT,
            initial_mtu: MIN_MTU,
            initial_window: 256 << 10,
        }
    }

    /// Parameters for distant peers: windows for 1 Gbit/s at 100 ms, longer timeouts and a cautious
    /// start.
    pub fn wan() -> Self {
        Self {
            link_window: 64 << 20,
            send_window: 32 << 20,
            bulk_in_flight: 16 << 20,
            idle: Duration::from_secs(15),
            keep_alive: Duration::from_secs(4),
            initial_rtt: INITIAL_RTT,
            initial_mtu: MIN_MTU,
            initial_window: 12_000,
        }
    }

    /// Returns iroh's form of these parameters, for an endpoint that other protocols share.
    ///
    /// Stream counts and datagrams keep iroh's defaults. An unauthenticated peer can therefore make
    /// the endpoint buffer up to [`Self::link_window`] bytes until its link is closed.
    pub fn quic(&self) -> QuicTransportConfig {
        let window = VarInt::from_u32(self.link_window);
        let builder = self.builder(CongestionControl::default());
        builder.receive_window(window).build()
    }

    /// Returns the parameters of a connection that is known to be Quorate's: an unauthenticated
    /// peer gets one stream, a small window and no datagrams.
    pub(crate) fn exclusive_quic(&self, controller: CongestionControl) -> QuicTransportConfig {
        self.builder(controller)
            .receive_window(VarInt::from_u32(HANDSHAKE_WINDOW))
            .max_concurrent_bidi_streams(VarInt::from_u32(1))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .datagram_receive_buffer_size(None)
            .build()
    }

    fn builder(&self, controller: CongestionControl) -> QuicTransportConfigBuilder {
        let congestion: Arc<dyn ControllerFactory + Send + Sync> = match controller {
            CongestionControl::Cubic | CongestionControl::LossTolerant => Arc::new(CubicFactory {
                initial_window: self.initial_window,
                filters_loss: controller == CongestionControl::LossTolerant,
            }),
            CongestionControl::Bbr => {
                let mut bbr = Bbr3Config::default();
                bbr.initial_window(self.initial_window);
                Arc::new(bbr)
            }
        };
        let idle = self.idle.min(Duration::from_secs(3_600));
        let idle = idle
            .try_into()
            .expect("an hour in milliseconds fits a QUIC integer");
        let mut mtu_discovery = MtuDiscoveryConfig::default();
        mtu_discovery.minimum_change(MTU_STEP);
        QuicTransportConfig::builder()
            .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
            .send_window(self.send_window)
            .initial_mtu(self.initial_mtu)
            .mtu_discovery_config(Some(mtu_discovery))
            .initial_rtt(self.initial_rtt)
            .congestion_controller_factory(congestion)
            .keep_alive_interval(self.keep_alive)
            .max_idle_timeout(Some(idle))
            .default_path_keep_alive_interval(self.keep_alive.min(PATH_KEEP_ALIVE))
            .default_path_max_idle_timeout(self.idle.min(PATH_IDLE))
    }

    /// Returns how many streams an authenticated peer may have open at a time.
    pub(crate) fn streams() -> VarInt {
        VarInt::from_u32((ENTRIES_LANES + BULK_STREAMS) as u32)
    }
}

/// The UDP payload that every QUIC path must carry. It fits VPNs and overlays, whose MTU is as low
/// as 1,280 bytes.
const MIN_MTU: u16 = 1_200;

/// The initial round-trip time of RFC 9002. A LAN's peers use it too, because an endpoint has one
/// value for all incoming connections, and any of them may come over a slow link.
const INITIAL_RTT: Duration = Duration::from_millis(333);

/// The precision of path MTU discovery, in bytes. A new connection then sends two probes of full
/// size instead of four, and still finds Ethernet's MTU exactly.
const MTU_STEP: u16 = 64;

/// The longest intervals iroh accepts for a path.
const PATH_KEEP_ALIVE: Duration = Duration::from_secs(5);
const PATH_IDLE: Duration = Duration::from_secs(15);

impl Default for Tuning {
    fn default() -> Self {
        Self::lan()
    }
}

/// The preset for an endpoint that listens only on 127.0.0.1.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Loopback {
    /// The UDP port; 0 for any free one.
    pub port: u16,
    /// QUIC parameters of the links.
    pub tuning: Tuning,
}

impl Preset for Loopback {
    fn apply(self, builder: Builder) -> Builder {
        Lan {
            listen: (Ipv4Addr::LOCALHOST, self.port).into(),
            tuning: self.tuning,
        }
        .apply(builder)
    }
}

/// The preset for an endpoint that listens on one local address, without relays.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Lan {
    /// Where to listen; an unspecified address listens on all interfaces of its family.
    pub listen: SocketAddr,
    /// QUIC parameters of the links.
    pub tuning: Tuning,
}

impl Preset for Lan {
    fn apply(self, builder: Builder) -> Builder {
        // The builder starts out listening on every interface: clear that first.
        Minimal
            .apply(builder)
            .clear_ip_transports()
            .bind_addr(self.listen)
            .expect("a socket address needs no parsing, and this is the first of its family")
            .portmapper_config(PortmapperConfig::Disabled)
            .net_report_config(NetReportConfig::minimal())
            .transport_config(self.tuning.quic())
    }
}

/// The endpoint could not be bound, usually because its port is in use.
#[derive(Debug, thiserror::Error)]
#[error("the endpoint cannot be bound")]
pub struct BindError(#[source] Box<dyn std::error::Error + Send + Sync>);

impl BindError {
    pub(crate) fn new(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(cause.into())
    }

    /// Returns true if another socket holds the port.
    pub fn is_address_in_use(&self) -> bool {
        use iroh::endpoint::BindError::Sockets;
        let cause = match self.0.downcast_ref() {
            Some(Sockets { source, .. }) => Some(source),
            _ => self.0.downcast_ref::<io::Error>(),
        };
        cause.is_some_and(|cause| cause.kind() == io::ErrorKind::AddrInUse)
    }
}

/// Binds an endpoint whose identity is `secret_key`; returns as soon as its sockets are open.
///
/// # Errors
/// A socket cannot be opened: the port is in use, or the address is not one of this machine.
pub async fn bind(preset: impl Preset, secret_key: &[u8; 32]) -> Result<Endpoint, BindError> {
    bind_with(Endpoint::builder(preset), secret_key).await
}

/// Binds an endpoint that serves only Quorate, with tight limits for unauthenticated peers.
///
/// Other protocols do not work on it; [`bind`] makes an endpoint that they can share.
///
/// # Errors
/// As for [`bind`].
pub async fn bind_exclusive(preset: Lan, secret_key: &[u8; 32]) -> Result<Endpoint, BindError> {
    let quic = preset.tuning.exclusive_quic(CongestionControl::default());
    bind_with(Endpoint::builder(preset).transport_config(quic), secret_key).await
}

// The future is boxed so that iroh's tasks are compiled once, here, and not in each caller's crate.
pub(crate) fn bind_with(
    builder: Builder,
    secret_key: &[u8; 32],
) -> BoxFuture<'static, Result<Endpoint, BindError>> {
    let builder = builder.secret_key(SecretKey::from_bytes(secret_key));
    Box::pin(async { builder.bind().await.map_err(BindError::new) })
}
