//! The JSON lines of `history --all`, which knows each collection's kind but not its types.

use data_encoding::BASE64;
use quorate::{
    CollectionKind,
    history::{Change, EncodedEvent},
};
use quorate_http::unstable::structured_json;
use serde_json::Value;

/// Returns the line of a collection's change.
pub(super) fn line(change: &Change, decodes: bool) -> Option<String> {
    let (kind, name) = change.collection()?;
    let (event, mut fields) = describe(change, kind)?;
    if decodes {
        fields.extend(Vec::from_iter(fields.iter().filter_map(decoded)));
    }
    let head = [
        ("index", Value::from(change.cursor().index.0)),
        ("collection", name.into()),
        ("kind", kind.to_string().into()),
        ("event", event.into()),
    ];
    let fields = head.into_iter().chain(fields);
    let fields = Vec::from_iter(fields.map(|(name, value)| format!("\"{name}\":{value}")));
    Some(format!("{{{}}}\n", fields.join(",")))
}

type Field = (&'static str, Value);

/// Returns the readable form of a key or a value, if that needs no type.
fn decoded((name, base64): &Field) -> Option<Field> {
    let bytes = BASE64.decode(base64.as_str()?.as_bytes()).ok()?;
    match *name {
        // The encodings of numbers and tuples have control characters.
        "key_base64" => {
            let text = String::from_utf8(bytes).ok()?;
            (!text.contains(char::is_control)).then(|| ("key", text.into()))
        }
        "value" => Some(("value_json", structured_json(&bytes)?)),
        _ => None,
    }
}

fn describe(change: &Change, kind: CollectionKind) -> Option<(&'static str, Vec<Field>)> {
    use CollectionKind::{Map, PriorityQueue, Set};
    let base64 = |name, bytes: &[u8]| (name, Value::from(BASE64.encode(bytes)));
    let key = |key| matches!(kind, Map | Set | PriorityQueue).then(|| base64("key_base64", key));
    let value = |value| (kind != Set).then(|| base64("value", value));
    let number = |name, number: u64| Some((name, Value::from(number)));
    let (event, fields) = match change.encoded_event()? {
        EncodedEvent::Put { key: k, value: v } => ("put", vec![key(k), value(v)]),
        EncodedEvent::Removed { key: k, .. } if change.is_expiry() => ("expired", vec![key(k)]),
        EncodedEvent::Removed { key: k, .. } => ("removed", vec![key(k)]),
        EncodedEvent::Cleared => ("cleared", vec![]),
        EncodedEvent::Dropped => ("dropped", vec![]),
        EncodedEvent::Counter(count) => ("put", vec![Some(("count", count.into()))]),
        EncodedEvent::Prioritized(item) => {
            let priority = Some(base64("priority", item.priority));
            ("put", vec![key(item.key), priority, value(item.value)])
        }
        EncodedEvent::ListInserted { index, value: v } => {
            ("inserted", vec![number("position", index), value(v)])
        }
        EncodedEvent::ListSet { index, value: v } => {
            ("put", vec![number("position", index), value(v)])
        }
        EncodedEvent::ListRemoved { index } => ("removed", vec![number("position", index)]),
        EncodedEvent::ListTruncated { len } => ("truncated", vec![number("length", len)]),
        EncodedEvent::JobPushed { id, value: v } => ("pushed", vec![number("job", id), value(v)]),
        EncodedEvent::JobClaimed { id } => ("claimed", vec![number("job", id)]),
        EncodedEvent::JobReleased { id } => ("released", vec![number("job", id)]),
        EncodedEvent::JobDelayed { id } => ("delayed", vec![number("job", id)]),
        EncodedEvent::JobRemoved { id } => ("removed", vec![number("job", id)]),
        _ => return None,
    };
    Some((event, fields.into_iter().flatten().collect()))
}
