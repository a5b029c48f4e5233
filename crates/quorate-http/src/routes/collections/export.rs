//! `/v1/collections/export` and `/v1/collections/import`: all collections, as JSON lines.
//!
//! Each line is an operation of the table, with the `format` of its keys and values. A `restore`
//! line for every collection comes first, so that an import finds a conflict before it writes an
//! item. The keys of `kv` come last, as the lines of `/v1/export`.

use std::{io, sync::Arc};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use quorate::{CollectionInfo, CollectionKind as Kind, KeyRange, Snapshot, View};
use quorate_api::{limits::IMPORT_BODY, text::line, wire::CollectionItem};
use quorate_env::unstable as env;
use quorate_state::collections::{Compare, QueueView, Test};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::{sync::mpsc, task::spawn_blocking};
use utoipa::ToSchema;

use super::{
    arguments::{Fields, Input, check_name, take_text},
    format::recorded,
    items::{self, Item},
    kind_name,
    plan::{Branch, Step},
    table,
    transaction::{invalid, take_collection},
};
use crate::{
    auth::{authorize::while_admitted, caller::Caller},
    base::{
        blob::KV,
        body,
        codec::{Codec, Field, Format},
        error::ApiError,
        limits::CHUNK_BYTES,
        metadata::millis,
        parameter,
        params::Params,
        precondition,
        response::mark,
    },
    peer::{data_state::App, writer::WriteOptions},
};

#[derive(Serialize)]
struct Line<'a> {
    kind: &'static str,
    name: &'a str,
    format: &'static str,
    op: &'static str,
    #[serde(flatten)]
    item: CollectionItem,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct ImportedLines {
    /// The number of lines.
    imported: usize,
    /// The write's position in the log.
    cursor: Option<String>,
}

/// Streams all collections at one cursor, as JSON lines.
#[utoipa::path(
    get, path = "/v1/collections/export", operation_id = "export_collections", tag = "collections",
    params(parameter::Consistency, parameter::Timeout),
    responses((
        status = 200, description = "One operation or key per line.",
        body = String, content_type = "application/x-ndjson",
    )),
)]
pub(crate) async fn export(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["consistency", "timeout_ms"])?;
    let snapshot = app.read(params.read(&app)?, params.timeout()?).await?;
    let slot = app.exports.take(Caller::of(&request).guard().owner())?;
    let origin = request.extensions().get().cloned();
    let permit = (slot, app.pages.pin(&app, snapshot.clone(), origin).await?);
    let position = app.place(snapshot.cursor());
    // A job of a simulated host cannot wait for the task that sends its chunks.
    let room = if env::is_simulated() { 1 << 20 } else { 1 };
    let (sender, mut chunks) = mpsc::channel(room);
    // The sizes in the first lines reveal a cut-off export, so no pass computes a length.
    spawn_blocking(move || {
        let mut chunk = String::new();
        let written = write_all(&app, &snapshot, &mut |line| {
            chunk.push_str(line);
            if chunk.len() >= CHUNK_BYTES {
                let full = Ok(Bytes::from(std::mem::take(&mut chunk)));
                sender
                    .blocking_send(full)
                    .map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            Ok(())
        });
        // The send fails only if the client has gone.
        drop((sender.blocking_send(written.map(|()| chunk.into())), permit));
    });
    let chunks = futures::stream::poll_fn(move |cx| chunks.poll_recv(cx));
    let mut response = Response::new(while_admitted(
        Body::from_stream(chunks),
        Caller::of(&request),
    ));
    let kind = HeaderValue::from_static("application/x-ndjson");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    mark(&mut response, position);
    Ok(response)
}

type Output<'a> = dyn FnMut(&str) -> io::Result<()> + 'a;

fn write_all(app: &App, snapshot: &Snapshot, out: &mut Output<'_>) -> io::Result<()> {
    let (all, tree) = (snapshot.collections(), items::tree(snapshot.clone()));
    let is_kv = |info: &CollectionInfo| app.codec_of(info).format == Format::Text;
    for info in &all {
        let mut restore = Line::new(info, "restore");
        restore.item.size = Some(info.len);
        if is_kv(info) {
            restore.format = Format::Text.name();
        }
        out(&line(&restore))?;
    }
    for info in all.iter().filter(|info| !is_kv(info)) {
        write_items(View::new(&tree), info, out)?;
    }
    if all.iter().any(is_kv) {
        let entries = crate::routes::kv::export::entries(app, snapshot, &KeyRange::all());
        for entry in entries.map_err(|error| io::Error::other(error.to_json()))? {
            let mut line = String::new();
            entry.map_err(io::Error::other)?.write_line(&mut line);
            out(&line)?;
        }
    }
    Ok(())
}

/// Writes a collection's items. An exposed type is written as bytes, which any group can import.
fn write_items(state: View<'_>, info: &CollectionInfo, out: &mut Output<'_>) -> io::Result<()> {
    let input = Input::new(info.kind, info.name.clone(), recorded(info.holds_json));
    let skip_to = |id| {
        let mut skip = Line::new(info, "skip_to");
        skip.item.id = Some(id);
        line(&skip)
    };
    let mut next_id = 1;
    for item in items::scan(state, &input, None).into_iter().flatten() {
        if let Some(id) = item.plain.id
            && std::mem::replace(&mut next_id, id + 1) != id
        {
            out(&skip_to(id))?;
        }
        out(&line(&Line::of_item(state, info, item)))?;
    }
    let queue = QueueView::new(state, &info.name).filter(|_| info.kind == Kind::Queue);
    match queue
        .map(|queue| queue.next_id())
        .filter(|id| *id != next_id)
    {
        Some(id) => out(&skip_to(id)),
        None => Ok(()),
    }
}

impl<'a> Line<'a> {
    fn new(info: &'a CollectionInfo, op: &'static str) -> Self {
        Self {
            kind: kind_name(info.kind),
            name: &info.name,
            format: recorded(info.holds_json).format.name(),
            op,
            item: CollectionItem::default(),
            ttl: None,
            delay: None,
        }
    }

    fn of_item(state: View<'_>, info: &'a CollectionInfo, item: Item) -> Self {
        let op = match info.kind {
            Kind::Map | Kind::Set | Kind::PriorityQueue => "insert",
            Kind::List | Kind::Queue => "push",
            _ => "set",
        };
        let (mut line, codec) = (Self::new(info, op), recorded(info.holds_json));
        (line.item.key, line.item.key_base64) = exactly(&codec.key, item.key);
        (line.item.priority, line.item.priority_base64) = exactly(&codec.priority, item.priority);
        (line.item.value, line.item.value_base64) = exactly(&codec.value, item.value);
        line.item.value = line.item.value.or(item.plain.value);
        let time = |millis: u64| format!("{}ms", millis.max(1));
        if info.kind == Kind::Queue {
            line.delay = item.plain.remaining_ms.map(time);
        } else {
            // A lease does not exist in another group, so its keys get the time that remains of it.
            let lease = item.plain.lease.and_then(|id| id.parse().ok());
            let lease = lease.map(|id| quorate_state::collections::lease::get(state, id));
            let leased = lease.map(|it| it.map_or(0, |it| millis(it.remaining)));
            line.ttl = item.plain.remaining_ms.or(leased).map(time);
        }
        line
    }
}

/// As [`Field::show`], but uses JSON only if an import takes it and stores the same bytes.
fn exactly(field: &Field, bytes: Option<Bytes>) -> (Option<Box<RawValue>>, Option<String>) {
    let Some(bytes) = bytes else {
        return (None, None);
    };
    let json = (field.decode)(&bytes).filter(|json| {
        json.get().len() < IMPORT_BODY / 4 * 3
            && (field.encode)(json.get()).is_ok_and(|it| it == bytes)
    });
    let base64 = json.is_none().then(|| field.base64(&bytes));
    (json, base64)
}

/// Applies all lines of the body, or none.
///
/// The lines are those of an export, without the keys of `kv`, which go to `/v1/import`.
#[utoipa::path(
    post, path = "/v1/collections/import", operation_id = "import_collections", tag = "collections",
    params(parameter::Replace, parameter::Check, parameter::Timeout, parameter::IdempotencyKey),
    request_body(
        description = "One operation per line.",
        content = String, content_type = "application/x-ndjson",
    ),
    responses((status = 200, description = "The batch is committed.", body = ImportedLines)),
)]
pub(crate) async fn import(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["replace", "check", "timeout_ms"])?;
    let (options, replace) = (
        WriteOptions::of(&params, &request)?,
        params.flag("replace")?,
    );
    precondition::refuse_any(request.headers())?;
    let caller = Caller::of(&request);
    let body = body::read_to_parse(request, IMPORT_BODY).await?;
    let body = quorate_api::encoding::without_bom(body.into());
    let options = options.with_bytes(&body);
    let lines = (1..).zip(body.split(|byte| *byte == b'\n'));
    let (mut steps, mut imported) = (Vec::new(), 0);
    for (number, line) in lines.filter(|(_, line): &(u64, _)| !line.trim_ascii().is_empty()) {
        steps.extend(
            parse_line(&app, &caller, line).map_err(|it| it.at(&format!("line {number}")))?,
        );
        imported += 1;
    }
    if params.flag("check")? {
        let (imported, cursor) = (0, None);
        return Ok(crate::base::error::json(
            StatusCode::OK,
            &ImportedLines { imported, cursor },
        ));
    }
    let restored = steps
        .iter()
        .filter(|it| !replace && it.operation.signature.name == "restore");
    let restored = Vec::from_iter(restored.map(|step| &step.input));
    let is_empty = restored.iter().map(|&Input { kind, name, .. }| {
        Test::Len {
            kind: *kind,
            name,
            compare: Compare::Equal,
            len: 0,
        }
        .into()
    });
    let mut branch = Branch::default();
    steps.iter().for_each(|step| branch.push(step));
    let applied = app
        .apply(
            is_empty.collect(),
            [branch, Branch::default()],
            options,
            &caller,
        )
        .await?;
    match applied.failed.and_then(|at| restored.get(at as usize)) {
        Some(input) => Err(ApiError::new(
            StatusCode::CONFLICT,
            "not_empty",
            format!(
                "the collection {:?} already has items: nothing was changed",
                input.name
            ),
            "import into another group; or add --replace (replace=true), which deletes those items",
        )),
        None => Ok(app.respond(applied.cursor, |cursor| ImportedLines { imported, cursor })),
    }
}

/// Returns `None` for the `restore` line of `kv`, whose keys are merged as in any import.
fn parse_line(app: &App, caller: &Caller, line: &[u8]) -> Result<Option<Step>, ApiError> {
    let mut fields: Fields = serde_json::from_slice(line).map_err(|it| invalid(it.to_string()))?;
    let (kind, name) = take_collection(&mut fields).map_err(invalid)?;
    let operation = take_text(&mut fields, "op").and_then(|op| table::operation(kind, &op, true));
    let operation = operation.map_err(invalid)?;
    let codec = match take_text(&mut fields, "format").map_err(invalid)?.as_str() {
        "text" if name == KV && operation.signature.name == "restore" => return Ok(None),
        "json" => check_name(&name).map(|()| Codec::JSON).map_err(invalid)?,
        "bytes" => Codec::BYTES,
        other => {
            return Err(invalid(format!(
                "the format {other:?} is neither json nor bytes"
            )));
        }
    };
    let codec = match app.fixed_codec(kind, &name)? {
        Some(fixed) if fixed.format == Format::Text => {
            return Err(invalid("the keys of kv go to /v1/import"));
        }
        fixed => fixed.unwrap_or(codec),
    };
    // An import restores what the program has stored, also beyond the limits of its handles.
    let codec = Codec {
        bounds: Codec::BYTES.bounds,
        capacity: Codec::BYTES.capacity,
        ..codec
    };
    let input = Input {
        importing: true,
        ..Input::new(kind, name, codec)
    };
    Step::new(operation, input, fields, caller).map(Some)
}
