//! Prints the public API in a rustdoc JSON file: one line per item, sorted by path.
//!
//! `public-api` renders the lines. It cannot skip a module, so it reads a pruned copy of the file.

#![forbid(unsafe_code)]

use std::{collections::HashSet, env, error::Error, fs};

use serde_json::Value;

/// Traits that derive macros implement, and that stable code cannot name.
const INTERNAL_TRAITS: [&str; 2] = ["StructuralPartialEq", "TrivialClone"];

fn main() -> Result<(), Box<dyn Error>> {
    let path = env::args().nth(1).ok_or("usage: list-api CRATE.json")?;
    let mut json: Value = serde_json::from_str(&fs::read_to_string(&path)?)?;
    prune(&mut json).ok_or("the JSON has no `index`")?;
    shorten_paths(&mut json).ok_or("the JSON has no `paths`")?;
    let pruned = format!("{path}.pruned");
    fs::write(&pruned, serde_json::to_vec(&json)?)?;

    let api = public_api::Builder::from_rustdoc_json(pruned).build()?;
    // A type's methods are rendered once for each path that exports the type.
    let mut seen = HashSet::new();
    for line in api.items().map(ToString::to_string) {
        if seen.insert(line.clone()) {
            println!("{line}");
        }
    }
    Ok(())
}

/// Removes `unstable` modules, implicit impls, and the methods of trait impls.
fn prune(json: &mut Value) -> Option<()> {
    let index = json["index"].as_object_mut()?;
    let mut trait_items = HashSet::new();
    index.retain(|_, item| {
        let Some(block) = item["inner"].get("impl") else {
            return item["name"] != "unstable" && item["inner"]["use"]["name"] != "unstable";
        };
        let Some(name) = block["trait"]["path"].as_str() else {
            return true;
        };
        let items = block["items"].as_array().into_iter().flatten();
        trait_items.extend(items.map(Value::to_string));
        block["blanket_impl"].is_null()
            && block["is_synthetic"] == false
            && !INTERNAL_TRAITS.contains(&name)
    });
    index.retain(|id, item| !trait_items.contains(id) || item["inner"]["function"].is_null());
    Some(())
}

/// Shortens the paths of definitions to `CRATE::Name`, and to `Name` in `core` and `alloc`.
/// The full paths include private modules, so moving a file would change the listing.
fn shorten_paths(json: &mut Value) -> Option<()> {
    for summary in json["paths"].as_object_mut()?.values_mut() {
        let path = summary["path"].as_array_mut()?;
        // `io::Error` and `io::Result` are defined in several of the standard crates.
        if let [first, module, .., name] = path.as_slice()
            && matches!(first.as_str()?, "core" | "alloc" | "std")
            && module == "io"
        {
            *path = vec![module.clone(), name.clone()];
            continue;
        }
        let start = usize::from(!matches!(path.first()?.as_str()?, "core" | "alloc"));
        path.drain(start..start.max(path.len() - 1));
    }
    Some(())
}
