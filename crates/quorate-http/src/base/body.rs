//! Reads a request's body, within a size limit, for as long as it makes progress.
//!
//! A body whose declared length is too large is refused before it is read. Any other body is
//! refused as soon as it exceeds the limit. In both cases a background task reads and discards some
//! of the rest. A client that sends its whole request before it reads would otherwise see a broken
//! connection instead of the response.

use std::time::Duration;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, StatusCode, header},
};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use quorate_api::limits::{LEAST_RATE, TRICKLE_RATE};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::base::{
    budget::Reservation,
    error::ApiError,
    limits::{BODY_TIME, DRAIN, DRAIN_TIME, LARGE_BODY},
    offload,
};

/// The error of a body that the server itself has ended, with the response to give.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.to_json())]
pub(crate) struct Interrupted(pub(crate) ApiError);

/// Reads a JSON body of at most `most` bytes. `shape` is the hint for a body that fails to parse.
pub async fn json<T: DeserializeOwned>(
    request: Request,
    most: usize,
    shape: &str,
) -> Result<T, ApiError> {
    check_type(request.headers(), "application/json")?;
    let body = read(request, most).await;
    let body = body.map_err(|error| error.with_size_hint("send a smaller body"))?;
    serde_json::from_slice(&body)
        .map_err(|error| ApiError::malformed(format!("invalid request body: {error}"), shape))
}

/// As [`take`], but a large body counts in the request's reservation.
pub(crate) fn read(
    mut request: Request,
    most: usize,
) -> impl Future<Output = Result<Bytes, ApiError>> {
    let reservation = request.extensions_mut().remove();
    gather(request.into_body(), most, reservation)
}

/// As [`read`], for JSON of any structure. The caller has room and time to parse it at once.
pub(crate) async fn read_to_parse(request: Request, most: usize) -> Result<Bytes, ApiError> {
    let reservation = Reservation::of(&request);
    let json = read(request, most).await?;
    reservation.grow_to_parse(&json).await?;
    offload::before_converting(json.len()).await;
    Ok(json)
}

/// Reads a whole body of at most `most` bytes.
pub async fn take(body: Body, most: usize) -> Result<Bytes, ApiError> {
    gather(body, most, None).await
}

/// As [`take`], and counts a large body in `reservation`.
pub(crate) async fn gather(
    mut body: Body,
    most: usize,
    reservation: Option<Reservation>,
) -> Result<Bytes, ApiError> {
    let expected = body
        .size_hint()
        .exact()
        .map_or(most, |bytes| bytes as usize);
    let said = body.size_hint().lower();
    if said > most as u64 {
        tokio::spawn(drain(body));
        return Err(ApiError::too_large(most));
    }
    let (mut gathered, mut deadline) = (Vec::new(), Instant::now() + BODY_TIME);
    while let Some(frame) = timeout_at(deadline, body.frame())
        .await
        .map_err(|_| slow())?
    {
        let Ok(data) = frame.map_err(interrupted)?.into_data() else {
            continue;
        };
        if gathered.len() + data.len() > most {
            tokio::spawn(drain(body));
            return Err(ApiError::too_large(most));
        }
        let length = gathered.len() + data.len();
        if gathered.is_empty() && body.is_end_stream() && length as u64 <= LARGE_BODY {
            return Ok(data);
        }
        if length > gathered.capacity() {
            let capacity = (2 * length).min(expected).max(length);
            // The command is a second copy of the body.
            if said.max(length as u64) > LARGE_BODY
                && let Some(reservation) = &reservation
                && let Err(refused) =
                    Box::pin(reservation.grow_towards(2 * capacity, 2 * expected)).await
            {
                tokio::spawn(drain(body));
                return Err(refused);
            }
            gathered.reserve_exact(capacity - gathered.len());
        }
        gathered.extend_from_slice(&data);
        if body.is_end_stream() {
            break;
        }
        let earned = Duration::from_secs(data.len() as u64) / TRICKLE_RATE;
        deadline = (deadline + earned).min(Instant::now() + BODY_TIME);
    }
    Ok(gathered.into())
}

fn interrupted(error: axum::Error) -> ApiError {
    match error.into_inner().downcast::<Interrupted>() {
        Ok(interrupted) => interrupted.0,
        Err(_) => ApiError::malformed(
            "the body ended early",
            "send the number of bytes given in Content-Length",
        ),
    }
}

fn slow() -> ApiError {
    let seconds = BODY_TIME.as_secs();
    ApiError::new(
        StatusCode::REQUEST_TIMEOUT,
        "slow_body",
        format!("the body was silent, or slower than {TRICKLE_RATE} bytes/s, for {seconds} s"),
        "check the connection, and retry",
    )
}

/// Checks that a body has the media type `wanted`.
pub(crate) fn check_type(headers: &HeaderMap, wanted: &str) -> Result<(), ApiError> {
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    if kind.eq_ignore_ascii_case(wanted) {
        return Ok(());
    }
    Err(ApiError::malformed(
        format!("the Content-Type is {kind:?}, not {wanted}"),
        format!("send the header `Content-Type: {wanted}`"),
    ))
}

/// Reads and discards up to `DRAIN` bytes of a body, until it falls `DRAIN_TIME` behind the least
/// rate. A client that is still sending after that may not receive the response.
pub(crate) async fn drain(mut body: Body) {
    let (mut left, mut deadline) = (DRAIN, Instant::now() + DRAIN_TIME);
    while left > 0
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        left = left.saturating_sub(bytes);
        let earned = Duration::from_secs(bytes as u64) / LEAST_RATE;
        deadline = (deadline + earned).min(Instant::now() + BODY_TIME);
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt as _, stream};
    use tokio::time::sleep;

    use super::*;

    const SECONDS: u64 = 300;

    /// Returns a body that arrives for five minutes, at `rate` bytes per second.
    fn arriving(rate: u32) -> Body {
        Body::from_stream(stream::iter(0..SECONDS).then(move |_| async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(vec![0_u8; rate as usize])
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_is_read_and_a_trickle_is_refused() {
        let slow = take(arriving(500), usize::MAX).await.unwrap();
        assert_eq!(slow.len(), 150_000);
        let began = Instant::now();
        let refused = take(arriving(1), usize::MAX).await.unwrap_err();
        assert!(refused.to_json().contains("slow_body"));
        assert!(began.elapsed() < BODY_TIME * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_body_is_drained_while_it_keeps_the_least_rate() {
        for (rate, seconds) in [(LEAST_RATE, SECONDS), (1, DRAIN_TIME.as_secs())] {
            let began = Instant::now();
            drain(arriving(rate)).await;
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
