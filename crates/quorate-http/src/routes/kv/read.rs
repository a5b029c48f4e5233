//! The read of one key.

use std::time::Duration;

use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use quorate::Read;
use quorate_api::escape;

use super::reply::{KeyReply, Reply};
use crate::{
    auth::caller::Caller,
    base::{
        blob::encode_key, consistency::Consistency, error::ApiError, fields::Fields,
        limits::LARGE_RESPONSE, params::Params, precondition::ReadCondition, response::mark,
    },
    peer::{
        data_state::App,
        key_reads::{self, Found},
    },
};

pub(super) struct Get {
    consistency: Consistency,
    condition: Option<ReadCondition>,
    pub(super) timeout: Duration,
}

impl Get {
    pub(super) fn parse(params: &Params, fields: &Fields<'_>, app: &App) -> Result<Self, ApiError> {
        params.check(&["consistency", "timeout_ms"])?;
        Ok(Self {
            consistency: params.read(app)?,
            condition: ReadCondition::of(fields)?,
            timeout: params.timeout()?,
        })
    }

    pub(super) fn is_linearizable(&self) -> bool {
        matches!(self.consistency, Consistency::Read(Read::Linearizable))
    }

    /// Returns a reply whose body, if it is large, is counted until it has been sent.
    pub(super) async fn execute(
        &self,
        key: &[u8],
        app: &App,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        let mut reservation = None;
        loop {
            let mut reply = match self.read(key, app, caller).await? {
                Reply::Key(reply) if reply.body.len() > LARGE_RESPONSE => reply,
                small => return Ok(small),
            };
            let bytes = reply.body.len();
            let reservation =
                reservation.get_or_insert_with(|| app.bodies.reservation(caller.guard().owner()));
            if reservation.try_resize(bytes) {
                reply.body = reservation.clone().attach(reply.body);
                return Ok(Reply::Key(reply));
            }
            // A request must not hold its copy while it waits. The value may grow meanwhile.
            drop(reply);
            Box::pin(reservation.resize(bytes.next_power_of_two())).await?;
        }
    }

    async fn read(&self, key: &[u8], app: &App, caller: &Caller) -> Result<Reply, ApiError> {
        let found = if self.is_linearizable() {
            app.joined()?;
            app.key_reads
                .read(encode_key(key), self.timeout, || caller.check())
                .await?
        } else {
            let state = Box::pin(app.read(self.consistency, self.timeout)).await?;
            key_reads::look_up(&state, &encode_key(key))
        };
        self.reply(key, found, app)
    }

    pub(super) fn reply(&self, key: &[u8], found: Found, app: &App) -> Result<Reply, ApiError> {
        let (cursor, stored) = found.map_err(|error| app.read_error(&error, self.consistency))?;
        let position = app.place(cursor);
        let Some(stored) = stored else {
            let mut response = not_found(key);
            mark(&mut response, position);
            return Ok(Reply::Other(response));
        };
        if let Some(condition) = &self.condition
            && condition.is_not_modified(key, stored.tag)?
        {
            return Ok(Reply::Key(KeyReply::not_modified(position, stored)));
        }
        Ok(Reply::Key(KeyReply::value(position, stored)))
    }
}

fn not_found(key: &[u8]) -> Response {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "not_found",
        format!("there is no key {}", escape::quoted(key)),
        "create it with `quorate put KEY VALUE`",
    )
    .into_response()
}
