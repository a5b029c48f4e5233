//! A QUIC connection to one member, through that member's relay.
//!
//! Each connection has its own endpoint, and so its own WebSocket. A page cannot tell that a
//! WebSocket has died in a change of network. With a shared endpoint, a new dial would inherit that
//! socket, or the backoff of a long outage.

use std::{sync::Arc, time::Duration};

use iroh::{
    Endpoint, EndpointAddr, RelayMap, RelayMode,
    endpoint::{self, QuicTransportConfig, presets},
};
use js_sys::Promise;
use quorate_api::escape;
use wasm_bindgen::prelude::*;

use crate::{Exchange, congestion, describe, stream::Stream, until};

const ALPN: &[u8] = b"/quorate/http/1";

/// The idle timeout of the WAN profile. A member's shorter timeout takes precedence.
const IDLE_TIME: Duration = Duration::from_secs(15);

/// Bytes that a member may send on a stream before the page reads them. On a thin link, they wait
/// in the relay's queue and delay every other response.
const STREAM_WINDOW: u32 = 128 << 10;

/// A connection. The caller must await [`Connection::run`], which frees its endpoint.
#[wasm_bindgen]
#[derive(Debug)]
pub struct Connection {
    quic: endpoint::Connection,
    endpoint: Endpoint,
}

#[wasm_bindgen]
impl Connection {
    /// Dials the member with a hexadecimal `key`.
    ///
    /// # Errors
    /// The handshake has failed, or was cancelled.
    pub async fn dial(
        key: String,
        relays: Vec<String>,
        cancelled: Promise,
    ) -> Result<Connection, JsError> {
        let mut address = EndpointAddr::new(key.parse()?);
        for relay in relays {
            address = address.with_relay_url(relay.parse()?);
        }
        let endpoint = bind().await?;
        match until(cancelled, endpoint.connect(address, ALPN)).await {
            Ok(quic) => Ok(Self { quic, endpoint }),
            Err(error) => {
                wasm_bindgen_futures::spawn_local(async move { endpoint.close().await });
                Err(error)
            }
        }
    }

    /// Returns false once the connection has closed.
    #[wasm_bindgen(getter, js_name = isOpen)]
    pub fn is_open(&self) -> bool {
        self.quic.close_reason().is_none()
    }

    /// Opens a stream, which lives until `ended` settles. Waits while the connection is at its
    /// limit of streams, which is one until the member has seen a valid token.
    ///
    /// # Errors
    /// The connection has closed, or `ended` has settled. The member has received nothing.
    pub async fn open(&self, ended: Promise) -> Result<Exchange, JsError> {
        let (send, receive) = until(ended.clone(), self.quic.open_bi()).await?;
        Exchange::start(Stream { send, receive }, ended).await
    }

    /// Tells the member that the connection has ended, and fails its streams.
    pub fn close(&self) {
        self.quic.close(0_u8.into(), b"");
    }

    /// Waits until either side has closed the connection, and then closes the WebSocket. Returns
    /// the reason.
    pub async fn run(&self) -> String {
        let reason = self.quic.closed().await;
        self.endpoint.close().await;
        escape::inert(&reason.to_string())
    }
}

/// Binds an endpoint with a random key and no lookup service. Nobody dials a page, so the endpoint
/// needs no home relay, and contacts only the relay of the dialed address.
async fn bind() -> Result<Endpoint, JsError> {
    let transport = QuicTransportConfig::builder()
        .max_idle_timeout(Some(IDLE_TIME.try_into()?))
        .congestion_controller_factory(Arc::new(congestion::Factory))
        .stream_receive_window(STREAM_WINDOW.into())
        .max_concurrent_bidi_streams(0_u8.into())
        .max_concurrent_uni_streams(0_u8.into())
        .build();
    Endpoint::builder(presets::Minimal)
        .relay_mode(RelayMode::Custom(RelayMap::empty()))
        .transport_config(transport)
        .bind()
        .await
        .map_err(describe)
}
