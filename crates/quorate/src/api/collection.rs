//! What all collection handles share: the [`Collection`] trait, access levels and typed names.
//!
//! A handle is a [`Handle`] with types. Its reads are written once, on its view, which serves
//! plain reads, snapshots, waits and optimistic transactions alike. Its writes are [`Write`]s,
//! which can be awaited or put into a transaction. [`collection!`] adds the common methods.

pub(crate) mod codec;
pub(crate) mod handle;
#[cfg(feature = "cbor")]
mod json;
pub(crate) mod source;

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use quorate_state::collections::{self, CollectionInfo, Command, End, Event, Kind, Op};

use self::{
    codec::Mistyped,
    handle::{Handle, Limits},
    source::Source,
};
use super::{
    group::Group,
    read::{Read, Reading},
    write::Write,
};
use crate::{
    limits::NAME_BYTES,
    model::{query::ReadError, snapshot::Snapshot},
};

/// A handle to a collection, such as a [`crate::Map`]. Only this crate implements the trait.
pub trait Collection: Sized {
    /// The kind of collection.
    const KIND: Kind;

    /// The collection at one cursor, with synchronous reads.
    type View;

    /// One change, as a [`crate::Watch`] reports it.
    type Event;

    #[doc(hidden)]
    fn from_handle(handle: Handle) -> Self;

    #[doc(hidden)]
    fn as_handle(&self) -> &Handle;

    #[doc(hidden)]
    fn view_of(source: Source) -> Self::View;

    #[doc(hidden)]
    fn event_of(event: Event<'_>) -> Result<Option<Self::Event>, Mistyped>;
}

/// The access level of a handle that can read and write. The default.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ReadWrite {}

/// The access level of a handle without write methods.
///
/// The level guards against mistakes only: any peer with the group's key can get a writing handle.
///
/// ```compile_fail,E0599
/// # fn report(group: quorate::Group) {
/// let stock = group.map::<String, u64>("stock").read_only();
/// let write = stock.insert("apple".to_owned(), 7);
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ReadOnly {}

/// The name and the types of a collection, as a constant that several programs can share.
///
/// ```no_run
/// use quorate::prelude::*;
///
/// const STOCK: Named<Map<String, u64>> = Named::new("stock");
/// const SEATS: Named<Counter> = Named::<Counter>::new("seats").with_bounds(0, 120);
///
/// # async fn sell(group: Group) -> Result<(), Box<dyn std::error::Error>> {
/// group.collection(STOCK).insert("apple".to_owned(), 7).await?;
/// group.collection(SEATS).add(1).await?;
/// # Ok(())
/// # }
/// ```
pub struct Named<C> {
    name: &'static str,
    pub(crate) limits: Limits,
    collection: PhantomData<fn() -> C>,
}

impl<C> Named<C> {
    /// Declares the collection called `name`.
    ///
    /// # Panics
    /// If the name is longer than [`NAME_BYTES`]. In a constant, that is a compile error.
    pub const fn new(name: &'static str) -> Self {
        assert!(
            name.len() <= NAME_BYTES,
            "the collection's name is longer than quorate::limits::NAME_BYTES"
        );
        Self {
            name,
            limits: Limits::NONE,
            collection: PhantomData,
        }
    }

    /// Returns the collection's name.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns a counter's bounds, and a priority queue's capacity and the end at which it evicts,
    /// for `quorate-http`.
    #[doc(hidden)]
    pub const fn limits(&self) -> ((i64, i64), Option<u64>, Option<End>) {
        (self.limits.bounds, self.limits.capacity, self.limits.evict)
    }
}

impl<C> Clone for Named<C> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C> Copy for Named<C> {}

impl<C> fmt::Debug for Named<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Named").field(&self.name).finish()
    }
}

impl Group {
    /// Returns a handle to the collection that `named` declares. Does no I/O.
    pub fn collection<C: Collection>(&self, named: Named<C>) -> C {
        let mut handle = Handle::new(self, named.name);
        handle.limits = named.limits;
        C::from_handle(handle)
    }

    /// Lists the group's collections by name, with the consistency of `read`.
    ///
    /// Costs O(log n) per collection in addition to the cost of the [`Read`]. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn collections(&self, read: Read) -> Reading<Vec<CollectionInfo>> {
        Reading::items(&self.shared, &self.group_shared, read)
            .looking(|snapshot| Ok(snapshot.collections()))
    }

    /// Removes the collection called `name` with all its items, and frees the name for any kind of
    /// collection. The outcome is true if the collection existed. Handles to it stay usable.
    ///
    /// # Errors
    /// See [`crate::WriteError`].
    pub fn drop_collection(&self, name: &str) -> Write<(), bool> {
        Handle::new(self, name).submit(Op::Drop { name }, (), codec::flag)
    }

    /// Prepares any command, for `quorate-http`. The outcome stays encoded, even a refusal.
    #[doc(hidden)]
    pub fn submit_command(&self, command: &Command<'_>) -> Write<(), Bytes> {
        let (version, encoded) = (command.version(), Ok(command.encode()));
        Handle::new(self, "").write_under(version, encoded, (), |outcome| Ok(outcome.clone()))
    }
}

impl Snapshot {
    /// Returns `collection` as it is in this snapshot; O(log n). All views of one snapshot are
    /// consistent with each other.
    ///
    /// # Errors
    /// [`ReadError::WrongKind`] if the name belongs to another kind of collection.
    pub fn view<C: Collection>(&self, collection: &C) -> Result<C::View, ReadError> {
        Source::view::<C>(self, &collection.as_handle().name, None)
    }

    /// Lists the collections by name; O(log n) per collection.
    pub fn collections(&self) -> Vec<CollectionInfo> {
        collections::list(self.state())
    }
}

/// Implements [`Collection`], `Clone`, `Debug` and the common methods for a handle.
///
/// The handle is a struct of `handle: Handle` and `types: PhantomData`, with the access level as
/// its last type parameter. Its view needs `fn new(Source)`, and its event `fn decode(Event)`.
macro_rules! collection {
    ($name:ident, $view:ty, $event:ty) => {
        collection! { $name<>, $view, $event }
    };
    ($name:ident<$($type:ident: [$($bound:tt)+]),*>, $view:ty, $event:ty) => {
        const _: () = {
            use std::{fmt, future::Future, marker::PhantomData};

            use quorate_state::collections::{Event, Kind};
            use $crate::{
                api::{
                    collection::{
                        Collection, ReadOnly, codec::Mistyped, handle::Handle, source::Source,
                    },
                    read::{Read, Reading},
                    watch::{Batch, Watch},
                },
                model::{changes::Since, query::ReadError},
            };

            impl<$($type: $($bound)+,)* A> Collection for $name<$($type,)* A> {
                const KIND: Kind = Kind::$name;
                type View = $view;
                type Event = $event;

                fn from_handle(handle: Handle) -> Self {
                    Self { handle, types: PhantomData }
                }

                fn as_handle(&self) -> &Handle {
                    &self.handle
                }

                fn view_of(source: Source) -> $view {
                    <$view>::new(source)
                }

                fn event_of(event: Event<'_>) -> Result<Option<$event>, Mistyped> {
                    <$event>::decode(event)
                }
            }

            impl<$($type,)* A> $name<$($type,)* A> {
                /// Returns the collection's name.
                pub fn name(&self) -> &str {
                    &self.handle.name
                }

                /// Returns the id of the group that holds the collection.
                pub fn group(&self) -> quorate_core::GroupId {
                    self.handle.group_shared.group
                }

                /// Returns a handle to the same collection that has no write methods.
                pub fn read_only(&self) -> $name<$($type,)* ReadOnly> {
                    $name { handle: self.handle.clone(), types: PhantomData }
                }
            }

            impl<$($type: $($bound)+ + 'static,)* A: 'static> $name<$($type,)* A> {
                /// Returns the collection at one cursor, with the consistency of `read`, for
                /// several consistent reads or an iteration. Later writes do not affect the view.
                ///
                /// Costs O(log n) in addition to the cost of the [`crate::Read`]. Cancel-safe.
                ///
                /// # Errors
                /// See [`crate::ReadError`].
                pub fn view(&self, read: Read) -> Reading<$view> {
                    self.look(read, Ok)
                }

                /// Waits until `condition` returns true, and returns the view that satisfied it.
                ///
                /// The first check is linearizable, and another follows whenever the collection
                /// changes. A state that lasts only briefly can be missed. The wait has no timeout
                /// and outlasts a lost quorum. Cancel-safe.
                ///
                /// # Errors
                /// The error of `condition`, [`crate::ReadError::WrongKind`] or
                /// [`crate::ReadError::Closed`].
                pub fn wait_until<F>(
                    &self,
                    mut condition: F,
                ) -> impl Future<Output = Result<$view, ReadError>> + Send + use<$($type,)* A, F>
                where
                    F: FnMut(&$view) -> Result<bool, ReadError> + Send,
                {
                    self.handle.wait_for_view::<Self, _, _>(move |view| {
                        Ok(condition(&view)?.then_some(view))
                    })
                }

                /// Subscribes to the collection's changes, as one [`crate::Batch`] per write or
                /// transaction. The subscription starts with this call.
                pub fn watch(&self, since: Since) -> Watch<Batch<$event>> {
                    Watch::of::<Self>(&self.handle, &[], since)
                }

                fn look<Output>(
                    &self,
                    read: Read,
                    look: impl FnOnce($view) -> Result<Output, ReadError> + Send + Sync + 'static,
                ) -> Reading<Output> {
                    let name = self.handle.name.clone();
                    self.handle
                        .read(read, move |at| look(Source::view::<Self>(at, &name, None)?))
                }
            }

            impl<$($type,)* A> Clone for $name<$($type,)* A> {
                fn clone(&self) -> Self {
                    Self { handle: self.handle.clone(), types: PhantomData }
                }
            }

            impl<$($type,)* A> fmt::Debug for $name<$($type,)* A> {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.debug_struct(stringify!($name))
                        .field("name", &self.handle.name)
                        .finish_non_exhaustive()
                }
            }
        };
    };
}

/// Adds `clear` and the conditions on the length to a handle of any number of items.
macro_rules! many_items {
    ($name:ident<$($type:ident),*>) => {
        const _: () = {
            use quorate_state::collections::{Compare, Kind, Op};
            use $crate::api::{collection::codec, transaction::condition::Condition, write::Write};

            impl<$($type),*> $name<$($type),*> {
                /// Removes all items in O(log n). The outcome is their number.
                pub fn clear(&self) -> Write<(), u64> {
                    let (kind, name) = (Kind::$name, self.name());
                    self.handle.submit(Op::Clear { kind, name }, (), codec::count)
                }
            }

            impl<$($type,)* A> $name<$($type,)* A> {
                /// Returns the condition that the collection has exactly `len` items.
                pub fn len_is(&self, len: u64) -> Condition {
                    self.handle.len_condition(Kind::$name, Compare::Equal, len)
                }

                /// Returns the condition that the collection has fewer than `len` items.
                pub fn len_below(&self, len: u64) -> Condition {
                    self.handle.len_condition(Kind::$name, Compare::Less, len)
                }
            }
        };
    };
}

/// Declares a view: a [`Source`] with types.
macro_rules! view {
    ($(#[$doc:meta])* $name:ident<$($type:ident),*>) => {
        $(#[$doc])*
        pub struct $name<$($type),*> {
            source: $crate::api::collection::source::Source,
            types: std::marker::PhantomData<fn() -> ($($type,)*)>,
        }

        impl<$($type),*> $name<$($type),*> {
            pub(crate) fn new(source: $crate::api::collection::source::Source) -> Self {
                Self { source, types: std::marker::PhantomData }
            }

            /// Returns the cursor of the state that the view shows. A watch can continue from it.
            pub fn cursor(&self) -> quorate_core::Cursor {
                self.source.snapshot.cursor()
            }
        }

        impl<$($type),*> Clone for $name<$($type),*> {
            fn clone(&self) -> Self {
                Self::new(self.source.clone())
            }
        }

        impl<$($type),*> std::fmt::Debug for $name<$($type),*> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    .field("name", &self.source.name)
                    .field("cursor", &self.cursor())
                    .finish()
            }
        }
    };
}

pub(crate) use {collection, many_items, view};
