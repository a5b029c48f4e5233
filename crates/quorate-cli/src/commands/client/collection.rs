//! Requests to one collection: `/v1/collections/KIND/NAME/OPERATION`.

use std::collections::BTreeMap;

use hyper::Method;
use quorate::limits::NAME_BYTES;
use quorate_api::wire::OperationResult;
use quorate_client::unstable::{
    answer::is_error,
    call::{ApiRequest, Peer, segment},
    writer::{Deadline, Writer},
};
use serde::de::DeserializeOwned;

use crate::base::outcome::{Code, Failure};

use super::{Target, json::Json};

/// The kind and the name of a collection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Collection<'a> {
    pub(super) kind: &'a str,
    pub(super) name: &'a str,
    pub(super) target: &'a Target,
}

/// Parses the name of a collection.
pub(super) fn name(text: &str) -> Result<String, String> {
    match text {
        "." | ".." => Err("a collection cannot be called . or ..".to_owned()),
        _ if (1..=NAME_BYTES).contains(&text.len()) => Ok(text.to_owned()),
        _ => Err(format!("expected a name of 1 to {NAME_BYTES} bytes")),
    }
}

impl Collection<'_> {
    pub(super) fn path(self, operation: &str) -> String {
        let (kind, name) = (self.kind, segment(self.name));
        format!("/v1/collections/{kind}/{name}/{operation}")
    }

    /// Returns the request of a read. Each of the `parameters` has a leading `&`.
    pub(super) fn request(self, operation: &str, parameters: &str) -> ApiRequest {
        let mut call = ApiRequest::new(Method::GET, &self.path(operation), self.target.timeout_ms);
        call.path += parameters;
        call
    }

    pub(super) async fn read<T: DeserializeOwned>(
        self,
        peer: &Peer,
        operation: &str,
        parameters: &str,
    ) -> Result<OperationResult<T>, Failure> {
        let answer = peer.ask(self.request(operation, parameters)).await;
        answer.map_err(reword)?.json()
    }

    /// Sends the only write of a command.
    pub(super) async fn write<T: DeserializeOwned>(
        self,
        operation: &str,
        arguments: impl IntoIterator<Item = (&'static str, Json)>,
    ) -> Result<OperationResult<T>, Failure> {
        let writer = self.target.writer().await?;
        let written = self.write_with(&writer, Deadline::Timeout, operation, arguments);
        let written = written.await;
        writer.close().await;
        written
    }

    pub(super) async fn write_with<T: DeserializeOwned>(
        self,
        writer: &Writer,
        deadline: Deadline,
        operation: &str,
        arguments: impl IntoIterator<Item = (&'static str, Json)>,
    ) -> Result<OperationResult<T>, Failure> {
        let call = ApiRequest::new(Method::POST, &self.path(operation), self.target.timeout_ms);
        let call = call.with_json(&BTreeMap::from_iter(arguments));
        writer.write(call, deadline).await.map_err(reword)?.json()
    }
}

pub(super) fn reword(failure: Failure) -> Failure {
    if is_error(&failure, "wrong_kind") {
        let hint = "`quorate list --collection NAME` shows a collection of any kind, and `quorate \
                    collections` lists the names";
        return Failure {
            hint: hint.into(),
            ..failure
        };
    }
    if !is_error(&failure, "unknown_collection") {
        return failure;
    }
    let hint = "`quorate collections` lists the names; the first write creates a collection";
    Failure::new(Code::NotFound, failure.message, hint)
}
