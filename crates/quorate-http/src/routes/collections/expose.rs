//! [`Expose`], the handles whose types a server can show as JSON.

use quorate::{Cell, Collection, Counter, Key, List, Map, Named, Once, PriorityQueue, Queue, Set};
use serde::{Serialize, de::DeserializeOwned};

use crate::base::{
    codec::{Codec, Field, Format},
    representation::Representation,
};

/// A collection handle for [`Builder::expose`](crate::Builder::expose): one whose keys, priorities
/// and values implement `Serialize` and `Deserialize`. Only this crate implements the trait.
pub trait Expose: Collection {
    #[doc(hidden)]
    const CODEC: Codec;
}

/// Returns the codec of a collection's types, with the limits that `named` declares.
pub(crate) fn codec<C: Expose>(named: Named<C>) -> Codec {
    let (bounds, capacity, evict) = named.limits();
    let fields = [C::CODEC.key, C::CODEC.priority, C::CODEC.value];
    Codec {
        format: Format::Typed,
        representation: Representation::of(fields.map(|field| (field.digest)())),
        bounds,
        capacity: (capacity, evict),
        ..C::CODEC
    }
}

impl<K: Key + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Expose for Map<K, V> {
    const CODEC: Codec = Codec {
        key: Field::key::<K>(),
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}

impl<K: Key + Serialize + DeserializeOwned> Expose for Set<K> {
    const CODEC: Codec = Codec {
        key: Field::key::<K>(),
        ..Codec::BYTES
    };
}

impl<V: Serialize + DeserializeOwned> Expose for List<V> {
    const CODEC: Codec = Codec {
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}

impl<V: Serialize + DeserializeOwned> Expose for Cell<V> {
    const CODEC: Codec = Codec {
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}

impl<V: Serialize + DeserializeOwned> Expose for Once<V> {
    const CODEC: Codec = Codec {
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}

impl Expose for Counter {
    const CODEC: Codec = Codec::BYTES;
}

impl<
    K: Key + Serialize + DeserializeOwned,
    P: Key + Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
> Expose for PriorityQueue<K, P, V>
{
    const CODEC: Codec = Codec {
        key: Field::key::<K>(),
        priority: Field::key::<P>(),
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}

impl<V: Serialize + DeserializeOwned> Expose for Queue<V> {
    const CODEC: Codec = Codec {
        value: Field::value::<V>(),
        ..Codec::BYTES
    };
}
