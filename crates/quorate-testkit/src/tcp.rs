//! Ports and byte streams, for the HTTP server and the client.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, ErrorKind, Read as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

use quorate_env::unstable::{
    Accepted, Channel as _, Listener, Locked as _, Priority, Process, Stream,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{mpsc, oneshot},
};

use crate::{
    limits::{BACKLOG, PACKET, TCP_WINDOW},
    network::{self, End},
    world::{Boot, World, address_of},
};

/// The first port for a listener that names none.
const EPHEMERAL: u16 = 32_768;

/// The listeners by host and port, each with the address that it has bound.
#[derive(Default)]
pub(crate) struct Ports(BTreeMap<(usize, u16), (IpAddr, mpsc::Sender<Accepted>)>);

pub(crate) fn listen(boot: &Boot, mut address: SocketAddr) -> io::Result<Listener> {
    let (host, ip) = (boot.process.host, address.ip());
    if !(ip.is_loopback() || ip.is_unspecified() || ip == address_of(host)) {
        return Err(ErrorKind::AddrNotAvailable.into());
    }
    let ports = &mut boot.world.state().ports.0;
    let is_free = |port: &u16| ports.get(&(host, *port)).is_none_or(|it| it.1.is_closed());
    let port = match address.port() {
        0 => (EPHEMERAL..=u16::MAX).find(is_free),
        port => Some(port).filter(is_free),
    };
    address.set_port(port.ok_or(ErrorKind::AddrInUse)?);
    let (sender, connections) = mpsc::channel(BACKLOG);
    ports.insert((host, address.port()), (ip, sender));
    Ok(Listener {
        address,
        connections,
    })
}

/// Returns the host that `name` means on the host `from`, and its address.
fn resolve(world: &World, from: usize, name: &str) -> io::Result<(usize, IpAddr)> {
    let ip = name.parse::<IpAddr>().ok();
    if name == "localhost" || ip.is_some_and(|it| it.is_loopback()) {
        return Ok((from, ip.unwrap_or(Ipv4Addr::LOCALHOST.into())));
    }
    let hosts = (0..world.names.len()).map(|host| (host, IpAddr::from(address_of(host))));
    let mut hosts = hosts.filter(|it| world.names[it.0] == name || Some(it.1) == ip);
    let unknown = || io::Error::other(format!("no simulated host is called {name}"));
    hosts.next().ok_or_else(unknown)
}

pub(crate) async fn dial(
    world: Arc<World>,
    from: Process,
    name: String,
    port: u16,
) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
    let (host, ip) = resolve(&world, from.host, &name)?;
    let boot = world.state().hosts[host].boot;
    let [here, there] = pair(network::connect(
        &world,
        [from, Process { host, boot }],
        None,
    ));
    let (answer, answered) = oneshot::channel();
    let arrive = move || {
        let listener = world.state().ports.0.get(&(host, port)).cloned();
        let listener = listener.filter(|it| it.0 == ip || it.0.is_unspecified());
        // A client that has given up does not repeat its first packet.
        let listener = listener.filter(|_| !answer.is_closed());
        let place = listener.and_then(|it| it.1.try_reserve_owned().ok());
        let is_accepted = place.is_some();
        there.send(0, move || answer.send(is_accepted).unwrap_or_default());
        let source = if ip.is_loopback() {
            ip
        } else {
            address_of(from.host).into()
        };
        if let Some(place) = place {
            place.send(there.accepted(source));
        }
    };
    here.send(0, arrive);
    match answered.await {
        Ok(true) => Ok((Box::new(here), SocketAddr::new(ip, port))),
        Ok(false) => Err(ErrorKind::ConnectionRefused.into()),
        // The first packet has reached no program, so the machine answers only if it is up.
        Err(_) => {
            std::future::poll_fn(|cx| here.poll_reset(cx)).await;
            Err(ErrorKind::ConnectionRefused.into())
        }
    }
}

/// One side of a stream. Dropping it closes the connection.
struct Socket {
    end: End,
    own: Buffer,
    other: Buffer,
}

/// The bytes that travel to one side.
#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Incoming>>);

#[derive(Default)]
struct Incoming {
    bytes: VecDeque<u8>,
    /// The bytes that are written and not yet read, which may still be on their way.
    unread: usize,
    /// Whether the other side has closed the connection.
    is_closed: bool,
    is_reset: bool,
    reader: Option<Waker>,
    /// The task of the other side that waits for room.
    writer: Option<Waker>,
    /// Dropped when the connection is closed or reset.
    ended: Option<oneshot::Sender<()>>,
}

impl Buffer {
    fn lock(&self) -> MutexGuard<'_, Incoming> {
        self.0.locked()
    }

    /// Ends the connection for the side that reads this buffer and writes to `outgoing`.
    fn end(&self, outgoing: &Self, is_reset: bool) {
        let mut incoming = self.lock();
        (incoming.is_closed, incoming.is_reset) = (true, is_reset);
        incoming.ended = None;
        let wakers = [incoming.reader.take(), outgoing.lock().writer.take()];
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

fn pair(ends: [End; 2]) -> [Socket; 2] {
    let (mut own, mut other) = (Buffer::default(), Buffer::default());
    ends.map(|end| {
        std::mem::swap(&mut own, &mut other);
        let (own, other) = (own.clone(), other.clone());
        let (incoming, outgoing) = (own.clone(), other.clone());
        end.on_lost(Box::new(move || incoming.end(&outgoing, true)));
        Socket { end, own, other }
    })
}

impl Socket {
    /// The trace has no hash of the bytes, because a response may name a temporary directory.
    fn send(&self, bytes: usize, arrive: impl FnOnce() + Send + 'static) {
        (self.end).send_sized(Priority::Control, (bytes, 0), Box::new(arrive));
    }

    fn accepted(self, source: IpAddr) -> Accepted {
        let (sender, ended) = oneshot::channel();
        self.own.lock().ended = Some(sender);
        Accepted {
            stream: Box::new(self),
            source,
            ended: Box::pin(async { ended.await.unwrap_or_default() }),
        }
    }

    fn poll_reset(&self, cx: &Context<'_>) -> Poll<()> {
        let mut incoming = self.own.lock();
        incoming.reader = Some(cx.waker().clone());
        if incoming.is_reset {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

impl Stream for Socket {}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut incoming = self.own.lock();
        if incoming.is_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        if incoming.bytes.is_empty() && !incoming.is_closed {
            incoming.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let most = incoming.bytes.len().min(buffer.remaining());
        incoming
            .bytes
            .read_exact(buffer.initialize_unfilled_to(most))?;
        buffer.advance(most);
        incoming.unread -= most;
        incoming.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.own.lock().is_closed {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let mut outgoing = self.other.lock();
        let count = bytes.len().min(TCP_WINDOW - outgoing.unread);
        if count == 0 && !bytes.is_empty() {
            outgoing.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        outgoing.unread += count;
        drop(outgoing);
        // The reader of a thin link must see the bytes as they arrive.
        for part in bytes[..count].chunks(4 * PACKET) {
            let (other, part) = (self.other.clone(), part.to_vec());
            self.send(part.len(), move || {
                let mut incoming = other.lock();
                incoming.bytes.extend(part);
                incoming.reader.take().into_iter().for_each(Waker::wake);
            });
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// hyper drops the stream right after this call, which closes it.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let (own, other) = (self.own.clone(), self.other.clone());
        self.send(0, move || other.end(&own, false));
        self.end.close();
    }
}
