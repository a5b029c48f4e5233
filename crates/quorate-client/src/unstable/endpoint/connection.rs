//! An HTTP connection that stays open for many requests.

use std::net::SocketAddr;

use hyper::StatusCode;
use tokio::time::{Instant, timeout_at};

use crate::{
    client::{answer::Answer, call::ApiRequest},
    outcome::Failure,
};

use super::{CallError, Endpoint, Sender};

/// A connection to one endpoint, for one request at a time.
#[derive(Debug)]
pub(in crate::client) struct Connection {
    endpoint: Endpoint,
    open: Option<Open>,
    /// Whether `Host` is the endpoint's name, which [`Endpoint::send`] explains.
    sends_name: bool,
}

#[derive(Debug)]
struct Open {
    sender: Sender,
    address: SocketAddr,
    host: String,
}

impl Connection {
    /// Does not connect yet.
    pub(in crate::client) fn new(endpoint: Endpoint) -> Self {
        Self {
            sends_name: endpoint.prefers_name(),
            endpoint,
            open: None,
        }
    }

    /// Sends a request and reads the response, which must be a success. Connects if necessary.
    ///
    /// Cancel-safe: a cancelled or unanswered request closes the connection.
    pub(in crate::client) async fn exchange(&mut self, call: &ApiRequest) -> Result<(), Failure> {
        let deadline = Instant::now() + call.timeout;
        let mut answer = self.attempt(call, deadline).await?;
        if answer.status == StatusCode::FORBIDDEN && self.sends_name {
            self.sends_name = false;
            if let Some(open) = &mut self.open {
                open.host = open.address.to_string();
            }
            answer = self.attempt(call, deadline).await?;
        }
        answer.judged().map(drop)
    }

    async fn attempt(&mut self, call: &ApiRequest, deadline: Instant) -> Result<Answer, Failure> {
        let opened = timeout_at(deadline, self.take_open()).await;
        let endpoint = &self.endpoint;
        let mut open = opened.map_err(|_| endpoint.silent(call.timeout, false))??;
        let request = endpoint.request(call.clone(), &open.host)?;
        let response = timeout_at(deadline, open.sender.send_request(request)).await;
        let response = response.map_err(|_| endpoint.unanswered(call).failure())?;
        let response = response.map_err(|error| endpoint.broken(&error))?;
        let answer = endpoint.read(response, call, deadline).await;
        let answer = answer.map_err(CallError::failure)?;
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
        })
    }
}
