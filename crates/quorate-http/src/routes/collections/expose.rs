//! [`Expose`], the handles whose types a server can show as JSON.

use quorate::{Cell, Collection, Counter, Key, List, Map, Named, Once, PriorityQueue, Queue, Set};
use serde::{Serialize, de::DeserializeOwned};

use crate::base::codec::{Codec, Field, Format};

/// A collection handle for [`Builder::expose`](crate::Builder::expose): one whose keys, priorities
/// and values implement `Serialize` and `Deserialize`. Only this crate implements the trait.
pub trait Expose: Collection {
    #[doc(hidden)]
    const CODEC: Codec;
}

pub(crate) fn codec<C: Expose>(named: Named<C>) -> Codec {
    let (bounds, capacity, evict) = named.limits();
    Codec {
        format: Format::Typed,
        bounds,
        capacity: (capacity, evict),
        ..C::CODEC
    }
}

macro_rules! expose {
    ($($handle:ident<$($type:ident: $field:ident by $codec:ident $($bound:ident)?),*>;)*) => {$(
        impl<$($type: $($bound +)? Serialize + DeserializeOwned),*> Expose for $handle<$($type),*> {
            const CODEC: Codec = Codec { $($field: Field::$codec::<$type>(),)* ..Codec::BYTES };
        }
    )*};
}

expose! {
    Map<K: key by key Key, V: value by value>;
    Set<K: key by key Key>;
    List<V: value by value>;
    Cell<V: value by value>;
    Once<V: value by value>;
    Counter<>;
    PriorityQueue<K: key by key Key, P: priority by key Key, V: value by value>;
    Queue<V: value by value>;
}
