//! A client's connection, which the HTTP server and a watch can both observe.
//!
//! The server answers clients that shut down their sending side after the request, so it does not
//! read while it responds and notices a closed connection only when a write fails. A watch may not
//! write for seconds. It keeps a clone of the socket to free its slot as soon as the client goes.

use std::{
    fmt,
    future::pending,
    io::{self, IoSlice},
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::extract::Request;
use bytes::BufMut as _;
use futures::future::{BoxFuture, Shared};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    sync::Notify,
};

use crate::base::{
    limits::{READ_BYTES, TAKE_TIME},
    platform::limit_unacknowledged,
};

/// The connection on which a request has arrived. Every request has it as an extension.
#[derive(Clone)]
pub(crate) enum Origin {
    Tcp(Socket),
    /// A QUIC stream of a client that has dialed by key, or a simulated connection.
    Key {
        source: Option<IpAddr>,
        /// Completes when the client has dropped the stream or is gone.
        ended: Shared<BoxFuture<'static, ()>>,
        close: Arc<Notify>,
    },
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Origin({:?})", self.source())
    }
}

impl Origin {
    /// Returns the client's address.
    pub(crate) fn source(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp(socket) => socket.source,
            Self::Key { source, .. } => *source,
        }
    }

    /// Returns the signal at which the server drops the connection.
    pub(crate) fn close(&self) -> &Arc<Notify> {
        match self {
            Self::Tcp(Socket { close, .. }) | Self::Key { close, .. } => close,
        }
    }

    /// Drops the connection if its client vanishes. A watch's keep-alives never fill the socket's
    /// buffer, so no write would block. QUIC has its own idle timeout.
    ///
    /// A client on a congested link can lose its connection in the same way. No reset reaches it,
    /// so it must notice the silence.
    pub(crate) fn expect_acknowledgements(&self) {
        if let Self::Tcp(socket) = self {
            limit_unacknowledged(&socket.stream, TAKE_TIME).unwrap_or_default();
        }
    }

    /// See [`Socket::end_of_input`]. A stream also tells when its client no longer reads.
    pub(crate) async fn end_of_input(&self) {
        match self {
            Self::Tcp(socket) => socket.end_of_input().await,
            Self::Key { ended, .. } => ended.clone().await,
        }
    }

    /// Waits until the client is known to be gone. Cancel-safe.
    pub(crate) async fn reset(&self) {
        match self {
            Self::Tcp(socket) => socket.reset().await,
            Self::Key { ended, .. } => ended.clone().await,
        }
    }
}

/// Waits until the client of `request` has stopped sending, which ends a long poll. Cancel-safe.
pub fn end_of_input(request: &Request) -> impl Future<Output = ()> + Send + use<> {
    let origin = request.extensions().get::<Origin>().cloned();
    async move {
        match origin {
            Some(origin) => origin.end_of_input().await,
            None => pending().await,
        }
    }
}

/// An accepted connection. It closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Socket {
    stream: Arc<TcpStream>,
    has_tls: bool,
    pub(crate) close: Arc<Notify>,
    /// The client's address.
    pub(crate) source: Option<IpAddr>,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, has_tls: bool) -> Self {
        // Responses are small, and Nagle's algorithm would delay them by tens of milliseconds.
        stream.set_nodelay(true).unwrap_or_default();
        let source = stream.peer_addr().ok().map(|it| it.ip().to_canonical());
        let stream = Arc::new(stream);
        Self {
            stream,
            has_tls,
            close: Arc::default(),
            source,
        }
    }

    /// Waits for the next byte without consuming it. Returns `None` at the end. Cancel-safe.
    pub(crate) async fn first_byte(&self) -> Option<u8> {
        let mut byte = [0];
        let peeked = self.stream.peek(&mut byte).await;
        matches!(peeked, Ok(1..)).then_some(byte[0])
    }

    /// Waits until the client has stopped sending. The client may still be reading: only a write
    /// can tell, because a closed socket answers it with a reset. Cancel-safe.
    pub(crate) async fn end_of_input(&self) {
        // A TLS client ends its input with an alert, which is data on the socket.
        if self.first_byte().await.is_some() && !self.has_tls {
            // A pipelined request hides the end of the input.
            pending().await
        }
    }

    /// Waits until the connection has been reset. Cancel-safe.
    pub(crate) async fn reset(&self) {
        drop(self.stream.ready(Interest::ERROR).await);
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(cx))?;
            let mut read = false;
            let result = self.stream.try_io(Interest::READABLE, || {
                let mut room = (&mut *buffer).limit(READ_BYTES);
                let bytes = self.stream.try_read_buf(&mut room)?;
                read = true;
                // A short read has emptied the socket. `WouldBlock` clears the readiness, which
                // saves the next request a system call that would only fail.
                if bytes > 0 && room.has_remaining_mut() {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                Ok(())
            });
            match result {
                _ if read => return Poll::Ready(Ok(())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                failed => return Poll::Ready(failed),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_write_ready(cx))?;
            match self.stream.try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// hyper drops the connection right after this call, which closes the socket.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_watch_limits_the_wait_for_an_acknowledgement() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await;
        let socket = Socket::new(client.unwrap(), false);
        Origin::Tcp(socket.clone()).expect_acknowledgements();
        let limit = socket2::SockRef::from(&*socket.stream).tcp_user_timeout();
        assert_eq!(limit.unwrap(), Some(TAKE_TIME));
    }

    #[tokio::test]
    async fn reads_continue_after_a_full_buffer_and_after_a_short_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut socket = Socket::new(listener.accept().await.unwrap().0, false);
        let mut buffer = [0; 4];
        client.write_all(b"abcdef").await.unwrap();
        assert_eq!(socket.read(&mut buffer).await.unwrap(), 4);
        assert_eq!(socket.read(&mut buffer).await.unwrap(), 2);
        // The end of the input arrives together with the last bytes.
        client.write_all(b"gh").await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(socket.read(&mut buffer).await.unwrap(), 2);
        assert_eq!(&buffer[..2], b"gh");
        assert_eq!(socket.first_byte().await, None);
        assert_eq!(socket.read(&mut buffer).await.unwrap(), 0);
    }
}
