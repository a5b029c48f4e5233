//! Parses a client's JSON without dropping or rounding any of it.

use serde::{Deserialize as _, de::DeserializeOwned};
use serde_json::value::RawValue;

/// Parses JSON text, and refuses a field that `T` would drop.
pub fn parse<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    // `serde_json` takes this key to mark nested JSON, and parses that without a depth limit.
    const RESERVED: &str = "$serde_json::private::RawValue";
    let is_reserved = |it: &str| serde_json::from_str::<String>(it).is_ok_and(|it| it == RESERVED);
    if json.contains(['$', '\\']) && scalars(json).any(is_reserved) {
        return Err(format!("the string {RESERVED:?} is reserved"));
    }
    let (mut parser, mut unknown) = (serde_json::Deserializer::from_str(json), None);
    let mut note = |path: serde_ignored::Path<'_>| unknown = Some(path.to_string());
    let parsed =
        serde_path_to_error::deserialize(serde_ignored::Deserializer::new(&mut parser, &mut note));
    let value = parsed.map_err(|error| error.to_string())?;
    parser.end().map_err(|error| error.to_string())?;
    unknown.map_or(Ok(value), |path| Err(format!("{path}: unknown field")))
}

/// Refuses an integer beyond 64 bits, because the parser would round it.
pub fn check_integers(json: &str) -> Result<(), String> {
    let is_rounded = |it: &&str| {
        !it.contains(['"', '.', 'e', 'E'])
            && it.parse::<i64>().is_err()
            && it.parse::<u64>().is_err()
    };
    scalars(json).find(is_rounded).map_or(Ok(()), |it| {
        Err(format!(
            "the integer {it:.40} has more than 64 bits: send it as a string"
        ))
    })
}

/// Iterates over the text of each string and number, up to the first invalid one.
fn scalars(mut json: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let rest = &json[json.find(|c: char| matches!(c, '"' | '-' | '0'..='9'))?..];
        let scalar =
            <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?;
        json = &rest[scalar.get().len()..];
        Some(scalar.get())
    })
}
