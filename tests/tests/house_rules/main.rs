//! Checks the repository against the rules in CONTRIBUTING.md and ARCHITECTURE.md.
//!
//! Each test reads the files that git tracks, and reports all violations at once. No test needs the
//! network. The source scans complement clippy, which sees only one build configuration at a time.
//! `.ci/lint` checks the layout of files.

mod bans;
mod commands;
mod dependencies;
mod examples;
mod figures;
mod layers;
mod licences;
mod links;
mod places;
mod platforms;
mod repository;
mod shape;
mod snippets;
mod source;
mod words;
