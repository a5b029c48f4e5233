//! HTTP connections that stay open for many requests.

use std::{fmt, net::SocketAddr, sync::Mutex};

use hyper::StatusCode;
use quorate_api::failure::Failure;
use quorate_env::unstable::Locked as _;
use tokio::time::{Instant, timeout_at};

use crate::{
    limits::IDLE_CONNECTIONS,
    unstable::{answer::Answer, call::ApiRequest},
};

use super::{CallError, Endpoint, Sender, batch::Batch, batcher::Batcher};

/// A connection to one endpoint, for one request at a time.
#[derive(Debug)]
pub struct Connection {
    endpoint: Endpoint,
    open: Option<Open>,
    /// Whether `Host` is the endpoint's name, which [`Endpoint::send`] explains.
    sends_name: bool,
}

struct Open {
    sender: Sender,
    address: SocketAddr,
    host: String,
    token: Option<String>,
}

// The token must not reach a log.
impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Open({})", self.address)
    }
}

impl Connection {
    /// Does not connect yet.
    pub fn new(endpoint: Endpoint) -> Self {
        Self {
            sends_name: endpoint.prefers_name(),
            endpoint,
            open: None,
        }
    }

    /// Sends a request and reads the response, which must be a success. Connects if necessary.
    ///
    /// Cancel-safe: a cancelled or unanswered request closes the connection.
    pub async fn exchange(&mut self, call: &ApiRequest) -> Result<(), Failure> {
        let answer = self.send(call, None).await.map_err(CallError::failure)?;
        answer.judged().map(drop)
    }

    async fn send(
        &mut self,
        call: &ApiRequest,
        mut batch: Option<&mut Batch>,
    ) -> Result<Answer, CallError> {
        let mut answer = self.attempt(call, batch.as_deref_mut()).await?;
        if answer.status == StatusCode::FORBIDDEN && self.sends_name {
            self.sends_name = false;
            if let Some(open) = &mut self.open {
                open.host = open.address.to_string();
            }
            answer = self.attempt(call, batch).await?;
        }
        Ok(answer)
    }

    async fn attempt(
        &mut self,
        call: &ApiRequest,
        batch: Option<&mut Batch>,
    ) -> Result<Answer, CallError> {
        let deadline = Instant::now() + call.timeout;
        let opened = timeout_at(deadline, self.take_open()).await;
        let endpoint = &self.endpoint;
        let opened = opened.unwrap_or_else(|_| Err(endpoint.silent(call.timeout, false)));
        let mut open = opened.map_err(CallError::NotSent)?;
        let request = endpoint.request(call.clone(), &open.host, open.token.as_deref());
        let request = request.map_err(CallError::NoAnswer)?;
        let sending = open.sender.send_request(request);
        let response = endpoint.response(sending, call, deadline).await?;
        let answer = match batch.filter(|_| response.status() == StatusCode::OK) {
            Some(batch) => batch.read(endpoint, response, call).await?,
            None => endpoint.read(response, call).await?,
        };
        self.open = Some(open);
        Ok(answer)
    }

    /// Returns the open connection, or a new one if the peer has closed it.
    async fn take_open(&mut self) -> Result<Open, Failure> {
        if let Some(mut open) = self.open.take()
            && open.sender.ready().await.is_ok()
        {
            return Ok(open);
        }
        let (sender, address) = Box::pin(self.endpoint.connect()).await?;
        let host = match self.sends_name {
            true => self.endpoint.authority(),
            false => address.to_string(),
        };
        Ok(Open {
            sender,
            address,
            host,
            token: self.endpoint.token_for(address),
        })
    }
}

/// What the requests to one endpoint share.
#[derive(Debug, Default)]
pub(super) struct Pool {
    /// At most [`IDLE_CONNECTIONS`].
    idle: Mutex<Vec<Connection>>,
    pub(super) batcher: Batcher,
}

impl Pool {
    /// Sends a request on an idle connection, or else on a new one. If the request is that of a
    /// `batch`, the batch gets the body of a successful response. Cancel-safe.
    pub(super) async fn send(
        &self,
        endpoint: &Endpoint,
        call: &ApiRequest,
        batch: Option<&mut Batch>,
    ) -> Result<Answer, CallError> {
        let idle = self.idle.locked().pop();
        // A connection that referred to its pool would keep the pool alive.
        let unpooled = || Endpoint {
            pool: None,
            ..endpoint.clone()
        };
        let mut connection = idle.unwrap_or_else(|| Connection::new(unpooled()));
        let answer = connection.send(call, batch).await;
        let mut idle = self.idle.locked();
        match &answer {
            Ok(_) if idle.len() < IDLE_CONNECTIONS => idle.push(connection),
            Ok(_) => {}
            // The other connections are probably dead too, and each would cost one attempt.
            Err(_) => idle.clear(),
        }
        answer
    }
}
