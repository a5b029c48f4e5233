//! Finds the scripts and styles that a build needs and lacks, as during a copy.
//!
//! The search compares text and parses nothing, so it may miss a reference or see one too many.

use std::collections::BTreeSet;

use super::{
    files::{Files, INDEX},
    names,
};

const QUOTES: [char; 3] = ['"', '\'', '`'];

/// Follows the references from the page through its scripts. O(bytes of those scripts).
pub(super) fn missing(files: &Files) -> BTreeSet<String> {
    let (mut seen, mut missing) = (BTreeSet::new(), BTreeSet::new());
    let mut waiting = vec![INDEX.to_owned()];
    while let Some(name) = waiting.pop() {
        // The page may know that it is served under a proxy's prefix.
        let tails = name.match_indices('/').map(|(at, _)| &name[at + 1..]);
        let mut candidates = [name.as_str()].into_iter().chain(tails);
        let Some((found, file)) = candidates.find_map(|name| Some((name, files.own(name)?))) else {
            missing.insert(name.clone());
            continue;
        };
        let text = str::from_utf8(&file.plain.bytes).unwrap_or_default();
        let needed = match found {
            INDEX => of_page(text),
            _ => of_script(found, text),
        };
        waiting.extend(needed.into_iter().filter(|name| seen.insert(name.clone())));
    }
    missing
}

/// Returns each quoted text, with the text before its opening quote.
fn quoted(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = text.split(QUOTES).zip(text.split(QUOTES).skip(1));
    pieces.filter(|(_, path)| path.ends_with(".js") || path.ends_with(".css"))
}

fn of_page(text: &str) -> Vec<String> {
    let is_local = |(before, path): &(&str, &str)| {
        (before.ends_with("src=") || before.ends_with("href=")) && !path.contains("//")
    };
    let paths = quoted(text).filter(is_local).map(|(_, path)| path);
    let relative = paths.map(|path| path.trim_start_matches("./").trim_start_matches('/'));
    relative.map(str::to_owned).collect()
}

/// Finds a bundler's imports of other chunks, and Vite's list of the files to preload.
fn of_script(name: &str, text: &str) -> Vec<String> {
    let directory = name.rsplit_once('/').map_or("", |(directory, _)| directory);
    let named = quoted(text).filter_map(|(before, path)| {
        let before = before.trim_end_matches([' ', '(']);
        match path.strip_prefix("./") {
            Some(sibling) if before.ends_with("import") || before.ends_with("from") => {
                Some(format!("{directory}/{sibling}"))
            }
            None if before.ends_with(['[', ',']) => Some(path.to_owned()),
            _ => None,
        }
    });
    named
        .filter(|name| names::hash_place(name).is_some())
        .collect()
}
