//! Everything in this crate that differs by operating system.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

/// Whether a TCP listener sets `SO_REUSEADDR`, so that it can bind its port right after a restart.
/// On Windows the option would let it take a port that is in use.
pub(crate) const REUSES_ADDRESS: bool = cfg!(unix);

/// Whether the kernel resets the TCP connections of a dead process, instead of closing them.
pub(crate) const RESETS_AT_EXIT: bool = cfg!(windows);

/// Whether a socket that is bound to a multicast group can also send.
#[cfg(feature = "mdns")]
pub(crate) const SENDS_FROM_GROUP: bool = cfg!(target_os = "linux");

/// Lets other sockets bind the same multicast port.
#[cfg(feature = "mdns")]
pub(crate) fn share_port(socket: &socket2::Socket) -> std::io::Result<()> {
    #[cfg(unix)]
    socket.set_reuse_port(true)?;
    socket.set_reuse_address(true)
}

/// Limits an IPv4 socket to the groups that it has joined itself. Only Linux delivers others.
#[cfg(feature = "mdns")]
pub(crate) fn only_joined_groups(_socket: &socket2::Socket) -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    _socket.set_multicast_all_v4(false)?;
    Ok(())
}
