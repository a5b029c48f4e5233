//! A search index that is rebuilt from a group's history.

fn main() {}
