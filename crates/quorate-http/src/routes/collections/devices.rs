//! `/v1/devices`: listing and retiring the devices whose outboxes the group remembers.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use data_encoding::HEXLOWER;
use quorate::{Read, View, unstable::retire_devices};
use quorate_api::wire::{DeviceBody, DevicesBody, RetiredBody};
use quorate_state::{
    Fork,
    collections::outbox::Device,
    unstable::devices::{self, Record},
};

use super::outbox::hex;
use crate::{
    auth::caller::Caller,
    base::{error::ApiError, parameter, params::Params, parse},
    peer::{data_state::App, writer::WriteOptions},
};

/// Lists one page of the devices that have written through an outbox.
#[utoipa::path(
    get, path = "/v1/devices", operation_id = "list_devices", tag = "collections",
    params(parameter::Start, parameter::Limit, parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The page.", body = DevicesBody)),
)]
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let known = ["start", "limit", "consistency", "timeout_ms"];
    let params = Params::of(request.uri(), &known)?;
    let state = Fork::from(app.read(params.read(&app)?, params.timeout()?).await?);
    let (records, next) = page(&state, &params)?;
    let totals = devices::totals(View::new(&state.tree));
    let describe = |it: &Record| DeviceBody {
        device: HEXLOWER.encode(&it.device),
        writes: it.writes,
        receipts: it.receipts,
        last_write: it.last_write,
    };
    Ok(app.respond(state.anchor, |cursor| DevicesBody {
        devices: records.iter().map(describe).collect(),
        active: totals.active,
        retired: totals.retired,
        bytes: totals.bytes,
        next,
        cursor,
    }))
}

/// Retires one device, or the idle devices of one page.
///
/// The group refuses the writes of a retired device for ever. Its outbox stops at its next contact.
#[utoipa::path(
    delete, path = "/v1/devices", operation_id = "retire_devices", tag = "collections",
    params(parameter::Device, parameter::Before, parameter::Start, parameter::Limit,
        parameter::Timeout),
    responses((status = 200, description = "The devices are retired.", body = RetiredBody)),
)]
pub(crate) async fn retire(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let known = ["device", "before", "start", "limit", "timeout_ms"];
    let params = Params::of(request.uri(), &known)?;
    let options = WriteOptions::of(&params, &request)?;
    let state = Fork::from(app.read(Read::Linearizable, options.timeout).await?);
    let (chosen, before, next) = match (params.text("device"), before(&app, &state, &params)?) {
        (Some(text), None) => (vec![known_device(&state, &text)?], u64::MAX, None),
        (None, Some(before)) => {
            let (records, next) = page(&state, &params)?;
            let idle = records.iter().filter(|it| it.last_write < Some(before));
            (Vec::from_iter(idle.map(|it| it.device)), before, next)
        }
        _ => {
            let hint = "pass `device=ID` from GET /v1/devices, or `before=CURSOR`";
            return Err(ApiError::malformed("give either device or before", hint));
        }
    };
    let (mut retired, mut cursor) = (0, state.anchor);
    if !chosen.is_empty() {
        for device in &chosen {
            Caller::of(&request).note(None, Some(HEXLOWER.encode(device).as_bytes()));
        }
        let write = retire_devices(&app.group, &chosen, before);
        let done = app.write(write, options).await?;
        (retired, cursor) = (done.outcome, done.cursor);
    }
    Ok(app.respond(cursor, |cursor| RetiredBody {
        retired,
        next,
        cursor,
    }))
}

/// Returns the records of the requested page, and the start of the next one.
fn page(state: &Fork, params: &Params) -> Result<(Vec<Record>, Option<String>), ApiError> {
    let start = params.text("start").filter(|it| !it.is_empty());
    let start = start.map(|it| hex("start", &it)).transpose()?;
    let mut records = devices::records(View::new(&state.tree), &start.unwrap_or_default());
    let page = records.by_ref().take(params.limit()?).collect();
    Ok((page, records.next().map(|it| HEXLOWER.encode(&it.device))))
}

fn known_device(state: &Fork, text: &str) -> Result<Device, ApiError> {
    let device = hex("the device", text)?;
    let first = devices::records(View::new(&state.tree), &device).next();
    first
        .map(|it| it.device)
        .filter(|it| *it == device)
        .ok_or_else(|| {
            ApiError::new(
                StatusCode::NOT_FOUND,
                "device_not_found",
                format!("no device is listed as {text}, or it is already retired"),
                "take the id from `quorate device list`, which shows hashes of the private ids",
            )
        })
}

/// Returns the index of the parameter `before`. A cursor of another history, or one that the log
/// has not reached, is a mistake that would retire devices which are in use.
fn before(app: &App, state: &Fork, params: &Params) -> Result<Option<u64>, ApiError> {
    let last = state.anchor.index.0;
    params.parsed("before", |text| {
        let (genesis, index) = match text.trim().parse() {
            Ok(index) => (None, index),
            Err(_) => parse::cursor(text).map(|(genesis, it)| (genesis, it.index.0))?,
        };
        match genesis {
            Some(_) if genesis != app.group.status().genesis => {
                Err("the cursor is of another history".to_owned())
            }
            _ if index > last + 1 => Err(format!("the log ends at the index {last}")),
            _ => Ok(index),
        }
    })
}
