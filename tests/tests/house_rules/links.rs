//! Every link in the documentation resolves, and every page of the book is listed.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{
    repository::{File, files, report, root},
    source::line_of,
};

#[test]
fn links_resolve() {
    let pages = files(|path| path.ends_with(".md"));
    let anchors: BTreeMap<&str, BTreeSet<String>> = pages
        .iter()
        .map(|page| (page.path.as_str(), anchors_of(&page.text)))
        .collect();
    let mut violations = Vec::new();
    for page in &pages {
        for (line, target) in links_of(&page.text) {
            if let Some(wrong) = check(&page.path, &target, &anchors) {
                violations.push(format!("{}: {target}: {wrong}", page.line(line)));
            }
        }
    }
    report(
        "every relative link resolves, its anchor too",
        "correct the path, or the anchor: a heading in lower case with dashes for spaces",
        &violations,
    );
}

#[test]
fn the_book_lists_all_its_pages() {
    let pages = files(|path| path.starts_with("book/src/") && path.ends_with(".md"));
    let (contents, pages): (Vec<File>, Vec<File>) = pages
        .into_iter()
        .partition(|page| page.path.ends_with("/SUMMARY.md"));
    let listed: BTreeSet<String> = links_of(&contents[0].text)
        .into_iter()
        .map(|(_, target)| join("book/src", &target))
        .collect();
    let violations: Vec<String> = pages
        .into_iter()
        .filter(|page| !listed.contains(&page.path))
        .map(|page| page.path)
        .collect();
    report(
        "the table of contents lists every page",
        "list it in book/src/SUMMARY.md",
        &violations,
    );
}

/// Returns the error in a link from `page` to `target`, if any.
fn check(
    page: &str,
    target: &str,
    anchors: &BTreeMap<&str, BTreeSet<String>>,
) -> Option<&'static str> {
    if ["http://", "https://", "mailto:"]
        .iter()
        .any(|scheme| target.starts_with(scheme))
    {
        return None;
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let directory = page.rsplit_once('/').map_or("", |(directory, _)| directory);
    let path = if path.is_empty() {
        page.to_owned()
    } else {
        join(directory, path)
    };
    if !root().join(&path).exists() {
        return Some("there is no such file");
    }
    let known = |anchors: &BTreeSet<String>| anchors.contains(anchor);
    if !anchor.is_empty() && !anchors.get(path.as_str()).is_some_and(known) {
        return Some("the page has no such heading");
    }
    None
}

/// Returns the line and the target of each link and image.
fn links_of(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event {
            found.push((line_of(text, range.start), dest_url.into_string()));
        }
    }
    found
}

/// Returns the anchors of a page's headings, as GitHub and mdBook make them.
fn anchors_of(text: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(part) | Event::Code(part) => heading.push_str(&part),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let (mut anchor, mut copies) = (slug.clone(), 0);
                while !anchors.insert(anchor) {
                    copies += 1;
                    anchor = format!("{slug}-{copies}");
                }
            }
            _ => {}
        }
    }
    anchors
}

/// Joins a relative path to a directory, both below the root.
fn join(directory: &str, path: &str) -> String {
    let mut parts: Vec<&str> = directory
        .split('/')
        .filter(|part| !part.is_empty())
        .collect();
    for part in path.split('/') {
        match part {
            "." | "" => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[test]
fn a_broken_link_and_a_broken_anchor_are_found() {
    let text =
        "# One `two`, three\n[a](b.md#c) [d] `[no](x.md)`\n```\n[no](y.md)\n```\n[d]: e.md\n";
    let targets: Vec<String> = links_of(text)
        .into_iter()
        .map(|(_, target)| target)
        .collect();
    assert_eq!(targets, ["b.md#c", "e.md"]);
    let anchors = BTreeMap::from([("README.md", anchors_of(text))]);
    assert!(anchors["README.md"].contains("one-two-three"));
    let page = "book/src/page.md";
    assert_eq!(check(page, "../../README.md#one-two-three", &anchors), None);
    assert!(check(page, "../../README.md#four", &anchors).is_some());
    assert!(check(page, "absent.md", &anchors).is_some());
    assert_eq!(join("a/b", "../c/./d.md"), "a/c/d.md");
}
