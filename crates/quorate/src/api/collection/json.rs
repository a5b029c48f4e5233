//! `mark_json`, for the handles whose types are those of a collection that holds JSON.

use quorate_state::{
    Cbor,
    collections::{Declaration, Kind, Op},
};

use super::{codec, handle::Handle};
use crate::api::{
    cell::Cell, counter::Counter, list::List, map::Map, once::Once, priority_queue::PriorityQueue,
    queue::Queue, set::Set, write::Write,
};

fn mark(handle: &Handle, kind: Kind) -> Write<(), ()> {
    let op = Op::Declare {
        kind,
        name: &handle.name,
        declaration: Declaration::MarkJson,
    };
    handle.submit(op, (), |outcome| codec::flag(outcome).map(drop))
}

macro_rules! mark_json {
    ($($kind:ident$(<$value:ident>)?: $handle:ty;)*) => {$(
        impl$(<$value>)? $handle {
            /// Records that the collection holds JSON, and creates it if necessary. HTTP clients
            /// can then write any JSON to it through every peer, until it is dropped.
            ///
            /// A collection that an HTTP client has created has this record already. Repeating the
            /// write is harmless. It needs machine version 3.
            pub fn mark_json(&self) -> Write<(), ()> {
                mark(&self.handle, Kind::$kind)
            }
        }
    )*};
}

mark_json! {
    Map<T>: Map<String, Cbor<T>>;
    Set: Set<String>;
    List<T>: List<Cbor<T>>;
    Cell<T>: Cell<Cbor<T>>;
    Once<T>: Once<Cbor<T>>;
    Counter: Counter;
    PriorityQueue<T>: PriorityQueue<String, i64, Cbor<T>>;
    Queue<T>: Queue<Cbor<T>>;
}
