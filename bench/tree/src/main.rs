//! The canonical tree beside `imbl::OrdMap`, a persistent map without hashes or a canonical shape.
//!
//! The tree maps bytes to bytes, so that is what the other map does too. That alone would flatter
//! the tree, which keeps its keys inside its nodes: so the map is also measured at its best, with
//! integers for keys. All take turns, and the best round of each is printed: the least disturbed.

#![forbid(unsafe_code)]

#[path = "../../components/src/lib.rs"]
mod common;

use std::{hint::black_box, sync::Arc};

use common::{Timer, scatter};
use imbl::OrdMap;
use quorate_state::tree::{Salt, Tree};

const VALUE: [u8; 100] = [7; 100];
const ROWS: [&str; 5] = [
    "insert, key order",
    "get, key order",
    "insert, random order",
    "get, random order",
    "overwrite, a snapshot every 100",
];

type Shared = Arc<[u8]>;

trait Map: Clone {
    fn write(&mut self, key: u64, value: &[u8]);
    /// Returns the first byte of the value.
    fn read(&self, key: u64) -> Option<u8>;
}

impl Map for Tree {
    fn write(&mut self, key: u64, value: &[u8]) {
        self.insert(&key.to_be_bytes(), value).expect("small");
    }

    fn read(&self, key: u64) -> Option<u8> {
        Some(self.get(&key.to_be_bytes())?.slices().next()?[0])
    }
}

impl Map for OrdMap<Shared, Shared> {
    fn write(&mut self, key: u64, value: &[u8]) {
        self.insert(key.to_be_bytes().into(), value.into());
    }

    fn read(&self, key: u64) -> Option<u8> {
        Some(self.get(&key.to_be_bytes()[..])?[0])
    }
}

impl Map for OrdMap<u64, Shared> {
    fn write(&mut self, key: u64, value: &[u8]) {
        self.insert(key, value.into());
    }

    fn read(&self, key: u64) -> Option<u8> {
        Some(self.get(&key)?[0])
    }
}

fn main() {
    for (items, rounds) in [(10_000, 100), (1_000_000, 3)] {
        println!("{items} items; ns of: tree | imbl, bytes | ratio | imbl, integers | ratio");
        let rounds = (0..rounds).map(|_| {
            [
                round(&Tree::new(Salt([42; 32])), items),
                round(&OrdMap::<Shared, Shared>::new(), items),
                round(&OrdMap::<u64, Shared>::new(), items),
            ]
        });
        let rounds: Vec<_> = rounds.collect();
        for (row, name) in ROWS.iter().enumerate() {
            let [tree, bytes, integers] = [0, 1, 2].map(|map| {
                let times = rounds.iter().map(|round| round[map][row]);
                times.fold(f64::INFINITY, f64::min)
            });
            let beside = |other: f64| format!("{other:.0} | {:.2}", tree / other);
            println!(
                "| {name} | {tree:.0} | {} | {} |",
                beside(bytes),
                beside(integers)
            );
        }
    }
}

fn round(empty: &impl Map, items: u64) -> [f64; ROWS.len()] {
    let any = |i| scatter(scatter(i) % items);
    let mut map = empty.clone();
    let ordered = each(items, |i| map.write(i, &VALUE));
    let scan = each(items, |i| assert_eq!(map.read(i), Some(7)));
    map = empty.clone();
    let random = each(items, |i| map.write(scatter(i), &VALUE));
    let get = each(items, |i| assert_eq!(map.read(any(i)), Some(7)));
    let mut snapshot = map.clone();
    let shared = each(items / 10, |i| {
        if i % 100 == 0 {
            snapshot = map.clone();
        }
        map.write(any(i), &VALUE);
    });
    [ordered, scan, random, get, shared]
}

/// Returns the nanoseconds of one call.
fn each(count: u64, work: impl FnMut(u64)) -> f64 {
    let start = Timer::start();
    (0..count).map(black_box).for_each(work);
    start.elapsed().as_nanos() as f64 / count as f64
}
