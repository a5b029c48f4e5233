//! Everything in this crate that differs by operating system.

use std::{
    fs::{File, Metadata},
    io,
    path::Path,
    time::{Duration, SystemTime},
};

pub(crate) use quorate::platform::warn_if_shared;

/// Opens a file for appending, and creates it readable only by its owner. Does not wait for the
/// reader of a FIFO: without one, the error is [`io::ErrorKind::BrokenPipe`].
pub(crate) fn open_to_append(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    quorate::platform::private(&mut options)
        .append(true)
        .create(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};

        use rustix::{fs::OFlags, io::Errno};

        options.custom_flags((OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed());
        options.open(path).map_err(|error| {
            let is_fifo = path.metadata().is_ok_and(|it| it.file_type().is_fifo());
            match is_fifo && Errno::from_io_error(&error) == Some(Errno::NXIO) {
                true => io::Error::new(io::ErrorKind::BrokenPipe, "the FIFO has no reader"),
                false => error,
            }
        })
    }
    #[cfg(not(unix))]
    options.open(path)
}

/// Returns a handle to stdout or stderr if `path` is a link to it, as `/dev/stdout` is. Opening the
/// link fails if the stream is a socket or another user's pipe.
#[cfg(unix)]
pub(crate) fn standard_stream(path: &Path) -> Option<File> {
    use std::os::{fd::AsFd as _, unix::fs::MetadataExt as _};

    let id = |it: Metadata| (it.dev(), it.ino());
    let target = id(path.metadata().ok().filter(|_| path.is_symlink())?);
    let (stdout, stderr) = (io::stdout(), io::stderr());
    let streams = [stdout.as_fd(), stderr.as_fd()].map(|it| it.try_clone_to_owned());
    let mut streams = streams.into_iter().flatten().map(File::from);
    streams.find(|it| it.metadata().is_ok_and(|it| id(it) == target))
}

#[cfg(not(unix))]
pub(crate) fn standard_stream(_: &Path) -> Option<File> {
    None
}

/// Shortens the file at `path`, which is open for appending.
pub(crate) fn truncate(file: &File, path: &Path, length: u64) -> io::Result<()> {
    // On Windows, a handle that appends may not change the length.
    if cfg!(windows) {
        return File::options().write(true).open(path)?.set_len(length);
    }
    file.set_len(length)
}

/// Returns the time of a file's last change. On Unix, a tool that restores old times cannot set it.
pub(crate) fn changed(file: &Metadata) -> Option<SystemTime> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;

        let seconds = file.ctime().try_into().ok()?;
        let since_epoch = Duration::new(seconds, file.ctime_nsec().try_into().ok()?);
        SystemTime::UNIX_EPOCH.checked_add(since_epoch)
    }
    #[cfg(not(unix))]
    file.modified().ok()
}

/// Returns the limit on open files, if the system has one.
pub(crate) fn open_files() -> Option<u64> {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}

/// Lets a restarted server bind its port at once. On Windows the option would instead let another
/// process take the port.
pub(crate) fn reuse_address(socket: &tokio::net::TcpSocket) -> io::Result<()> {
    socket.set_reuseaddr(cfg!(not(windows)))
}

/// Makes the kernel drop the connection, without sending a reset, once sent bytes have gone
/// unacknowledged for `time`. Only Linux has `TCP_USER_TIMEOUT`; other systems keep their own,
/// longer time.
pub(crate) fn limit_unacknowledged(
    stream: &tokio::net::TcpStream,
    time: Duration,
) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return socket2::SockRef::from(stream).set_tcp_user_timeout(Some(time));
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (stream, time);
        Ok(())
    }
}
