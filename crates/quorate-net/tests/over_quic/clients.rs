//! Connections of clients that dial by key.

use quorate_net::{Tuning, clients::Dialer, limits::STREAM_WINDOW};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use crate::common::{PATIENCE, Peer};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_block_no_other_stream() {
    let (peer, dialer) = (Peer::start(1).await, Dialer::default());
    let transport = peer.transport.transport().unwrap();
    let mut incoming = transport.accept_clients().unwrap();
    dialer.set_members([(peer.id(), peer.addresses())]);
    let exchange = async {
        let mut client = dialer.open(peer.id()).await.unwrap();
        let connection = incoming.recv().await.unwrap();
        connection.authenticate().unwrap();
        let (mut unread, response) = (Vec::new(), vec![7; STREAM_WINDOW as usize]);
        // The responses add up to more than the window of a link.
        for _ in 0..=Tuning::wan().link_window / STREAM_WINDOW + 1 {
            client.write_all(b"?").await.unwrap();
            let mut server = connection.stream().await.unwrap();
            server.write_all(&response).await.unwrap();
            unread.push((client, server));
            client = dialer.open(peer.id()).await.unwrap();
        }
        let (mut last, _server) = unread.pop().unwrap();
        assert_eq!(last.read_u8().await.unwrap(), 7);
        assert!(dialer.is_connected(peer.id()));
    };
    timeout(PATIENCE, exchange).await.unwrap();
    dialer.close().await;
    assert!(!dialer.is_connected(peer.id()));
}
