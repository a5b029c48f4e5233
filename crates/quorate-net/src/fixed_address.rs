//! Keeps an endpoint that listens on one address alive while that address is gone.
//!
//! iroh binds its sockets again at every change of the network, and closes the endpoint for good
//! once none of them works. Such an endpoint therefore gets a spare socket on loopback, which is
//! not announced. The address's return is another change, at which iroh binds the address again.

use std::{
    future::pending,
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{BindOpts, Builder},
};

use crate::{address::Address, presets::BindError};

/// The time between two checks that the endpoint holds its port.
const CHECK: Duration = Duration::from_secs(2);

/// The checks for which iroh may leave the port free after the address has returned.
const PATIENCE: usize = 5;

/// Adds the spare socket if `listen` can disappear.
pub(crate) fn with_spare(builder: Builder, listen: SocketAddr) -> Result<Builder, BindError> {
    if !can_disappear(&listen) {
        return Ok(builder);
    }
    let options = BindOpts::default()
        .set_prefix_len(32)
        .set_is_required(false);
    // iroh takes no further socket of a family after the one with the default route.
    builder
        .clear_ip_transports()
        .bind_addr_with_opts((Ipv4Addr::LOCALHOST, 0), options)
        .and_then(|builder| builder.bind_addr(listen))
        .map_err(BindError::new)
}

fn can_disappear(address: &SocketAddr) -> bool {
    !address.ip().is_loopback() && !address.ip().is_unspecified()
}

/// Returns the one address on which `endpoint` listens, if it has a spare socket beside it.
pub fn fixed_address(endpoint: &Endpoint) -> Option<SocketAddr> {
    let sockets = endpoint.bound_sockets();
    let has_spare = sockets.len() == 2 && sockets.iter().any(|socket| socket.ip().is_loopback());
    sockets
        .into_iter()
        .find(can_disappear)
        .filter(|_| has_spare)
}

/// Returns that address while no interface has it.
pub fn lost_address(endpoint: &Endpoint) -> Option<SocketAddr> {
    let address = fixed_address(endpoint)?;
    let mut any_port = address;
    any_port.set_port(0);
    let error = UdpSocket::bind(any_port).err()?;
    (error.kind() == ErrorKind::AddrNotAvailable).then_some(address)
}

/// Returns a function that lists the addresses of `endpoint` without the spare socket's.
pub(crate) fn announced(endpoint: &Endpoint) -> impl Fn(EndpointAddr) -> Vec<Address> + use<> {
    let mut spare = endpoint.bound_sockets();
    let fixed = fixed_address(endpoint);
    spare.retain(|socket| fixed.is_some_and(|fixed| fixed != *socket));
    move |all| {
        let mut addresses = Address::of(&all);
        addresses.retain(|address| !matches!(address, Address::Ip(at) if spare.contains(at)));
        addresses
    }
}

/// Waits until `address` exists and the endpoint has failed to bind it again, which nothing can
/// make it retry. Returns the reason as text.
///
/// An IPv6 address cannot be bound during duplicate address detection, whose end is no change of
/// the network to iroh.
pub(crate) async fn abandoned(address: Option<SocketAddr>) -> String {
    let Some(address) = address else {
        return pending().await;
    };
    let mut free_checks = 0;
    while free_checks < PATIENCE {
        tokio::time::sleep(CHECK).await;
        let is_free = UdpSocket::bind(address).is_ok();
        free_checks = if is_free { free_checks + 1 } else { 0 };
    }
    format!("{address} has returned, but the endpoint has not bound it again")
}
