//! A restore that loses its snapshot again and again keeps what it has, and pays only for changes.

use std::collections::VecDeque;

use bytes::Bytes;
use proptest::{prelude::*, sample::Index};
use quorate_core::{Part, unstable::Comparison};

use super::{
    local_index::index_of,
    transfer::{mixed, read},
    *,
};
use crate::tree::{Assembly, LocalNodeIndex};

/// A request of a session.
#[derive(Clone, Copy, Debug)]
enum Work {
    Outline((u64, u64), bool),
    Fingerprints((u64, u64)),
    Items((u64, u64)),
    Whole(Part),
}

/// Returns the request for a range that a comparison lists in `nodes`.
type WorkFor = fn((u64, u64)) -> Work;

/// A peer that restores one snapshot after another.
struct Restorer {
    local_index: LocalNodeIndex,
    /// The bytes of all answers.
    received: usize,
    /// Flips bits in the answers that have no proof.
    garble: Option<(Index, u8)>,
}

impl Restorer {
    fn new(state: &Tree) -> Self {
        Self {
            local_index: index_of(state),
            received: 0,
            garble: None,
        }
    }

    /// Works on `snapshot` until about `budget` bytes have arrived, and then abandons it. Returns
    /// the restored tree if the budget was enough.
    fn restore(&mut self, snapshot: &Tree, budget: usize) -> Option<Tree> {
        let mut assembly = Assembly::new(snapshot.digest(), snapshot.len(), SALT);
        let mut queue = VecDeque::from([Work::Outline((0, snapshot.len()), false)]);
        let end = self.received.saturating_add(budget);
        while self.received < end
            && let Some(work) = queue.pop_front()
        {
            let next = self.request(work, snapshot, &mut assembly);
            for work in next.into_iter().rev() {
                queue.push_front(work);
            }
        }
        if queue.is_empty() {
            return Some(assembly.finish().unwrap());
        }
        self.local_index.add(assembly);
        while self.local_index.advance(10_000) {}
        None
    }

    /// Makes one request, and returns the work that its answer leads to.
    fn request(&mut self, work: Work, snapshot: &Tree, assembly: &mut Assembly) -> Vec<Work> {
        let (result, lacking): (Comparison, WorkFor) = match work {
            Work::Whole(part) => return self.fetch(part, snapshot, assembly),
            Work::Outline(range, told) => {
                let chunk = snapshot.read_outline(range, 1_024, told).unwrap();
                self.received += chunk.len();
                let result = assembly.compare_outline(range, &chunk, &mut self.local_index);
                (result.unwrap(), |node| Work::Outline(node, true))
            }
            Work::Fingerprints((start, end)) => {
                let chunk = self.unproven(snapshot.read_fingerprints(start, end, 1).unwrap());
                let mut result = assembly
                    .offer_fingerprints(&chunk, &self.local_index)
                    .unwrap();
                if result == Comparison::default() {
                    result.absent.push((start, end));
                }
                (result, Work::Items)
            }
            Work::Items((start, end)) => {
                let (chunk, _) = snapshot.read_items(start, end, u64::MAX).unwrap();
                let chunk = self.unproven(chunk);
                let result = assembly.offer_items((start, end), &chunk, &self.local_index);
                let mut result = result.unwrap();
                // Other missing items have requests of their own.
                result
                    .nodes
                    .retain(|(first, after)| *first < end && start < *after);
                result.absent.append(&mut result.nodes);
                (result, Work::Items)
            }
        };
        let whole = result
            .absent
            .iter()
            .map(|&(start, end)| whole(start, end, 0));
        let changed = result.changed.iter().copied().map(Work::Fingerprints);
        let rest = result.nodes.iter().copied().map(lacking);
        whole.chain(changed).chain(rest).collect()
    }

    fn fetch(&mut self, part: Part, snapshot: &Tree, assembly: &mut Assembly) -> Vec<Work> {
        let chunk = read(snapshot, &part, u64::MAX, 20_000).unwrap();
        self.received += chunk.len();
        let mut accepted = assembly.offer(&chunk).unwrap();
        assembly.reuse_pieces(&mut accepted, &self.local_index);
        let mut next = Vec::new();
        for (rank, len) in accepted.wanted {
            let pieces = (0..len.div_ceil(crate::limits::PIECE as u64)).rev();
            next.extend(pieces.map(|piece| Work::Whole(Part::Piece { rank, piece })));
        }
        if let Part::Items { end, .. } = part {
            let (start, offset) = accepted.unfinished.unwrap_or((accepted.ranks.end, 0));
            next.extend((start < end).then(|| whole(start, end, offset)));
        }
        next
    }

    fn unproven(&mut self, chunk: Bytes) -> Vec<u8> {
        self.received += chunk.len();
        let mut chunk = Vec::from(chunk);
        if let Some((at, bits)) = self.garble {
            *at.get_mut(&mut chunk) ^= bits;
        }
        chunk
    }
}

fn whole(start: u64, end: u64, offset: u64) -> Work {
    Work::Whole(Part::Items { start, end, offset })
}

/// A tree of `count` values of `size` bytes, and a function that overwrites `changes` of them.
fn numbered(count: u32, size: usize) -> (Tree, impl FnMut(&mut Tree, u32)) {
    let mut tree = Tree::new(SALT);
    for key in 0..count {
        tree.insert(&key.to_be_bytes(), &vec![0; size]).unwrap();
    }
    let mut writes = 0_u32;
    let overwrite = move |tree: &mut Tree, changes| {
        for _ in 0..changes {
            writes += 1;
            let key = writes.wrapping_mul(2_654_435_761) % count;
            let value = writes.to_le_bytes().repeat(size / 4);
            tree.insert(&key.to_be_bytes(), &value).unwrap();
        }
    };
    (tree, overwrite)
}

#[test]
fn scattered_changes_cost_little_more_than_their_bytes() {
    for (count, size, changes) in [(4_000, 1_000, 160), (600, 10_000, 30), (100, 100_000, 5)] {
        let (old, mut overwrite) = numbered(count, size);
        let mut new = old.clone();
        overwrite(&mut new, changes);
        let mut restorer = Restorer::new(&old);
        let restored = restorer.restore(&new, usize::MAX).unwrap();
        assert!(content(&restored) == content(&new));
        let (received, changed) = (restorer.received, changes as usize * size);
        assert!(received < changed * 5 / 4, "{received} for {changed}");
    }
}

#[test]
fn brief_attempts_add_up_and_keep_one_copy_in_memory() {
    for (count, size) in [(4_000, 1_000), (300, 20_000), (6, 1_000_000)] {
        let (mut tree, mut overwrite) = numbered(count, size);
        let changes = 40_000 / size as u32;
        let (mut restorer, mut attempts) = (Restorer::new(&Tree::new(SALT)), 1);
        while restorer.restore(&tree, 500_000).is_none() {
            assert!(restorer.local_index.bytes() <= tree.bytes());
            overwrite(&mut tree, changes);
            attempts += 1;
            assert!(attempts < 20, "values of {size} bytes");
        }
        let written = u64::from(attempts * changes) * size as u64;
        let most = (tree.bytes() + written) * 11 / 10;
        assert!((restorer.received as u64) < most, "{}", restorer.received);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn any_changes_losses_and_garbled_answers_end_in_the_last_snapshot(
        rounds in prop::collection::vec(
            (prop::collection::vec((any::<Index>(), 0_usize..4), 0..20), 0_usize..1_500_000),
            1..6,
        ),
        garble in prop::option::of((any::<Index>(), 1_u8..)),
    ) {
        let mut model = mixed();
        let all_keys = Vec::from_iter(model.keys().cloned());
        let mut restorer = Restorer::new(&Tree::new(SALT));
        restorer.garble = garble;
        for (round, (changes, budget)) in (0_u8..).zip(rounds) {
            restorer.restore(&build(&model), budget);
            for (key, kind) in changes {
                let key = key.get(&all_keys).clone();
                match [None, Some(10), Some(20_000), Some(300_000)][kind] {
                    Some(size) => model.insert(key, vec![round; size]),
                    None => model.remove(&key),
                };
            }
        }
        let snapshot = build(&model);
        let restored = restorer.restore(&snapshot, usize::MAX).unwrap();
        prop_assert_eq!(spec::shape(&restored), spec::shape(&snapshot));
        prop_assert!(content(&restored) == model);
    }
}
