//! Binds a peer's own endpoint, and restores and saves the options that it is bound with.

use std::{net::SocketAddr, path::Path};

use quorate_net::{BindError, EndpointOptions, Tuning, iroh::Endpoint, presets::CongestionControl};

use crate::{data_dir::DiscoveryOptions, driver::resolve_all, limits::RESOLVE_TIME};

/// Binds the endpoint, and returns it with the addresses that it advertises.
///
/// If the options ask for any port, `options.port` is tried first, because other machines have
/// saved that port.
pub(super) async fn bind(
    options: &DiscoveryOptions,
    relay_token: Option<String>,
    (tuning, controller): (&Tuning, CongestionControl),
    key: &[u8; 32],
) -> Result<(Endpoint, Vec<SocketAddr>), BindError> {
    let listen = options.listen_address();
    let mut endpoint = EndpointOptions::new(listen, tuning.clone());
    endpoint.relays.clone_from(&options.relays);
    endpoint.congestion_control = controller;
    endpoint.relay_token = relay_token;
    endpoint.lookups.clone_from(&options.lookups);
    // Discovery reports and retries a name that does not resolve.
    (endpoint.advertise, _) = resolve_all(&options.advertise, RESOLVE_TIME).await;
    if let Some(port) = options.port.filter(|_| listen.port() == 0) {
        endpoint.listen.set_port(port);
        match endpoint.bind(key).await {
            Ok(bound) => return Ok((bound, endpoint.advertise)),
            Err(error) => tracing::info!(
                target: "quorate::net", port, %error,
                "cannot bind the port of the last start: using another"
            ),
        }
        endpoint.listen = listen;
    }
    Ok((endpoint.bind(key).await?, endpoint.advertise))
}

/// Saves the options for the next start. A failure is logged, because the peer works without them.
pub(super) async fn save(options: DiscoveryOptions, directory: &Path) {
    let path = directory.to_owned();
    let saving = tokio::task::spawn_blocking(move || options.save(&path));
    if let Ok(Err(error)) = saving.await {
        tracing::warn!(
            target: "quorate::disk", path = %directory.display(), %error,
            "cannot save the discovery options for the next start"
        );
    }
}
