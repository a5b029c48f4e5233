//! The items of a starting snapshot, as the changes that would create them.
//!
//! Each item has a resume key, which a save records. It is the item's key in the tree, except in a
//! list: the tree stores a list in pages, so there it is the list's prefix and the value's index.

use std::iter;

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::{
    View,
    collections::{self, Cause, Kind, ListView, QueueView, lease, split_key},
    tree::Tree,
};

use super::change::{Change, Form};

/// One item of a snapshot.
pub(super) struct Item {
    /// The change that creates the item. Its key is the resume key.
    pub(super) change: Change,
    /// The claim or the delay, if the item is a job that is not available.
    pub(super) hold: Option<Change>,
}

/// A snapshot of a group.
#[derive(Clone, Copy)]
pub(super) struct Items<'a> {
    state: View<'a>,
    cursor: Cursor,
    in_collections: bool,
}

impl<'a> Items<'a> {
    pub(super) fn new(tree: &'a Tree, cursor: Cursor, in_collections: bool) -> Self {
        Self {
            state: View::new(tree),
            cursor,
            in_collections,
        }
    }

    /// Returns the items under `prefix`, from the resume key `from` on.
    pub(super) fn under(
        self,
        prefix: &'a [u8],
        from: &'a [u8],
    ) -> impl Iterator<Item = Item> + Send + 'a {
        let (start, mut first_index) = match split_key(from).filter(|_| self.in_collections) {
            Some((Kind::List, _, index)) => {
                let number = index.try_into().map_or(0, u64::from_be_bytes);
                (&from[..from.len() - index.len()], number)
            }
            _ => (from, 0),
        };
        let start = start.strip_prefix(prefix).unwrap_or_default();
        let mut last_list = None;
        self.state
            .prefix_from(prefix, start)
            .flat_map(move |(key, value)| {
                let (item, list) = match split_key(key) {
                    _ if !self.in_collections => (Some(self.item(key, value.to_bytes())), None),
                    // The first page stands for the whole list.
                    Some((Kind::List, name, _)) => {
                        let is_first = last_list.replace(name) != Some(name);
                        let list =
                            is_first.then(|| self.list(name, std::mem::take(&mut first_index)));
                        (None, list)
                    }
                    Some(_) => (Some(self.item(key, value.to_bytes())), None),
                    None => (None, None),
                };
                item.into_iter().chain(list.into_iter().flatten())
            })
    }

    /// Returns the number of items under `prefix`, without copying them; O(n).
    pub(super) fn count(self, prefix: &[u8]) -> u64 {
        let mut last_list = None;
        let count = |(key, _)| match split_key(key) {
            _ if !self.in_collections => 1,
            Some((Kind::List, name, _)) if last_list.replace(name) == Some(name) => 0,
            Some((Kind::List, name, _)) => ListView::new(self.state, name).map_or(0, |it| it.len()),
            Some(_) => 1,
            None => 0,
        };
        self.state.prefix(prefix).map(count).sum()
    }

    fn change(self, key: Bytes, value: Bytes, form: Form) -> Change {
        let (cursor, value) = (self.cursor, Some(value));
        let raw = quorate_state::Change { cursor, key, value };
        Change { raw, form }
    }

    fn item(self, key: &[u8], value: Bytes) -> Item {
        let form = match self.in_collections {
            true => Form::Reported(Cause::Removed),
            false => Form::Table,
        };
        let change = self.change(Bytes::copy_from_slice(key), value, form);
        let hold = self.hold(&change).map(|form| Change {
            raw: change.raw.clone(),
            form,
        });
        Item { change, hold }
    }

    fn hold(self, change: &Change) -> Option<Form> {
        let (_, name) = change
            .collection()
            .filter(|(kind, _)| *kind == Kind::Queue)?;
        let collections::Event::JobPushed { id, .. } = change.encoded_event()? else {
            return None;
        };
        match QueueView::new(self.state, name)?.get(id)?.lease {
            Some(_) => Some(Form::Claim(id)),
            // A delay is a TTL on the job's key.
            None => lease::expiry_of(self.state, &change.raw.key).map(|_| Form::Delay(id)),
        }
    }

    fn list(self, name: &str, first: u64) -> impl Iterator<Item = Item> + Send + use<'a> {
        let prefix = collections::prefix(Kind::List, name).unwrap_or_default();
        let values = ListView::new(self.state, name).map(|list| list.range(first..list.len()));
        iter::zip(first.., values.into_iter().flatten()).map(move |(index, value)| {
            let key = [&prefix[..], &index.to_be_bytes()].concat().into();
            Item {
                change: self.change(key, value.to_bytes(), Form::ListValue(index)),
                hold: None,
            }
        })
    }
}
