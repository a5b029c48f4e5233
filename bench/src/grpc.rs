//! A minimal gRPC client, which is to etcd what [`crate::http_client`] is to Quorate.
//!
//! Requests are encoded in advance, and responses are not decoded. A client library would take
//! more of the cores that the load generator shares with the servers.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use h2::{RecvStream, SendStream, client::SendRequest};
use http::{
    HeaderValue, Request, Uri,
    header::{CONTENT_TYPE, TE},
};
use tokio::net::TcpStream;

/// The connection's flow-control window, which is too large to hold a response back.
const WINDOW: u32 = 1 << 30;

/// The bytes before each message: a compression flag and a length.
const PREFIX: usize = 5;

/// An encoded request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    uri: Uri,
    body: Bytes,
}

impl Call {
    pub(crate) fn new(uri: &'static str, message: &[u8]) -> Self {
        let length = (message.len() as u32).to_be_bytes();
        Self {
            uri: Uri::from_static(uri),
            body: [&[0], &length[..], message].concat().into(),
        }
    }
}

/// Encodes a protobuf field that holds bytes or a message.
///
/// # Panics
/// If the tag or the length needs more than one byte.
pub(crate) fn field(number: u8, value: &[u8]) -> Vec<u8> {
    const LENGTH_DELIMITED: u8 = 2;
    assert!(number < 16 && value.len() < 128, "the field is too large");
    [
        &[(number << 3) | LENGTH_DELIMITED, value.len() as u8],
        value,
    ]
    .concat()
}

/// An HTTP/2 connection, which its clones share.
#[derive(Clone, Debug)]
pub(crate) struct Channel(SendRequest<Bytes>);

impl Channel {
    pub(crate) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = h2::client::Builder::new()
            .initial_connection_window_size(WINDOW)
            .handshake(socket)
            .await?;
        // A failure of the connection also fails its calls, which report it.
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Makes a unary call, which must succeed. Returns the size of the response.
    pub(crate) async fn exchange(&mut self, call: &Call) -> anyhow::Result<usize> {
        let mut responses = self.send(call, true).await?;
        let size = responses.next().await?.context("there is no response")?;
        ensure!(responses.next().await?.is_none(), "the call is not unary");
        Ok(size)
    }

    /// Starts a streaming call with one request.
    pub(crate) async fn stream(&mut self, call: &Call) -> anyhow::Result<Responses> {
        self.send(call, false).await
    }

    async fn send(&mut self, call: &Call, is_unary: bool) -> anyhow::Result<Responses> {
        let request = Request::post(call.uri.clone())
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"))
            .body(())?;
        std::future::poll_fn(|context| self.0.poll_ready(context)).await?;
        let (response, mut requests) = self.0.send_request(request, false)?;
        requests.send_data(call.body.clone(), is_unary)?;
        let (head, body) = response.await?.into_parts();
        // A refusal has its status in the headers, and no trailers.
        let is_accepted = head.status.is_success() && !head.headers.contains_key("grpc-status");
        ensure!(is_accepted, "the call was refused: {head:?}");
        Ok(Responses {
            _requests: requests,
            body,
            unread: Vec::new(),
        })
    }
}

/// The responses to one call.
#[derive(Debug)]
pub(crate) struct Responses {
    _requests: SendStream<Bytes>,
    body: RecvStream,
    unread: Vec<u8>,
}

impl Responses {
    /// Returns the size of the next message, or `None` once the call has ended with success.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<usize>> {
        loop {
            if let Some(size) = complete_message(&self.unread) {
                self.unread.drain(..PREFIX + size);
                return Ok(Some(size));
            }
            let Some(data) = self.body.data().await.transpose()? else {
                break;
            };
            self.body.flow_control().release_capacity(data.len())?;
            self.unread.extend_from_slice(&data);
        }
        let trailers = self.body.trailers().await?.unwrap_or_default();
        let is_success = trailers.get("grpc-status").is_some_and(|code| code == "0");
        ensure!(is_success, "the call failed: {trailers:?}");
        Ok(None)
    }
}

/// Returns the size of the first message, if all of it is there.
fn complete_message(bytes: &[u8]) -> Option<usize> {
    let ([_, length @ ..], message) = bytes.split_first_chunk::<PREFIX>()?;
    let size = u32::from_be_bytes(*length) as usize;
    (message.len() >= size).then_some(size)
}

#[test]
fn a_message_counts_only_once_it_is_complete() {
    let body = Call::new("http://127.0.0.1/a/b", &field(2, b"key")).body;
    assert_eq!(body[..], *b"\0\0\0\0\x05\x12\x03key");
    assert_eq!(complete_message(&body), Some(5));
    assert!((0..body.len()).all(|end| complete_message(&body[..end]).is_none()));
}
