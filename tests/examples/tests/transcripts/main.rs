//! Runs each example, and compares its output with its README.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod admission;
mod bank;
mod booking;
mod chat;
mod checkout;
mod counter_mounted;
mod job_queue;
mod kv;
mod pipeline;
mod search_index;
mod shopping_list;
mod thumbnails;
mod web_chat;

use std::{fs, io::ErrorKind, os::unix::fs::symlink};

/// Returns a path that runs the example `name`.
fn program(name: &str) -> String {
    let links = concat!(env!("CARGO_BIN_EXE_all-examples"), ".links");
    fs::create_dir_all(links).unwrap();
    let link = format!("{links}/{name}");
    if let Err(error) = symlink("../all-examples", &link) {
        assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    }
    link
}
