//! The network between a client and the peers: a proxy that loses, delays and repeats requests.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    Online,
    Offline,
    /// Batches are only recorded. Mirrors keep working.
    LosesBatches,
    /// Batches arrive, and their receipts do not. Mirrors keep working.
    LosesReceipts,
}

/// What all links share.
#[derive(Default)]
pub(crate) struct Net {
    /// The servers that run. They get the requests in turn.
    pub(crate) servers: Vec<SocketAddr>,
    turn: usize,
    /// Every batch that a client has sent.
    pub(crate) batches: Vec<Vec<u8>>,
}

pub(crate) type SharedNet = Arc<Mutex<Net>>;

pub(crate) struct Link {
    pub(crate) address: SocketAddr,
    pub(crate) mode: watch::Sender<Mode>,
    /// The number of lost responses with a receipt.
    pub(crate) lost: watch::Sender<u64>,
    _task: JoinSet<()>,
}

impl Link {
    pub(crate) async fn start(net: &SharedNet) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mode, lost) = (watch::Sender::new(Mode::Online), watch::Sender::new(0));
        let (address, mut task) = (listener.local_addr().unwrap(), JoinSet::new());
        let shared = (Arc::clone(net), mode.clone(), lost.clone());
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (net, mode, lost) = shared.clone();
                tokio::spawn(async move {
                    let mut changes = mode.subscribe();
                    tokio::select! {
                        biased;
                        _ = changes.wait_for(|it| *it == Mode::Offline) => {}
                        _ = forward(stream, &net, &mode, &lost) => {}
                    }
                });
            }
        });
        Self {
            address,
            mode,
            lost,
            _task: task,
        }
    }
}

/// Forwards one request, and then closes the connection.
async fn forward(
    stream: TcpStream,
    net: &SharedNet,
    mode: &watch::Sender<Mode>,
    lost: &watch::Sender<u64>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut client, mut head) = (BufReader::new(stream), String::new());
    while client.read_line(&mut head).await? > 2 {}
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    client.read_exact(&mut body).await?;
    let head = head.replacen("\r\n", "\r\nconnection: close\r\n", 1);
    let (request, mode) = ([head.as_bytes(), &body].concat(), *mode.borrow());
    if head.starts_with("POST /v1/outbox") {
        net.lock().unwrap().batches.push(request.clone());
        if mode == Mode::LosesReceipts && exchange(net, &request).await?.contains("\"state\"") {
            lost.send_modify(|count| *count += 1);
        }
        if mode != Mode::Online {
            return Ok(());
        }
    }
    let mut server = deliver(net, &request).await?;
    tokio::io::copy_bidirectional(&mut server, &mut client).await?;
    Ok(())
}

async fn deliver(net: &SharedNet, request: &[u8]) -> io::Result<TcpStream> {
    let address = {
        let net = &mut *net.lock().unwrap();
        net.turn += 1;
        let server = net.servers.get(net.turn % net.servers.len().max(1));
        *server.ok_or(io::ErrorKind::NotConnected)?
    };
    let mut server = TcpStream::connect(address).await?;
    server.write_all(request).await?;
    Ok(server)
}

/// Sends a request to the next server, and returns the response.
pub(crate) async fn exchange(net: &SharedNet, request: &[u8]) -> io::Result<String> {
    let (mut server, mut response) = (deliver(net, request).await?, String::new());
    server.read_to_string(&mut response).await?;
    Ok(response)
}
