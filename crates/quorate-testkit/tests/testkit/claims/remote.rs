//! Single HTTP requests to one peer, without the retries and the failover of a client.

use std::time::Duration;

use quorate_client::unstable::{call::ApiRequest, endpoint::Endpoint};
use serde_json::Value;

use crate::common::{ADMIN, secs, until};

/// The time that a response may take beyond the peer's own timeout, on a thin link.
const ALLOWANCE: Duration = secs(10);

/// The result of a request, with the message of its error.
pub(super) type Outcome<T = ()> = Result<T, String>;

#[derive(Clone)]
pub(super) struct Remote {
    pub(super) name: String,
    pub(super) id: String,
    endpoint: Endpoint,
}

impl Remote {
    /// Waits until the peer at `url` is ready.
    pub(super) async fn find(url: &str) -> Self {
        let mut endpoint = Endpoint::parse(url).unwrap();
        endpoint.token = Some(ADMIN.to_owned());
        let mut peer = Self {
            name: url.replace("http://", "").replace(":80", ""),
            id: String::new(),
            endpoint,
        };
        until(async || peer.get("/readyz", secs(1)).await.ok()).await;
        peer.id = peer.status().await["peer"].as_str().unwrap().to_owned();
        peer
    }

    pub(super) async fn get(&self, path: &str, timeout: Duration) -> Outcome<Vec<u8>> {
        self.send(ApiRequest::new("GET".parse().unwrap(), path, timeout))
            .await
    }

    pub(super) async fn put(&self, key: &str, value: Vec<u8>, timeout: Duration) -> Outcome {
        let mut request =
            ApiRequest::new("PUT".parse().unwrap(), &format!("/v1/kv/{key}"), timeout);
        request.body = value.into();
        self.send(request).await.map(drop)
    }

    pub(super) async fn status(&self) -> Value {
        let body = self
            .send(ApiRequest::get("/v1/status", Duration::ZERO))
            .await;
        serde_json::from_slice(&body.unwrap()).unwrap()
    }

    /// Returns the line `available` of `quorate status`.
    pub(super) async fn availability(&self) -> Outcome {
        let status = self.status().await;
        let obstacle = status["standstill"].as_str().or(status["behind"].as_str());
        obstacle.map_or(Ok(()), |why| Err(why.to_owned()))
    }

    pub(super) async fn spare_voters(&self) -> Option<usize> {
        Some(self.status().await["tolerated_failures"].as_u64()? as usize)
    }

    pub(super) async fn voters(&self) -> Vec<String> {
        serde_json::from_value(self.status().await["voters"].take()).unwrap()
    }

    async fn send(&self, mut request: ApiRequest) -> Outcome<Vec<u8>> {
        request.timeout += ALLOWANCE;
        match self.endpoint.exchange(request).await {
            Ok(answer) => Ok(answer.body.to_vec()),
            Err(error) => Err(error.failure().message),
        }
    }
}
