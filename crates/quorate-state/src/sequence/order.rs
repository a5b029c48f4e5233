//! The order of a sequence: a counted B-tree of ids, whose pages are items of the state's tree.
//!
//! A page at height 0 lists ids. A higher page lists child pages, each with the number of ids below
//! it. Every page except the top one has between [`SEQUENCE_PAGE_LEAST`] and [`SEQUENCE_PAGE`]
//! lines (entries). A machine can write arbitrary bytes under a sequence's number, so each page is
//! validated against its parent, and a change is fully computed before any of it is written.
//!
//! Rejected alternative: page boundaries from the hash of the ids, as in the state's tree. Ids
//! depend on the history anyway, and removing the right items could make a page arbitrarily wide.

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

/// A view of one sequence's order, for lookups or for computing one change.
pub(super) struct Order<'a> {
    state: View<'a>,
    number: u8,
    head: Head,
    top: Page,
    writes: Writes,
}

/// Pending writes: each tree key with its new value, or `None` to remove it.
#[must_use]
pub(super) struct Writes(Vec<(Vec<u8>, Option<Vec<u8>>)>);

/// At height 0 an id's index and ordinal; above, a page's number and how many ids are below it.
pub(super) type Line = (u64, u64);

/// The id and page counters. They outlive the last item, so that no id is reused.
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

/// The path to a rank: the pages from the top down, each with the position of the chosen line.
struct Path {
    above: Vec<(Page, usize)>,
    page: Page,
    at: usize,
}

/// Returns the full tree key of an item's value.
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
        let path = self.find(rank, self.len())?;
        Ok(id_of(path.page.lines[path.at]))
    }

    /// Iterates over the ids from `rank` on, with one descent per page.
    pub(super) fn ids_from(self, mut rank: u64) -> impl Iterator<Item = ItemId> + use<'a> {
        let pages = std::iter::from_fn(move || {
            let Path { page, at, .. } = self.find(rank, self.len()).ok()?;
            rank += (page.lines.len() - at) as u64;
            Some(page.lines.into_iter().skip(at))
        });
        pages.flatten().map(id_of)
    }

    /// Inserts a new id at `rank`, for the log entry at `index`.
    pub(super) fn insert(
        mut self,
        rank: u64,
        index: Index,
    ) -> Result<(ItemId, Writes), SequenceError> {
        let mut path = self.find(rank, self.len() + 1)?;
        let id = match self.head.last_id {
            Some((last, ordinal)) if last >= index.0 => (last, ordinal.wrapping_add(1)),
            _ => (index.0, 0),
        };
        self.head.last_id = Some(id);
        path.page.lines.insert(path.at, id);
        Ok((id_of(id), self.settle(path)?))
    }

    pub(super) fn remove(self, rank: u64) -> Result<(ItemId, Writes), SequenceError> {
        let mut path = self.find(rank, self.len())?;
        let id = path.page.lines.remove(path.at);
        Ok((id_of(id), self.settle(path)?))
    }

    /// Descends to `rank`, which must be below `end`. A rank equal to the length is in the last
    /// page.
    fn find(&self, mut rank: u64, end: u64) -> Result<Path, SequenceError> {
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
        Ok(Path { above, page, at })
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

    /// Rebalances the path from the bottom up, after its last page has gained or lost a line.
    fn settle(mut self, path: Path) -> Result<Writes, SequenceError> {
        let (mut above, mut page) = (path.above, path.page);
        while let Some((mut parent, mut at)) = above.pop() {
            if page.lines.len() < SEQUENCE_PAGE_LEAST {
                // Merge with a neighbour, and split again if the result is too large.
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
                // Only the top page can shrink to one line. Its only child then replaces it.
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

    /// Queues the write of a page, and returns its line for the parent.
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
    /// Returns the number of ids in or below the page.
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
