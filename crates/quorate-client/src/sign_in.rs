//! Signing in to a program that has `App::sign_in`, as a page does.

use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    procedure::encode,
    unstable::{
        call::ApiRequest,
        endpoint::{CallError, Endpoint},
    },
};

/// The program has 15 s for its check, and the peer then stores the token.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct Session {
    token: String,
}

/// Sends `credentials` to the peer at `address`, and returns the user's new token.
///
/// Makes one attempt, and trusts the system's certificates. Nothing renews the token, so sign in
/// again once it has expired. A dropped future may leave a token that nobody holds.
///
/// # Errors
/// The [code](Error::code) is `refused` if the program has refused the credentials.
pub async fn request_token(address: &str, credentials: impl Serialize) -> Result<String, Error> {
    let request = ApiRequest::new(Method::POST, "/v1/session", TIMEOUT);
    let request = request.with_json(&encode(credentials)?);
    let endpoint = Endpoint::parse(address).map_err(Error::of)?;
    let answer = endpoint.exchange(request).await.map_err(CallError::failure);
    let session = answer.and_then(|answer| answer.json::<Session>());
    Ok(session.map_err(Error::of)?.token)
}
