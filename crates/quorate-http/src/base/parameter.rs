//! The OpenAPI descriptions of the parameters and bodies that routes share.
//!
//! Handlers parse their parameters with [`Params`](crate::base::params::Params), because keys are
//! bytes and not text. A test compares these descriptions with what each route accepts.

use quorate_api::limits::LONGEST_TIMEOUT;
use utoipa::{
    IntoParams, PartialSchema, ToSchema,
    openapi::{
        KnownFormat, ObjectBuilder, RefOr, Required, Schema, SchemaFormat, Type,
        path::{Parameter, ParameterBuilder, ParameterIn},
    },
};

use crate::base::limits::PAGE_ITEMS;

/// The schema of a body that is a value's bytes.
pub(crate) struct RawValue;

impl PartialSchema for RawValue {
    fn schema() -> RefOr<Schema> {
        let binary = SchemaFormat::KnownFormat(KnownFormat::Binary);
        let string = ObjectBuilder::new().schema_type(Type::String);
        string.format(Some(binary)).into()
    }
}

impl ToSchema for RawValue {}

/// The schema of a number from 1 to `MOST`.
struct UpTo<const MOST: usize>;

impl<const MOST: usize> PartialSchema for UpTo<MOST> {
    fn schema() -> RefOr<Schema> {
        match u32::schema() {
            RefOr::T(Schema::Object(number)) => {
                let number = ObjectBuilder::from(number);
                number.minimum(Some(1)).maximum(Some(MOST)).into()
            }
            other => other,
        }
    }
}

/// Defines one type per parameter, for `params(...)` of `utoipa::path`.
macro_rules! parameters {
    ($(
        $(#[doc = $doc:literal])+
        $ident:ident: $place:ident $name:literal $($required:ident)?, $type:ty;
    )*) => {$(
        $(#[doc = $doc])+
        pub(crate) struct $ident;

        impl IntoParams for $ident {
            fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                let parameter = describe(ParameterIn::$place, $name, concat!($($doc),+));
                $(let parameter = parameter.$required(Required::True);)?
                vec![parameter.schema(Some(<$type>::schema())).build()]
            }
        }
    )*};
}

fn describe(place: ParameterIn, name: &str, description: &str) -> ParameterBuilder {
    let required = match place {
        ParameterIn::Path => Required::True,
        _ => Required::False,
    };
    ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(required)
        .description(Some(description.trim()))
}

parameters! {
    /// The key: any bytes, percent-encoded. Slashes need no encoding.
    Key: Path "key", String;
    /// The name of the lock or the election, percent-encoded.
    Name: Path "name", String;
    /// The name of the collection, percent-encoded.
    Collection: Path "name", String;
    /// The id of the lease.
    Lease: Path "lease", String;
    /// The client's id up to its slash.
    ClientHistory: Path "history", String;
    /// The client's id after its slash.
    Client: Path "client", String;

    /// How long the request may take: 5,000 by default, at most 600,000.
    Timeout: Query "timeout_ms", UpTo<{ LONGEST_TIMEOUT.as_millis() as usize }>;
    /// `linearizable` (the default), `local`, `at_least:CURSOR`, or `last_known`, which needs no
    /// quorum and reports the age of its state in the header `Quorate-Age-Ms`.
    Consistency: Query "consistency", String;
    /// Selects the keys that begin with these bytes.
    Prefix: Query "prefix", String;
    /// The first item of the page: the `next` of the previous page.
    Start: Query "start", String;
    /// The `snapshot` of the previous page, to read this page from the same state.
    Snapshot: Query "snapshot", String;
    /// The key to stop before.
    End: Query "end", String;
    /// The most items in the page: 1,000 by default, at most 10,000.
    Limit: Query "limit", UpTo<PAGE_ITEMS>;
    /// Lists in descending order.
    Reverse: Query "reverse", bool;
    /// Leaves the values out.
    KeysOnly: Query "keys_only", bool;
    /// Adds each key's cursors, TTL and lease.
    Metadata: Query "metadata", bool;
    /// Deletes the key after this time, such as `30s`. A bare number is seconds.
    Ttl: Query "ttl", String;
    /// Deletes the key when this lease ends.
    KeyLease: Query "lease", String;
    /// Stores each `value` as the text that it is, instead of decoding it as base64.
    Text: Query "text", bool;
    /// Deletes every key, in place of `prefix`.
    All: Query "all", bool;
    /// The queue in which the jobs have failed.
    JobQueue: Query "queue", String;
    /// The id of a failed job, or `all` for one page of them.
    Job: Query "job", String;
    /// The name of the schedule.
    Schedule: Query "schedule", String;
    /// The device to retire, as the listing names it.
    Device: Query "device", String;
    /// Selects the devices whose last write is before this cursor or log index, or is unknown.
    Before: Query "before", String;
    /// Must be true: selects the leases of revoked tokens.
    Orphaned: Query "orphaned" required, bool;
    /// The time to live, such as `30s`. A bare number is seconds.
    LeaseTtl: Query "ttl" required, String;
    /// The lease that holds or waits.
    Holder: Query "lease" required, String;
    /// Joins the queue if there is another holder, and waits this long, such as `30s`. The lease
    /// stays in the queue afterwards. Without `wait`, the request does not join the queue.
    Queue: Query "wait", String;
    /// The `version` of an earlier response.
    Version: Query "version", String;
    /// How long to wait while `version` is current, such as `30s`.
    Poll: Query "wait", String;
    /// The cursor after which the changes start. By default, only new changes are sent.
    After: Query "from", String;
    /// A cursor. The stream sends a `position` as soon as it has reached this one, and continues.
    Until: Query "until", String;
    /// A name for the checkpoint: one line of at most 1,024 bytes.
    Identifier: Query "identifier", String;
    /// Also requires that the group would keep its quorum without any one voter.
    Spare: Query "spare", bool;
    /// With `empty`, an unknown collection counts as empty, and is no error.
    Missing: Query "missing", String;
    /// First drops each imported collection, whatever its kind and its items.
    Replace: Query "replace", bool;
    /// Only checks the form of the lines and their types, and writes nothing.
    Check: Query "check", bool;

    /// An idempotency key, `CLIENT/SEQ` or `CLIENT/SEQ/OPEN`. A retry with the same key gets the
    /// original response. Another request gets 409, also if it differs only in the header
    /// `Quorate-Nonce`, which a client draws at random for each write.
    IdempotencyKey: Header "Quorate-Request", String;
    /// Requires that the key has one of these entity tags, or with `*` that it exists.
    IfMatch: Header "If-Match", String;
    /// Requires that the key has none of these entity tags, or with `*` that it does not exist.
    IfNoneMatch: Header "If-None-Match", String;
    /// `delete_range` announces that the client handles that event.
    Events: Header "Quorate-Events", String;
    /// The id of the last event that was received. Overrides `from`.
    LastEventId: Header "Last-Event-ID", String;
}
