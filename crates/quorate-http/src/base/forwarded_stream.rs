//! Ends a forwarded event stream when its client has gone.

use axum::{
    body::{Body, BodyDataStream},
    extract::Request,
    http::header,
    response::Response,
};
use futures::{StreamExt as _, stream};

use crate::base::{
    connection::Origin,
    response::{EVENT_STREAM, KEEP_ALIVE},
};

/// Returns a function that ties an event stream to the client of `request`, and leaves other
/// responses as they are. Without it, only the stream's next events would find the client gone.
pub fn end_with_client(request: &Request) -> impl FnOnce(Response) -> Response + Send + use<> {
    let origin = request.extensions().get::<Origin>().cloned();
    move |response| {
        let kind = response.headers().get(header::CONTENT_TYPE);
        match origin.filter(|_| kind.is_some_and(|it| it == EVENT_STREAM)) {
            Some(origin) => response.map(|body| follow(body, origin)),
            None => response,
        }
    }
}

struct Forwarded {
    chunks: BodyDataStream,
    origin: Origin,
    is_between_events: bool,
    has_probed: bool,
}

fn follow(body: Body, origin: Origin) -> Body {
    let start = Forwarded {
        chunks: body.into_data_stream(),
        origin,
        is_between_events: true,
        has_probed: false,
    };
    Body::from_stream(stream::unfold(start, |mut it| async move {
        let chunk = tokio::select! {
            chunk = it.chunks.next() => chunk?,
            // A client that has only stopped sending takes the comment, and a closed socket resets.
            () = it.origin.end_of_input(), if it.is_between_events && !it.has_probed => {
                it.has_probed = true;
                Ok(KEEP_ALIVE)
            }
            () = it.origin.reset() => return None,
        };
        it.is_between_events = chunk.as_ref().is_ok_and(|bytes| bytes.ends_with(b"\n\n"));
        Some((chunk, it))
    }))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::base::connection::Socket;

    #[tokio::test]
    async fn a_silent_stream_ends_when_its_client_has_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut socket = Socket::new(listener.accept().await.unwrap().0, false);
        let silent = Body::from_stream(stream::pending::<std::io::Result<String>>());
        let mut chunks = follow(silent, Origin::Tcp(socket.clone())).into_data_stream();
        drop(client);
        let comment = chunks.next().await.unwrap().unwrap();
        assert_eq!(comment, KEEP_ALIVE);
        socket.write_all(&comment).await.unwrap();
        assert!(chunks.next().await.is_none());
    }
}
