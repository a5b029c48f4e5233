//! The named collections of a group, typed by serde.
//!
//! ```no_run
//! # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
//! let (stock, sold) = (client.map::<u32>("stock"), client.counter("sold"));
//! stock.insert("apple", &7).await?;
//!
//! let count = sold.add(1);
//! let sale = client.transaction().when(stock.equals("apple", &7));
//! let outcome = sale.then(stock.insert("apple", &6)).then(&count).commit().await?;
//! assert_eq!(outcome.result(&count)?, Some(1));
//! # Ok(())
//! # }
//! ```
//!
//! - A **handle** sends no request when it is created, and is cheap to clone. A name has 1 to 128
//!   bytes, and is not `.` or `..`. An unknown collection counts as empty, and the first write
//!   creates it.
//! - Most methods return an [`Op`], which you await or put into a
//!   [`Transaction`](crate::Transaction). Others return a [`Condition`] for a transaction.
//! - **Values** travel as their JSON, and take at most 1,000,000 stored bytes. A NaN or an infinity
//!   is refused, because JSON has neither. A stored value that does not fit the handle's type is an
//!   [`ErrorKind::TypeMismatch`](crate::ErrorKind::TypeMismatch).
//! - **Keys** are strings and priorities are `i64`, unless the peers' program exposes the
//!   collection with other types: see [`Map::keyed`].

use std::{fmt, marker::PhantomData};

use hyper::Method;
use quorate_api::wire::CollectionsBody;
use serde::de::DeserializeOwned;

#[cfg(feature = "offline")]
use crate::offline::{Mirror, Offline};
use crate::{
    client::{Client, body},
    error::Error,
    kv::Cursor,
    transaction::Condition,
    unstable::call::parameter,
};

mod cell;
mod counter;
pub(crate) mod finite;
pub(crate) mod item;
mod list;
mod map;
mod op;
mod priority_queue;
mod queue;
mod set;
mod watch;

pub use item::{Exchange, RawBytes};
pub use list::End;
pub use map::Entry;
pub use op::Op;
pub use priority_queue::Prioritized;
pub use queue::{Claim, Job};
pub use watch::{Change, ChangeKind, Watch};

use item::plain;
pub(crate) use op::{Fields, Handle, Step, with_body};

/// A collection, as [`Client::collections`] lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Info {
    /// The name.
    pub name: String,
    /// `map`, `set`, `list`, `cell`, `once`, `counter`, `priority_queue` or `queue`.
    pub kind: String,
    /// The number of items.
    pub size: u64,
    /// `json`, `typed`, `text`, or `bytes`, which is read-only and needs [`RawBytes`].
    pub format: String,
}

/// All items of a collection, in memory. Reading them is cancel-safe.
///
/// Each page of 1,000 items or 1 MiB is one call.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listing<T> {
    /// The items, in the collection's order.
    pub items: Vec<T>,
    /// The position of the listed state. A watch after it delivers every later write.
    pub cursor: Cursor,
    /// False if later pages may include writes after the cursor, which a watch then repeats. The
    /// cause is a peer before release 0.1.3, or a load balancer that changes the peer.
    pub is_exact: bool,
}

impl Client {
    /// Lists the group's collections by name, with one call per 1,000. Cancel-safe.
    pub async fn collections(&self) -> Result<Vec<Info>, Error> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(start) = next {
            let path = format!("/v1/collections?{}", parameter("start", start));
            let (answer, _) = self.repeat(&self.request(Method::GET, &path)).await?;
            let page: CollectionsBody = body(&answer)?;
            all.extend(page.collections.into_iter().map(|it| Info {
                name: it.name,
                kind: it.kind,
                size: it.size,
                format: it.format,
            }));
            next = page.next;
        }
        Ok(all)
    }
}

/// Defines each handle, its constructor, and the methods that all kinds have.
macro_rules! handles {
    ($(
        $(#[$doc:meta])+
        $handle:ident<$($type:ident $(= $default:ty)?),*>
            from $kind:ident<$($chosen:ident),*> watched as $watch:ty,
            mirrored as <$($item:ty),*>;
    )*) => {$(
        $(#[$doc])+
        pub struct $handle<$($type $(= $default)?),*> {
            handle: Handle,
            types: PhantomData<fn() -> ($($type,)*)>,
        }

        impl Client {
            #[doc = concat!("Returns the [`", stringify!($handle), "`] `name`. Sends no request.")]
            pub fn $kind<$($chosen),*>(&self, name: &str) -> $handle<$($chosen),*> {
                $handle::new(Handle::new(self, stringify!($kind), name))
            }
        }

        impl<$($type),*> $handle<$($type),*> {
            fn new(handle: Handle) -> Self {
                Self { handle, types: PhantomData }
            }

            /// Creates the collection unless it exists.
            pub fn create(&self) -> Op<()> {
                self.handle.step("create").write(plain)
            }

            /// Removes the collection and frees its name. Returns whether it existed.
            pub fn drop(&self) -> Op<bool> {
                self.handle.step("drop").write(plain)
            }

            /// Opens the collection's mirror in `offline`, which then keeps it current through its
            /// own client. Needs no connection. Cancel-safe.
            ///
            /// # Errors
            /// The name is invalid, or the mirror's file cannot be used.
            #[cfg(feature = "offline")]
            pub async fn mirror(&self, offline: &Offline) -> Result<Mirror<$($item),*>, Error> {
                Mirror::open(offline, &self.handle, None).await
            }
        }

        impl<$($type: DeserializeOwned + 'static),*> $handle<$($type),*> {
            /// Watches the collection. The watch delivers every write that starts after this call
            /// has returned, and may begin with earlier ones if its peer lags. Cancel-safe.
            pub async fn watch(&self) -> Result<$watch, Error> {
                self.handle.watch(None, None).await
            }

            /// Watches the collection, starting after `cursor`. Cancel-safe.
            ///
            /// # Errors
            /// [`ErrorKind::CursorExpired`](crate::ErrorKind::CursorExpired) if no peer has the
            /// changes after `cursor`.
            pub async fn watch_after(&self, cursor: &Cursor) -> Result<$watch, Error> {
                self.handle.watch(None, Some(cursor)).await
            }
        }

        // A derive would require the trait of the types of keys and values.
        impl<$($type),*> Clone for $handle<$($type),*> {
            fn clone(&self) -> Self {
                Self::new(self.handle.clone())
            }
        }

        impl<$($type),*> fmt::Debug for $handle<$($type),*> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.handle.fmt(f)
            }
        }
    )*};
}

handles! {
    /// A map, ordered by its keys. Created by [`Client::map`].
    Map<V, K = String> from map<V> watched as Watch<V, K>, mirrored as <V, K>;
    /// An ordered set of keys. Created by [`Client::set`].
    Set<K = String> from set<> watched as Watch<(), K>, mirrored as <(), K>;
    /// A list, with indexes from 0. Created by [`Client::list`].
    List<V> from list<V> watched as Watch<V>, mirrored as <V, u64>;
    /// One value or none. Created by [`Client::cell`].
    Cell<V> from cell<V> watched as Watch<V>, mirrored as <V, ()>;
    /// A cell that only the first write sets. Created by [`Client::once`].
    Once<V> from once<V> watched as Watch<V>, mirrored as <V, ()>;
    /// A signed 64-bit number, which starts at 0. Created by [`Client::counter`].
    Counter<> from counter<> watched as Watch<i64>, mirrored as <i64, ()>;
    /// Keyed items, with the lowest priority at the front. Created by [`Client::priority_queue`].
    PriorityQueue<V, K = String, P = i64> from priority_queue<V> watched as Watch<V, K, P>,
        mirrored as <V, K>;
    /// A work queue, which delivers each job at least once. Created by [`Client::queue`].
    Queue<V> from queue<V> watched as Watch<V>, mirrored as <V, u64>;
}

/// Defines the methods of the kinds that have any number of items.
macro_rules! sized {
    ($($handle:ident<$($type:ident),*>),*) => {$(
        impl<$($type),*> $handle<$($type),*> {
            /// Returns the number of items.
            pub fn size(&self) -> Op<u64> {
                self.handle.step("size").read(plain)
            }

            /// Removes all items, and returns their number.
            pub fn clear(&self) -> Op<u64> {
                self.handle.step("clear").write(plain)
            }

            /// Holds if the collection has `size` items.
            pub fn size_equals(&self, size: u64) -> Condition {
                self.handle.step("size_equals").with("size", &size).test()
            }

            /// Holds if the collection has fewer than `size` items.
            pub fn size_less(&self, size: u64) -> Condition {
                self.handle.step("size_less").with("size", &size).test()
            }
        }
    )*};
}

sized!(Map<V, K>, Set<K>, List<V>, PriorityQueue<V, K, P>, Queue<V>);

/// Defines the mirror of a prefix.
#[cfg(feature = "offline")]
macro_rules! prefixed {
    ($($handle:ident<$($type:ident),*> of $value:ty),*) => {$(
        impl<$($type),*> $handle<$($type),*> {
            /// Like [`Self::mirror`], for the keys with a prefix. Each prefix has its own file.
            pub async fn mirror_prefix(
                &self,
                offline: &Offline,
                prefix: &str,
            ) -> Result<Mirror<$value>, Error> {
                Mirror::open(offline, &self.handle, Some(prefix)).await
            }
        }
    )*};
}

#[cfg(feature = "offline")]
prefixed!(Map<V> of V, Set<> of ());
