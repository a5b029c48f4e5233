//! The calls of procedures.

use hyper::Method;
use quorate_api::wire::{CallBody, CallResult};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    client::{Client, body},
    collections::{finite::Finite, with_body},
    error::Error,
    unstable::call::segment,
};

/// The failures that the group stores under a call's key, so that no earlier attempt can apply.
pub(crate) const DECIDED: [&str; 4] = [
    "refused",
    "invalid_arguments",
    "procedure_failed",
    "procedure_timed_out",
];

impl Client {
    /// Calls a procedure that the group's program offers, and returns its result. Pass `()` if it
    /// takes no arguments.
    ///
    /// The call is applied at most once through any failover, and may still be applied if the
    /// future is dropped.
    ///
    /// # Errors
    /// Those of a write. The [code](Error::code) is `refused` if the procedure has refused the
    /// call, and `no_such_procedure` if no peer has offered it before the timeout.
    pub async fn call_procedure<R: DeserializeOwned>(
        &self,
        name: &str,
        arguments: impl Serialize,
    ) -> Result<R, Error> {
        if name.is_empty() {
            return Err(Error::invalid("the procedure's name is empty"));
        }
        let request = self.request(Method::POST, &format!("/v1/procedures/{}", segment(name)));
        let request = with_body(
            request,
            &CallBody {
                arguments: encode(arguments)?,
            },
        )?;
        let CallResult { result, .. } = self.write(request, body).await?;
        serde_json::from_str(result.get()).map_err(|why| {
            let message = format!("the call was applied, but its result has another type: {why}");
            Error::mismatch(message, result.get().to_owned())
        })
    }
}

pub(crate) fn encode(arguments: impl Serialize) -> Result<Box<RawValue>, Error> {
    let json = arguments
        .serialize(Finite)
        .and_then(|_| to_raw_value(&arguments));
    json.map_err(|why| Error::invalid(format!("the arguments have no JSON: {why}")))
}
