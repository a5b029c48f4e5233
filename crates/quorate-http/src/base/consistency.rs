//! The consistency of a read, and the header that reports the age of a last known state.

use std::{cell::Cell, time::Duration};

use axum::{
    http::HeaderName,
    response::{IntoResponse, Response},
};
use quorate::{Read, offline::LastKnown};
use quorate_state::{Fork, access::Records};

const AGE: HeaderName = HeaderName::from_static("quorate-age-ms");

tokio::task_local! {
    /// The last known state that the running handler has read, so that no handler can omit its age.
    static READ: Cell<Option<KnownRead>>;
}

/// The extension of a response that comes from a last known state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownRead {
    age: Duration,
    /// Whether the group had never stored a token, as of that state.
    pub(crate) is_open: bool,
}

/// The value of the parameter `consistency`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Consistency {
    Read(Read),
    LastKnown,
}

impl From<Read> for Consistency {
    fn from(read: Read) -> Self {
        Self::Read(read)
    }
}

/// Records that the running handler answers from `known`.
pub(crate) fn note_known(known: &LastKnown) {
    let records = Records::of(Fork::from(known.snapshot.clone()).tree);
    let (age, is_open) = (known.age, !records.policy().has_tokens);
    let noted = READ.try_with(|it| it.set(Some(KnownRead { age, is_open })));
    noted.unwrap_or_default();
}

/// Runs a handler, and adds the age that it has noted to its response.
pub(crate) async fn with_age(handler: impl Future<Output: IntoResponse> + Unpin) -> Response {
    let handling = async {
        let mut response = handler.await.into_response();
        if let Some(read) = READ.with(Cell::get) {
            let millis = u64::try_from(read.age.as_millis()).unwrap_or(u64::MAX);
            response.headers_mut().insert(AGE, millis.into());
            response.extensions_mut().insert(read);
        }
        response
    };
    READ.scope(Cell::new(None), handling).await
}
