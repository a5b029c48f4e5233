//! Prints the tables of the book's page on the tree: changes after a snapshot, large values,
//! adversarial keys and sequences. Times are the thread's CPU time.
//!
//! `just bench-component tree_costs`

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::hint::black_box;

use quorate_bench_components::{Timer, scatter};
use quorate_core::{Cursor, Index, Term};
use quorate_state::{
    ApplyContext, Sequence, View,
    tree::{Salt, Tree},
};

const SALT: Salt = Salt([42; 32]);
const VALUE: [u8; 100] = [7; 100];
const LIST: Sequence<u64> = Sequence::new(1);
const MILLION: u64 = 1_000_000;

fn main() {
    heading("Items | Changes | Digest, us | Differences, us | Nodes | KiB");
    for items in [10_000, 100_000, MILLION] {
        changes(items);
    }
    heading("Value, KiB | Insert, us | Digest, us | Neighbour change, us | KiB");
    for kibibytes in [32, 33, 1 << 10, 64 << 10] {
        large(kibibytes);
    }
    heading("Keys | Items | Insert, us | Get, us | Change, us | KiB | Overhead, bytes");
    for items in [10_000, 100_000] {
        hostile("any", items, |_| true);
        hostile("level 0: one leaf", items, |level| level == 0);
        hostile("level 1: a leaf each", items, |level| level == 1);
    }
    hostile("level 2: two nodes each", 10_000, |level| level == 2);
    heading(
        "Where | Insert, us | Writes | At most | Nodes | KiB | Get, us | Next, us | Remove, us",
    );
    sequence("at the back", |len| len);
    sequence("at the front", |_| 0);
    sequence("at rank 1,000", |len| len.min(1_000));
    sequence("in the middle", |len| len / 2);
    sequence("anywhere", |len| scatter(len) % (len + 1));
}

fn heading(columns: &str) {
    let rule = "---|".repeat(columns.split('|').count());
    println!("\n| {columns} |\n|{rule}");
}

/// Returns the microseconds of one call.
fn each<T>(count: u64, mut work: impl FnMut(u64) -> T) -> f64 {
    let start = Timer::start();
    (0..count).for_each(|i| drop(black_box(work(i))));
    start.elapsed().as_secs_f64() * 1e6 / count as f64
}

/// Returns the median of each figure over some rounds.
fn medians<const N: usize>(round: impl FnMut(u64) -> [f64; N]) -> [f64; N] {
    let mut rounds: Vec<_> = (0..21).map(round).collect();
    std::array::from_fn(|figure| {
        rounds.sort_by(|a, b| a[figure].total_cmp(&b[figure]));
        rounds[rounds.len() / 2][figure]
    })
}

fn put(tree: &mut Tree, key: u64, value: &[u8]) {
    tree.insert(&key.to_be_bytes(), value)
        .expect("within the limits");
}

fn filled(items: u64) -> Tree {
    let mut tree = Tree::new(SALT);
    (0..items).for_each(|key| put(&mut tree, key, &VALUE));
    tree.digest();
    tree
}

/// Returns the nodes that only this tree has, and their kibibytes.
fn unshared(tree: &Tree) -> [f64; 2] {
    let (nodes, bytes) = tree.unshared();
    [nodes as f64, bytes as f64 / 1024.0]
}

/// Returns the microseconds of a change after a snapshot with its digest, and the kibibytes copied.
fn one_change(snapshot: &Tree, key: u64) -> [f64; 2] {
    let mut tree = snapshot.clone();
    let time = each(1, |_| {
        put(&mut tree, key, &[8; 100]);
        tree.digest()
    });
    [time, unshared(&tree)[1]]
}

fn changes(items: u64) {
    let snapshot = filled(items);
    for changes in [1, 100, 10_000].into_iter().filter(|k| k * 100 <= items) {
        let [digest, differences, nodes, size] = medians(|round| {
            let mut tree = snapshot.clone();
            for i in 0..changes {
                put(&mut tree, scatter(round * changes + i) % items, &[8; 100]);
            }
            let digest = each(1, |_| tree.digest());
            let differences = each(1, |_| snapshot.differences(&tree).count());
            let [nodes, size] = unshared(&tree);
            [digest, differences, nodes, size]
        });
        println!("| {items} | {changes} | {digest:.0} | {differences:.0} | {nodes} | {size:.0} |");
    }
    let [nodes, size] = unshared(&snapshot);
    println!("| {items} | the whole tree | | | {nodes} | {size:.0} |");
}

fn large(kibibytes: usize) {
    let (snapshot, value) = (filled(10_000), vec![1; kibibytes << 10]);
    let [insert, digest, beside, size] = medians(|round| {
        let mut tree = snapshot.clone();
        let insert = each(1, |_| put(&mut tree, round * 400, &value));
        let digest = each(1, |_| tree.digest());
        let [beside, size] = one_change(&tree, round * 400 + 1);
        [insert, digest, beside, size]
    });
    println!("| {kibibytes} | {insert:.0} | {digest:.0} | {beside:.0} | {size:.0} |");
}

fn hostile(name: &str, items: u64, wanted: fn(u8) -> bool) {
    let keys = (0..)
        .map(scatter)
        .filter(|key| wanted(SALT.level(&key.to_be_bytes())));
    let keys: Vec<u64> = keys.take(items as usize).collect();
    let mut tree = Tree::new(SALT);
    let insert = each(items, |i| put(&mut tree, keys[i as usize], &VALUE));
    let get = each(MILLION, |i| {
        tree.get(&keys[(i % items) as usize].to_be_bytes())
    });
    tree.digest();
    let [change, size] = medians(|round| one_change(&tree, keys[round as usize]));
    let overhead = tree.overhead() / items;
    println!(
        "| {name} | {items} | {insert:.2} | {get:.2} | {change:.0} | {size:.0} | {overhead} |"
    );
}

/// A million equal items, each put at the rank that `spot` makes of how many there are.
fn sequence(name: &str, spot: fn(u64) -> u64) {
    let cursor = |index| Cursor::new(Term(1), Index(index));
    let (mut tree, mut feed, mut writes, mut most) = (Tree::new(SALT), Vec::new(), 0, 0);
    let insert = each(MILLION, |len| {
        let cx = &mut ApplyContext::new(&mut tree, cursor(len), 1, Some(&mut feed));
        LIST.try_insert(cx, spot(len), &7).expect("within range");
        (writes, most) = (writes + feed.len(), most.max(feed.len()));
        feed.clear();
    });
    let [nodes, size] = medians(|round| {
        let mut copy = tree.clone();
        let cx = &mut ApplyContext::new(&mut copy, cursor(MILLION), 1, None);
        LIST.try_insert(cx, scatter(round) % MILLION, &7)
            .expect("within range");
        unshared(&copy)
    });
    let state = View::new(&tree);
    let get = each(MILLION / 4, |i| LIST.try_get(state, scatter(i) % MILLION));
    let mut values = LIST.try_iter(state);
    let next = each(MILLION, move |_| assert_eq!(values.next(), Some(Ok(7))));
    let cx = &mut ApplyContext::new(&mut tree, cursor(MILLION), 1, None);
    let remove = each(MILLION, |i| {
        assert_eq!(LIST.remove(cx, spot(MILLION - 1 - i)), Ok(7))
    });
    let writes = writes as f64 / MILLION as f64;
    println!(
        "| {name} | {insert:.1} | {writes:.1} | {most} | {nodes} | {size:.0} | {get:.1} | \
         {next:.2} | {remove:.1} |"
    );
}
