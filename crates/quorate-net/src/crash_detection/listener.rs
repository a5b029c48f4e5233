//! The listener, which reads one proof from each connection and nothing else.

use std::{collections::VecDeque, io, net::SocketAddr, time::Duration};

use socket2::{Domain, Socket, Type};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

use super::{Links, proof::Purpose};
use crate::{
    limits::{CRASH_HANDSHAKE_TIME, CRASH_HANDSHAKES},
    platform,
};

/// The pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(platform::REUSES_ADDRESS)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(CRASH_HANDSHAKES as i32)?;
    TcpListener::from_std(socket.into())
}

/// Accepts connections for ever. At the limit, a new connection displaces the oldest one without a
/// proof, so idle connections cannot keep a member out.
pub(super) async fn run(listener: TcpListener, links: Links) {
    let mut handshakes = JoinSet::new();
    let mut pending = VecDeque::<AbortHandle>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while handshakes.try_join_next().is_some() {}
        pending.retain(|handshake| !handshake.is_finished());
        if pending.len() >= CRASH_HANDSHAKES
            && let Some(oldest) = pending.pop_front()
        {
            oldest.abort();
        }
        let handshake = timeout(CRASH_HANDSHAKE_TIME, answer(stream, links.clone()));
        pending.push_back(handshakes.spawn(handshake));
        // An aborted task closes its socket only when it runs.
        tokio::task::yield_now().await;
    }
}

/// Answers a valid proof, and passes a connection that is to be held to its link. O(links).
async fn answer(mut stream: TcpStream, links: Links) -> Option<()> {
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).await.ok()?;
    let (answer, holder) = links.lock().values().find_map(|link| {
        let holds = link.proofs.accepts(proof, Purpose::Hold);
        let is_valid = holds || link.proofs.accepts(proof, Purpose::Probe);
        let holder = || holds.then(|| link.accepted.clone());
        is_valid.then(|| (link.proofs.own(Purpose::Answer), holder()))
    })?;
    stream.write_all(&answer).await.ok()?;
    holder?.send(stream).await.ok()
}
