//! Which id has which rank: a B-tree with counts, whose pages are items of the tree.
//!
//! A page at height 0 lists ids; one above lists pages, each with how many ids are below it. All
//! but the top one have between [`SEQUENCE_PAGE_LEAST`] and [`SEQUENCE_PAGE`] lines. A machine can
//! write anything under a sequence's number, so each page is checked against the one above it, and
//! a change is worked out in full before any of it is written.
//!
//! *Alternative, rejected:* boundaries by the hash of ids, as the tree has them. Ids tell their
//! history anyway, and whoever removes the right items could make a page of any width.

use quorate_core::Index;
use serde::{Deserialize, Serialize};

use super::{
    ItemId,
    SequenceError::{self, OutOfRange, Unreadable},
};
use crate::{
    collections::{decode_value, encode_value},
    limits::{SEQUENCE_HEIGHT, SEQUENCE_PAGE, SEQUENCE_PAGE_LEAST},
    machine::{ApplyContext, View},
    space::MACHINE,
};

const HEAD: u8 = 0;
pub(super) const PAGE: u8 = 1;
const VALUE: u8 = 2;

/// The order of one sequence, to look into or to work out one change.
pub(super) struct Order<'a> {
    state: View<'a>,
    number: u8,
    head: Head,
    top: Page,
    writes: Writes,
}

/// Keys of the tree and what they are to hold, if anything.
#[must_use]
pub(super) struct Writes(Vec<(Vec<u8>, Option<Vec<u8>>)>);

/// At height 0 an id's index and ordinal; above, a page's number and how many ids are below it.
pub(super) type Line = (u64, u64);

/// Outlives the last item, so that no id comes twice.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Head {
    last_id: Option<Line>,
    last_page: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Page {
    height: u8,
    lines: Vec<Line>,
}

/// The way to a rank: the pages from the top down, each with the line that was taken.
struct Way {
    above: Vec<(Page, usize)>,
    page: Page,
    at: usize,
}

/// The tree's own key of an item's value.
pub(super) fn value_key(number: u8, id: ItemId) -> Vec<u8> {
    let (index, ordinal) = (id.index.0.to_be_bytes(), id.ordinal.to_be_bytes());
    [&[MACHINE, number, VALUE][..], &index, &ordinal].concat()
}

impl Writes {
    pub(super) fn apply(self, cx: &mut ApplyContext<'_>) {
        for (key, value) in self.0 {
            match value {
                Some(value) => cx.put_own(&key, &value).expect("a page is small"),
                None => drop(cx.remove_own(&key)),
            }
        }
    }

    fn put(&mut self, key: Vec<u8>, value: &impl Serialize) {
        let value = encode_value(value).expect("a page is a list of numbers");
        self.0.push((key, Some(value)));
    }
}

impl<'a> Order<'a> {
    pub(super) fn read(state: View<'a>, number: u8) -> Result<Self, SequenceError> {
        let (head, top) = match state.get_own(&[MACHINE, number, HEAD]) {
            Some(value) => decode_value(&value.in_one_piece()).map_err(|_| Unreadable)?,
            None => (Head::default(), Page::default()),
        };
        let least = if top.height == 0 { 0 } else { 2 };
        let can_be = top.height <= SEQUENCE_HEIGHT
            && (least..=SEQUENCE_PAGE).contains(&top.lines.len())
            && top.count() <= state.all_items();
        let writes = Writes(Vec::new());
        let order = Self {
            state,
            number,
            head,
            top,
            writes,
        };
        can_be.then_some(order).ok_or(Unreadable)
    }

    pub(super) fn len(&self) -> u64 {
        self.top.count()
    }

    pub(super) fn id(&self, rank: u64) -> Result<ItemId, SequenceError> {
        let way = self.find(rank, self.len())?;
        Ok(id_of(way.page.lines[way.at]))
    }

    /// The ids from `rank` on, with one way down for each page of them.
    pub(super) fn ids_from(self, mut rank: u64) -> impl Iterator<Item = ItemId> + use<'a> {
        let pages = std::iter::from_fn(move || {
            let Way { page, at, .. } = self.find(rank, self.len()).ok()?;
            rank += (page.lines.len() - at) as u64;
            Some(page.lines.into_iter().skip(at))
        });
        pages.flatten().map(id_of)
    }

    /// Gives `rank` to a new id of the entry at `index`.
    pub(super) fn insert(
        mut self,
        rank: u64,
        index: Index,
    ) -> Result<(ItemId, Writes), SequenceError> {
        let mut way = self.find(rank, self.len() + 1)?;
        let id = match self.head.last_id {
            Some((last, ordinal)) if last >= index.0 => (last, ordinal.wrapping_add(1)),
            _ => (index.0, 0),
        };
        self.head.last_id = Some(id);
        way.page.lines.insert(way.at, id);
        Ok((id_of(id), self.settle(way)?))
    }

    pub(super) fn remove(self, rank: u64) -> Result<(ItemId, Writes), SequenceError> {
        let mut way = self.find(rank, self.len())?;
        let id = way.page.lines.remove(way.at);
        Ok((id_of(id), self.settle(way)?))
    }

    /// Goes down to `rank`, if it is below `end`; the rank behind all is in the last page.
    fn find(&self, mut rank: u64, end: u64) -> Result<Way, SequenceError> {
        if rank >= end {
            let len = self.len();
            return Err(OutOfRange { rank, len });
        }
        let (mut above, mut page) = (Vec::new(), self.top.clone());
        while page.height > 0 {
            let mut at = 0;
            while at + 1 < page.lines.len() && rank >= page.lines[at].1 {
                rank -= page.lines[at].1;
                at += 1;
            }
            let below = self.below(&page, at)?;
            above.push((page, at));
            page = below;
        }
        let at = rank as usize;
        Ok(Way { above, page, at })
    }

    /// Reads the page that line `at` of `parent` names.
    fn below(&self, parent: &Page, at: usize) -> Result<Page, SequenceError> {
        let (height, (number, count)) = (parent.height - 1, parent.lines[at]);
        let value = self.state.get_own(&self.key(height, number));
        let lines = value.and_then(|value| decode_value(&value.in_one_piece()).ok());
        let lines = lines.ok_or(Unreadable)?;
        let page = Page { height, lines };
        let fits = (SEQUENCE_PAGE_LEAST..=SEQUENCE_PAGE).contains(&page.lines.len());
        (fits && page.count() == count)
            .then_some(page)
            .ok_or(Unreadable)
    }

    /// Goes back up a way whose last page has a line more or less.
    fn settle(mut self, way: Way) -> Result<Writes, SequenceError> {
        let (mut above, mut page) = (way.above, way.page);
        while let Some((mut parent, mut at)) = above.pop() {
            if page.lines.len() < SEQUENCE_PAGE_LEAST {
                // Joined with a neighbour, and divided again if that is too much.
                if at == 0 {
                    page.lines.extend(self.below(&parent, 1)?.lines);
                } else {
                    at -= 1;
                    page.lines.splice(..0, self.below(&parent, at)?.lines);
                }
                if page.lines.len() > SEQUENCE_PAGE {
                    parent.lines[at + 1] = self.write(parent.lines[at + 1].0, &page.halve());
                } else {
                    self.forget(page.height, parent.lines.remove(at + 1));
                }
            } else if page.lines.len() > SEQUENCE_PAGE {
                parent.lines.insert(at + 1, self.write_new(&page.halve()));
            }
            if let [only] = parent.lines[..] {
                // Only the top can come down to one line: the page takes its place.
                self.forget(page.height, only);
            } else {
                parent.lines[at] = self.write(parent.lines[at].0, &page);
                page = parent;
            }
        }
        if page.lines.len() > SEQUENCE_PAGE {
            let right = page.halve();
            page.lines = vec![self.write_new(&page), self.write_new(&right)];
            page.height += 1;
        }
        let key = vec![MACHINE, self.number, HEAD];
        self.writes.put(key, &(self.head, page));
        Ok(self.writes)
    }

    /// Returns the line that stands for the page in its parent.
    fn write(&mut self, number: u64, page: &Page) -> Line {
        self.writes.put(self.key(page.height, number), &page.lines);
        (number, page.count())
    }

    fn write_new(&mut self, page: &Page) -> Line {
        self.head.last_page = self.head.last_page.wrapping_add(1);
        self.write(self.head.last_page, page)
    }

    fn forget(&mut self, height: u8, (number, _): Line) {
        self.writes.0.push((self.key(height, number), None));
    }

    fn key(&self, height: u8, page: u64) -> Vec<u8> {
        let prefix = [MACHINE, self.number, PAGE, !height];
        [&prefix[..], &page.to_be_bytes()].concat()
    }
}

impl Page {
    /// How many ids are in it or below.
    fn count(&self) -> u64 {
        if self.height == 0 {
            return self.lines.len() as u64;
        }
        let counts = self.lines.iter().map(|(_, count)| *count);
        counts.fold(0, u64::saturating_add)
    }

    /// Cuts off the second half.
    fn halve(&mut self) -> Self {
        Self {
            height: self.height,
            lines: self.lines.split_off(self.lines.len() / 2),
        }
    }
}

fn id_of((index, ordinal): Line) -> ItemId {
    let index = Index(index);
    ItemId { index, ordinal }
}
