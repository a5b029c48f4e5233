//! One HTTP/1.1 request and its response.

use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request,
    body::{Bytes, Incoming},
    client::conn::http1::{self, SendRequest},
    header,
};
use hyper_util::rt::TokioIo;
use js_sys::Promise;
use wasm_bindgen::prelude::*;

use crate::{describe, stream::Stream, until};

/// The `Host` of every request. Each member accepts an IP address there.
const HOST: &str = "127.0.0.1";

/// An open stream on which nothing has been sent.
#[wasm_bindgen]
#[derive(Debug)]
pub struct Exchange(SendRequest<Full<Bytes>>);

#[wasm_bindgen]
impl Exchange {
    /// Sends the request, and waits for the head of the response. `headers` is the JSON of a list
    /// of pairs.
    ///
    /// # Errors
    /// The stream has ended. The member may have received the request.
    pub async fn send(
        mut self,
        method: String,
        path: String,
        headers: String,
        body: Vec<u8>,
    ) -> Result<Response, JsError> {
        let mut request = Request::builder()
            .method(method.as_str())
            .uri(path)
            .header(header::HOST, HOST)
            .header(header::CONNECTION, "close");
        for (name, value) in serde_json::from_str::<Vec<(String, String)>>(&headers)? {
            request = request.header(name, value);
        }
        let response = self.0.send_request(request.body(body.into())?).await;
        response.map(Response).map_err(describe)
    }

    pub(crate) async fn start(stream: Stream, ended: Promise) -> Result<Self, JsError> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The request or the body reports any failure of the connection.
        wasm_bindgen_futures::spawn_local(async { drop(until(ended, connection).await) });
        Ok(Self(sender))
    }
}

/// A response whose head has arrived.
#[wasm_bindgen]
#[derive(Debug)]
pub struct Response(hyper::Response<Incoming>);

#[wasm_bindgen]
impl Response {
    /// Returns the status code.
    pub fn status(&self) -> u16 {
        self.0.status().as_u16()
    }

    /// Returns the headers whose values are ASCII, as the JSON of a list of pairs.
    pub fn headers(&self) -> Result<String, JsError> {
        let pairs: Vec<_> = (self.0.headers().iter())
            .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
            .collect();
        Ok(serde_json::to_string(&pairs)?)
    }

    /// Returns the next bytes of the body, or `None` at its end. The caller must not use or free
    /// the response meanwhile.
    ///
    /// # Errors
    /// The stream has ended before the body.
    pub async fn read(&mut self) -> Result<Option<Vec<u8>>, JsError> {
        while let Some(frame) = self.0.frame().await {
            if let Ok(bytes) = frame.map_err(describe)?.into_data() {
                return Ok(Some(bytes.into()));
            }
        }
        Ok(None)
    }
}
