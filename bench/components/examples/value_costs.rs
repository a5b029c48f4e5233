//! Measures the read-back check against plain encoding, and prints a Markdown table.
//!
//! `just bench-component value_costs`

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{collections::HashMap, hint::black_box, time::Instant};

use quorate_state::{
    Cbor,
    value::{encode_checked, encode_value},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const ROUNDS: usize = 101;

#[derive(Serialize, Deserialize)]
struct User {
    id: u64,
    name: String,
    email: Option<String>,
    roles: Vec<String>,
    active: bool,
}

fn main() {
    let user = || User {
        id: 1_815,
        name: "Ada Lovelace".to_owned(),
        email: Some("ada@example.org".to_owned()),
        roles: vec!["admin".to_owned(), "author".to_owned()],
        active: true,
    };
    println!("| Value | Bytes | Encoding | With the check | Ratio |\n|---|--:|--:|--:|--:|");
    row("struct of 5 fields", &user());
    row("the same in `Cbor`", &Cbor(user()));
    row("`String` of 64 KiB", &"v".repeat(64 << 10));
    row("`Vec<u8>` of 64 KiB", &vec![7_u8; 64 << 10]);
    let entries: HashMap<_, _> = (0..100_u64).map(|n| (n.to_string(), n)).collect();
    row("`HashMap` of 100 entries", &entries);
}

/// Alternates between both encodings, so that other load affects them alike, and takes medians.
fn row<V: Serialize + DeserializeOwned>(name: &str, value: &V) {
    let bytes = encode_checked(value).expect("the value reads back").len();
    let repeats = (20_000 / (bytes + 20)).max(1);
    let nanoseconds = |encode: &dyn Fn(&V) -> Option<Vec<u8>>| {
        let start = Instant::now();
        for _ in 0..repeats {
            black_box(encode(black_box(value)));
        }
        start.elapsed().as_secs_f64() * 1e9 / repeats as f64
    };
    let (mut plain, mut checked) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        plain.push(nanoseconds(&|value| encode_value(value).ok()));
        checked.push(nanoseconds(&|value| encode_checked(value).ok()));
    }
    let [plain, checked] = [plain, checked].map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[ROUNDS / 2]
    });
    let ratio = checked / plain;
    println!("| {name} | {bytes} | {plain:.0} ns | {checked:.0} ns | {ratio:.1} |");
}
