//! A collection's items with their stored bytes, and their conversion to JSON.

use bytes::Bytes;
use quorate::{CollectionKind as Kind, ItemExpiry, LeaseId, Snapshot};
use quorate_api::wire::CollectionItem;
use quorate_state::{
    Fork, View,
    collections::{
        self, End, Job, ListView, MapView, Metadata, Prioritized, PriorityQueueView, QueueView,
        SetView, decode_value, lease,
    },
    tree::{Tree, ValueRef},
};
use serde_json::value::to_raw_value;

use super::arguments::Input;
use crate::base::{codec::Codec, metadata::millis};

/// An item or a change whose key, priority and value are not converted yet.
#[derive(Debug, Default)]
pub(crate) struct Item {
    pub(super) key: Option<Bytes>,
    /// The end of a removed range.
    pub(super) end: Option<Bytes>,
    pub(super) priority: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    /// The fields that need no conversion.
    pub(super) plain: CollectionItem,
}

impl Item {
    pub(super) fn of_value(value: &[u8]) -> Self {
        Self {
            value: copy(value),
            ..Self::default()
        }
    }

    pub(super) fn of_counter(number: i64) -> Self {
        let mut item = Self::default();
        item.plain.value = to_raw_value(&number).ok();
        item
    }

    pub(super) fn of_entry(key: &[u8], value: &[u8], metadata: Metadata) -> Self {
        let mut item = Self {
            key: copy(key),
            ..Self::of_value(value)
        };
        item.plain.modified = metadata.modified.map(|it| it.to_string());
        item.plain.lease = metadata
            .lease
            .filter(|it| *it != LeaseId::TTL)
            .map(|it| it.to_string());
        item
    }

    pub(super) fn of_prioritized<B>(it: &Prioritized<B>, bytes: fn(&B) -> &[u8]) -> Self {
        Self {
            key: copy(bytes(&it.key)),
            priority: copy(bytes(&it.priority)),
            ..Self::of_value(bytes(&it.value))
        }
    }

    pub(super) fn of_job<B>(job: &Job<B>, value: &[u8]) -> Self {
        let mut item = Self::of_value(value);
        (item.plain.id, item.plain.deliveries) = (Some(job.id), Some(job.deliveries));
        item.plain.lease = job.lease.map(|it| it.to_string());
        item
    }

    pub(super) fn show(self, codec: &Codec) -> CollectionItem {
        let mut body = self.plain;
        if let Some(key) = self.key {
            (body.key, body.key_base64) = codec.key.show(&key);
        }
        if let Some(end) = self.end {
            (body.end, body.end_base64) = codec.key.show(&end);
        }
        if let Some(priority) = self.priority {
            (body.priority, body.priority_base64) = codec.priority.show(&priority);
        }
        if let Some(value) = self.value {
            (body.value, body.value_base64) = codec.value.show(&value);
        }
        body
    }
}

pub(super) fn copy(bytes: &[u8]) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(bytes))
}

pub(super) fn tree(snapshot: Snapshot) -> Tree {
    Fork::from(snapshot).tree
}

type Items<'a> = Box<dyn Iterator<Item = Item> + 'a>;

/// Iterates over the items that `input` selects. `start` is the key of the first item in a map or a
/// set, and otherwise its position: an index, a rank or an id.
pub(super) fn scan<'a>(
    state: View<'a>,
    input: &'a Input,
    start: Option<&[u8]>,
) -> Option<Items<'a>> {
    let (name, prefix) = (&input.name, collections::prefix(input.kind, &input.name)?);
    let position = || start.map_or(Some(0), |it| Some(u64::from_be_bytes(it.try_into().ok()?)));
    let mut all = state.prefix_from(&prefix, start.unwrap_or_default());
    let skip = prefix.len();
    let with_remaining = move |mut item: Item, key: &[u8]| {
        if let Some(ItemExpiry::Ttl { remaining, .. }) =
            lease::expiry_of(state, &[&prefix, key].concat())
        {
            item.plain.remaining_ms = Some(millis(remaining));
        }
        item
    };
    Some(match input.kind {
        Kind::Map => {
            let map = MapView::new(state, name)?;
            Box::new(keys(state, input, start)?.filter_map(move |key| {
                let (value, metadata) = map.entry(key)?;
                let item = Item::of_entry(key, &value.to_bytes(), metadata);
                Some(if metadata.lease.is_some() {
                    with_remaining(item, key)
                } else {
                    item
                })
            }))
        }
        Kind::Set => Box::new(keys(state, input, start)?.map(|key| Item {
            key: copy(key),
            ..Item::default()
        })),
        Kind::List => {
            let (list, first) = (ListView::new(state, name)?, position()?);
            let values = list.range(first.min(list.len())..list.len());
            Box::new(values.zip(first..=u64::MAX).map(|(value, index)| {
                let mut item = stored(value);
                item.plain.index = Some(index);
                item
            }))
        }
        Kind::PriorityQueue => {
            let items = PriorityQueueView::new(state, name)?.iter(End::Front);
            let items = items.skip(position()?.try_into().ok()?);
            Box::new(items.map(|it| Item::of_prioritized(&it, Bytes::as_ref)))
        }
        Kind::Queue => {
            let queue = position().and(QueueView::new(state, name))?;
            Box::new(all.filter_map(move |(key, _)| {
                let job = queue.get(u64::from_be_bytes(key[skip..].try_into().ok()?))?;
                Some(with_remaining(
                    Item::of_job(&job, &job.value.to_bytes()),
                    &key[skip..],
                ))
            }))
        }
        Kind::Counter => {
            let number = all
                .next()
                .and_then(|(_, it)| decode_value(&it.to_bytes()).ok());
            Box::new(number.map(Item::of_counter).into_iter())
        }
        _ => Box::new(all.map(|(_, value)| stored(value))),
    })
}

fn stored(value: ValueRef<'_>) -> Item {
    Item {
        value: Some(value.to_bytes()),
        ..Item::default()
    }
}

/// Iterates over the keys of a map or a set that have the input's prefix, beginning at `start`.
fn keys<'a>(
    state: View<'a>,
    input: &Input,
    start: Option<&[u8]>,
) -> Option<Box<dyn Iterator<Item = &'a [u8]> + 'a>> {
    let (mut low, mut high) = (&input.key[..], input.key_end.as_deref());
    let after_start = start.map(|start| [start, &[0]].concat());
    match input.reverse {
        true => high = high.into_iter().chain(after_start.as_deref()).min(),
        false => low = low.max(start.unwrap_or_default()),
    }
    let (map, set) = (
        MapView::new(state, &input.name)?,
        SetView::new(state, &input.name)?,
    );
    Some(match (input.kind, input.reverse) {
        (Kind::Map, false) => Box::new(map.range(low, high).map(|(key, _)| key)),
        (Kind::Map, true) => Box::new(map.range_rev(low, high).map(|(key, _)| key)),
        (_, false) => Box::new(set.range(low, high)),
        (_, true) => Box::new(set.range_rev(low, high)),
    })
}
