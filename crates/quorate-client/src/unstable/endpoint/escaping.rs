//! Sends a path that a proxy could rewrite in its [escaped form](escaped_path).
//!
//! A peer without that form gets the usual path, but never in a batch. A proxy then at least
//! rewrites all requests for one key alike.

use std::sync::atomic::Ordering::Relaxed;

use quorate_api::escaped_path;

use super::{ApiRequest, CallError, Endpoint};

impl Endpoint {
    /// Returns the escaped form of `call`, if it needs one.
    pub(super) fn escaped(&self, call: &ApiRequest) -> Option<ApiRequest> {
        #[cfg(feature = "iroh")]
        if self.member.is_some() {
            return None;
        }
        let path = escaped_path::escape(&call.path)?;
        Some(ApiRequest {
            path,
            ..call.clone()
        })
    }

    /// Runs `attempt`, which sends `escaped`. Returns `None` if the peer lacks the escaped form.
    pub(super) async fn try_escaped<T>(
        &self,
        escaped: &ApiRequest,
        attempt: impl Future<Output = Result<T, CallError>>,
    ) -> Option<Result<T, CallError>> {
        // Such a peer does not read the body, so an upload would break before the response.
        if escaped.is_large() && !self.has_escaped_paths.load(Relaxed) {
            let probe = ApiRequest::get(escaped_path::PROBE, escaped.timeout);
            match Box::pin(self.exchange_verbatim(&probe, false)).await {
                Err(error) if lacks_route(&error) => return None,
                Ok(_) | Err(CallError::Status(_)) => {}
                Err(error) => return Some(Err(CallError::NotSent(error.failure()))),
            }
        }
        let result = attempt.await;
        self.has_escaped_paths.store(result.is_ok(), Relaxed);
        Some(result).filter(|result| !result.as_ref().is_err_and(lacks_route))
    }
}

fn lacks_route(error: &CallError) -> bool {
    matches!(error, CallError::Status(answer) if answer.is_error("no_such_address"))
}
