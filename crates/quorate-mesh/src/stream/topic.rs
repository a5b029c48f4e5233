//! The name of a stream, together with the type of its items.

use std::{borrow::Cow, fmt, marker::PhantomData};

/// The name of a stream whose items have type `T`.
///
/// Only the name matches producers with consumers, so a type can be renamed or moved. Any string
/// converts into a topic.
///
/// ```
/// use quorate_mesh::Topic;
///
/// const NEWS: Topic<String> = Topic::new("news");
/// assert_eq!(NEWS.name(), "news");
/// ```
pub struct Topic<T> {
    name: Cow<'static, str>,
    item: PhantomData<fn() -> T>,
}

impl<T> Topic<T> {
    /// Declares a stream. The name is checked when a producer or a consumer opens it.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            item: PhantomData,
        }
    }

    /// Returns the stream's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T> From<String> for Topic<T> {
    fn from(name: String) -> Self {
        Self {
            name: Cow::Owned(name),
            item: PhantomData,
        }
    }
}

impl<T> From<&str> for Topic<T> {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            item: PhantomData,
        }
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}
