//! Tests of the read-back check and of `Cbor`.

use proptest::prelude::*;
use serde::Deserialize;
use serde_json::json;

use super::*;

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Sparse {
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    level: u8,
    marks: Vec<u8>,
}

/// Its bytes 1, 2, 1, 0 also encode `note: Some(2), level: 1, marks: []`.
fn shifted() -> Sparse {
    Sparse {
        note: None,
        level: 1,
        marks: vec![1, 0],
    }
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Circle { radius: u8 },
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Small(u8),
    Large(u64),
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    shape: Tagged,
}

const CIRCLE: Tagged = Tagged::Circle { radius: 1 };

#[track_caller]
fn assert_refused<V: Serialize + DeserializeOwned>(value: &V, cause: &str) {
    let message = encode_checked(value).unwrap_err().to_string();
    assert!(message.contains(cause), "{message}");
}

#[test]
fn values_come_back_whole_or_not_at_all() {
    let value = (7_u64, "seven".to_owned());
    let encoded = encode_value(&value).unwrap();
    assert_eq!(decode_value::<(u64, String)>(&encoded), Ok(value));
    assert!(decode_value::<(u64, String)>(&encoded[1..]).is_err());
    assert!(decode_value::<u64>(&encoded).is_err());
}

#[test]
fn only_standard_types_skip_the_check() {
    enum String {}
    assert!(always_round_trips::<u64>() && always_round_trips::<[u8; 16]>());
    assert!(always_round_trips::<std::string::String>());
    assert!(!always_round_trips::<String>() && !always_round_trips::<[Sparse; 2]>());
}

#[test]
fn types_that_postcard_cannot_read_are_refused_with_the_cause() {
    assert_refused(&json!({"a": 1}), "`serde_json::Value`");
    assert_refused(&vec![Some(json!(null))], "`quorate::Cbor`");
    assert_refused(&CIRCLE, "`#[serde(tag)]`");
    assert_refused(&Untagged::Small(1), "`#[serde(untagged)]`");
    assert_refused(&Flattened { shape: CIRCLE }, "`#[serde(flatten)]`");
    assert_refused(
        &Sparse {
            level: 9,
            ..shifted()
        },
        "field `note`",
    );
}

#[test]
fn a_value_that_decodes_as_another_value_with_the_same_bytes_is_refused() {
    let bytes = encode_value(&shifted()).unwrap();
    let other: Sparse = decode_value(&bytes).unwrap();
    assert_ne!(other, shifted());
    assert_eq!(encode_checked(&other), Ok(bytes));
    assert_refused(&shifted(), "field `note`");
}

#[test]
fn a_variant_whose_number_is_shifted_by_a_skipped_one_is_refused() {
    #[derive(Serialize, Deserialize)]
    enum State {
        #[serde(skip_deserializing)]
        Draft,
        Open,
        Closed,
    }
    assert_refused(&State::Draft, "a different value");
    assert_refused(&State::Open, "a different value");
    assert_refused(&State::Closed, "cannot be read back");
}

#[test]
fn a_skipped_field_and_a_nan_are_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Cached {
        #[serde(skip)]
        _cache: u8,
        value: u8,
    }
    assert_eq!(
        encode_checked(&Cached {
            _cache: 7,
            value: 1
        }),
        Ok(vec![1])
    );
    assert!(encode_checked(&(-1.0_f32).sqrt()).is_ok());
}

proptest! {
    #[test]
    fn ordinary_values_pass_with_unchanged_bytes(
        value: (Vec<Option<i128>>, std::collections::BTreeMap<String, Result<char, bool>>, ()),
    ) {
        prop_assert_eq!(encode_checked(&value), encode_value(&value));
    }

    #[test]
    fn the_check_accepts_exactly_the_values_that_come_back(
        note in prop::option::of(0..3_u8),
        level in 0..3_u8,
        marks in prop::collection::vec(0..3_u8, 0..4),
    ) {
        let value = Sparse { note, level, marks };
        let decoded = decode_value::<Sparse>(&encode_value(&value).unwrap());
        prop_assert_eq!(encode_checked(&value).is_ok(), decoded == Ok(value));
    }

    #[test]
    fn the_order_of_a_list_counts_in_a_comparison(
        a in prop::collection::vec(0..2_u8, 0..4),
        b in prop::collection::vec(0..2_u8, 0..4),
    ) {
        let expected = if a == b { Comparison::Equal } else { Comparison::Different };
        prop_assert_eq!(compare(&a, &encode_value(&b).unwrap()), expected);
    }
}

#[cfg(feature = "cbor")]
mod cbor {
    use super::*;
    use crate::limits::CBOR_DEPTH;

    #[track_caller]
    fn assert_comes_back<V: Serialize + DeserializeOwned + PartialEq + fmt::Debug>(value: V) {
        let value = Cbor(value);
        assert_eq!(decode_value(&encode_checked(&value).unwrap()), Ok(value));
    }

    #[test]
    fn types_that_postcard_cannot_read_come_back() {
        assert_comes_back(json!({"a": [1, -2, 0.1, 1.0, null, u64::MAX, i64::MIN], "b": {}}));
        assert_comes_back(json!("long ".repeat(10_000)));
        assert_comes_back(CIRCLE);
        assert_comes_back(Untagged::Large(300));
        assert_comes_back(Flattened { shape: CIRCLE });
        assert_comes_back(shifted());
        assert_comes_back((7, Cbor("long ".repeat(10_000))));
    }

    #[test]
    fn values_that_cbor_cannot_tell_apart_are_refused() {
        assert_refused(&Cbor(Untagged::Large(1)), "a different value");
        assert_refused(&Cbor((shifted(), Some(None::<u8>))), "a different value");
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!([inner]));
        assert_comes_back(nested(CBOR_DEPTH));
        assert_refused(&Cbor(nested(CBOR_DEPTH + 1)), "128 levels");
    }

    /// Peers of different releases must write the same bytes, or their digests differ.
    #[test]
    fn the_encoding_is_canonical_and_never_changes() {
        #[derive(Serialize)]
        struct Unsorted {
            aa: u64,
            #[serde(flatten)]
            shape: Tagged,
            z: serde_json::Value,
        }
        let value = Unsorted {
            aa: 500,
            shape: CIRCLE,
            z: json!([{"bb": 1.5, "c": -1}]),
        };
        let cbor = b"\xa4\x61z\x81\xa2\x61c\x20\x62bb\xf9\x3e\x00\x62aa\x19\x01\xf4\
                     \x64kind\x66Circle\x66radius\x01";
        let expected = [&[cbor.len() as u8], &cbor[..]].concat();
        assert_eq!(encode_value(&Cbor(value)), Ok(expected));
    }

    #[test]
    fn json_does_not_show_the_wrapper() {
        assert_eq!(serde_json::to_string(&Cbor([1])).unwrap(), "[1]");
        assert_eq!(serde_json::from_str::<Cbor<[u8; 1]>>("[1]").unwrap().0, [1]);
    }

    #[test]
    fn damaged_cbor_is_an_error() {
        let huge_list = b"\x9b\x7f\xff\xff\xff\xff\xff\xff\xff";
        for cbor in [&b""[..], b"\x01\x01", b"\x82\x01", huge_list] {
            let stored = encode_value(&cbor).unwrap();
            assert!(decode_value::<Cbor<serde_json::Value>>(&stored).is_err());
        }
    }
}
