//! The errors for an address that cannot be bound.
//!
//! A hint keeps the interface that was asked for: a peer on loopback would start, but no other
//! machine could reach it.

use std::{
    error::Error,
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddr},
};

use crate::base::outcome::{Code, Failure};

use super::{UpArgs, discovery};

/// Describes a failure to bind `--http`.
pub(super) fn http(address: SocketAddr, error: &io::Error) -> Failure {
    let message = format!("cannot serve HTTP on {address}: {error}");
    failure(message, Some(error.kind()), "--http", address)
}

/// Describes a failure to bind `--listen`.
pub(super) fn peers(args: &UpArgs, error: &(dyn Error + 'static)) -> Failure {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    let kind = kinds.max_by_key(|kind| *kind == ErrorKind::AddrInUse);
    // Without the flag, the address is a remembered one or that of a discovery option.
    let address = args.listen.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
    failure(
        discovery::cannot_listen(args, error),
        kind,
        "--listen",
        address,
    )
}

/// Describes a failure to bind `--crash-port`.
pub(super) fn crash_port(port: u16, error: &io::Error) -> Failure {
    let code = match error.kind() {
        ErrorKind::AddrInUse => Code::Locked,
        _ => Code::Failed,
    };
    Failure::new(
        code,
        format!("cannot listen on TCP port {port} for crash detection: {error}"),
        "choose a port that neither --http nor another process uses, or any free one with \
         --crash-port auto",
    )
}

fn failure(message: String, kind: Option<ErrorKind>, flag: &str, address: SocketAddr) -> Failure {
    let any_port = SocketAddr::new(address.ip(), 0);
    let other_port = format!("choose another port, or any free one with {flag} {any_port}");
    let (code, hint) = match kind {
        Some(ErrorKind::AddrInUse) => (
            Code::Locked,
            format!("another process is using the port: {other_port}"),
        ),
        Some(ErrorKind::PermissionDenied) => (
            Code::Failed,
            format!("ports below 1024 need privileges: {other_port}"),
        ),
        _ => {
            let port = address.port();
            let hint = format!(
                "use an address of this machine: {flag} 0.0.0.0:{port} for all of them, or \
                 {flag} 127.0.0.1:{port} for this machine only"
            );
            (Code::Failed, hint)
        }
    };
    Failure::new(code, message, hint)
}
