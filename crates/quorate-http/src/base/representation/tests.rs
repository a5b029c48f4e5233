use std::{
    collections::{BTreeMap, HashSet},
    net::IpAddr,
    num::NonZeroU8,
    time::Duration,
};

use quorate::Cbor;
use serde::Deserialize;

use super::*;

fn in_build<T: Serialize + DeserializeOwned>(build: &str) -> Hash {
    digest_in::<T>(|| Some(blake3::hash(build.as_bytes())))
}

fn depends_on_build<T: Serialize + DeserializeOwned>() -> bool {
    in_build::<T>("one") != in_build::<T>("two")
}

/// Returns the digest of the type `Row` among the items, deep inside a value.
macro_rules! of {
    ($($item:item)*) => {{
        $(#[derive(Serialize, Deserialize)] $item)*
        type Stored = Cbor<BTreeMap<String, Vec<Option<Row>>>>;
        assert!(!depends_on_build::<Stored>());
        in_build::<Stored>("one")
    }};
}

fn seven() -> u8 {
    7
}

#[test]
#[rustfmt::skip]
fn each_change_of_the_json_changes_the_digest() {
    let digests = [
        of!(struct Row { a: u8 }),
        of!(struct Row { b: u8 }),
        of!(struct Row { a: String }),
        of!(struct Row { a: Option<u8> }),
        of!(struct Row { #[serde(skip_serializing_if = "Option::is_none")] a: Option<u8> }),
        of!(struct Row { #[serde(rename(serialize = "b"))] a: u8 }),
        of!(struct Row { a: u8, b: u8 }),
        of!(struct Row { b: u8, a: u8 }),
        of!(struct Row { a: u8, #[serde(default)] b: u8 }),
        of!(struct Row { a: u8, #[serde(default = "seven")] b: u8 }),
        of!(struct Row { a: u8, #[serde(skip_deserializing)] b: u8 }),
        of!(enum Row { A, B }),
        of!(enum Row { A, B, C }),
        of!(enum Row { A { x: u8 }, B { x: u8 } }),
        of!(enum Row { A { x: u8 }, B { #[serde(default)] x: u8 } }),
        of!(enum Row { A, B(u8, Inner) } enum Inner { C, D(Vec<u8>) }),
        of!(enum Row { A, B(u8, Inner) } enum Inner { C, D(Vec<i8>) }),
    ];
    assert_eq!(HashSet::from(digests).len(), digests.len());
}

#[test]
#[rustfmt::skip]
fn the_names_of_types_do_not_count() {
    assert_eq!(
        of!(struct Row { a: Before } enum Before { A, B(String) }),
        of!(struct Row { a: Box<After> } enum After { A, B(Box<str>) }),
    );
}

#[test]
fn common_types_do_not_depend_on_the_build() {
    #[derive(Serialize, Deserialize)]
    enum Tree {
        Pair(Box<Self>, Box<Self>),
        Many { children: Vec<Self> },
        Leaf,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Row {
        #[serde(alias = "name", alias = "zone")]
        title: String,
        address: IpAddr,
        count: NonZeroU8,
        time: (Duration, SystemTime, [u8; 32], f64, bool, char, ()),
        #[serde(default = "tags")]
        tags: HashSet<u8>,
        extra: serde_json::Value,
        tree: Tree,
        next: Option<Box<Self>>,
    }
    fn tags() -> HashSet<u8> {
        (0..20).collect()
    }
    assert!(!depends_on_build::<Cbor<Row>>());
}

#[test]
fn a_type_that_hides_its_shape_depends_on_the_build() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        A,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        A(Option<u8>),
    }
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Endless(Box<Self>);
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Validated;
    impl TryFrom<String> for Validated {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            (text == "secret").then_some(Self).ok_or(text)
        }
    }
    assert!(depends_on_build::<Option<Tagged>>());
    assert!(depends_on_build::<Untagged>());
    assert!(depends_on_build::<Flat>());
    assert!(depends_on_build::<Endless>());
    assert!(depends_on_build::<Vec<Validated>>());
}

#[test]
fn a_random_default_or_a_panic_gives_all_peers_of_a_build_one_digest() {
    #[derive(Serialize, Deserialize)]
    struct Random {
        #[serde(default = "rand::random")]
        id: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct Panics {
        #[serde(default = "fail")]
        id: u64,
    }
    fn fail() -> u64 {
        panic!("no default")
    }
    assert_eq!(in_build::<Random>("one"), in_build::<Random>("one"));
    assert!(depends_on_build::<Random>() && depends_on_build::<Panics>());
}
