//! What is fuzzed: everything that reads bytes of strangers, of members and of disks.
//!
//! A *target* is a function of any bytes whatever. It panics if they break a promise: that nothing
//! panics, that nothing allocates more than the bytes brought plus a constant, that what was read
//! can be written and read again, that only the link closes over which nonsense came. It returns
//! whether the bytes were read, so that a corpus that nobody understands any more is noticed.
//!
//! `cargo fuzz` searches for such bytes, and the tests of `quorate-tests` run the same functions
//! over all that was found before, and over mutations of it. What the search begins with is made
//! here too, out of real encodings: see [`Target::samples`].

#![forbid(unsafe_code)]

mod access;
mod call;
mod catalog;
mod cluster;
mod disk;
mod driver_input;
mod limits;
mod link;
mod machine;
mod mutation;
mod peer;
mod room;
mod scene;
mod script;
mod subscription;
mod tree;
mod wire;

pub use mutation::Dice;
use mutation::mutate;

/// One function that must survive any bytes.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Target {
    /// Its name, which is that of its corpus.
    pub name: &'static str,
    /// Runs it; tells whether the bytes were read as what they should be.
    ///
    /// # Panics
    ///
    /// If the bytes break a promise.
    pub run: fn(&[u8]) -> bool,
    /// Makes inputs of real encodings, each with a name; the same ones each time.
    pub samples: fn() -> Vec<(String, Vec<u8>)>,
}

impl Target {
    /// Makes what a search begins with: the samples, and of each one that is cut short and one that
    /// is changed.
    pub fn corpus(&self) -> Vec<(String, Vec<u8>)> {
        let samples = (self.samples)();
        let mut corpus = Vec::new();
        for (number, (name, input)) in samples.iter().enumerate() {
            let mut dice = Dice::new(number as u64);
            let cut = input[..dice.below(input.len())].to_vec();
            let other = &samples[dice.below(samples.len())].1;
            corpus.push((format!("{name}-cut"), cut));
            corpus.push((
                format!("{name}-changed"),
                self.mutate(input, other, &mut dice),
            ));
            corpus.push((name.clone(), input.clone()));
        }
        corpus
    }
}

/// All of them.
pub const TARGETS: [Target; 19] = [
    new("control", wire::control, wire::control_samples),
    new("entries", wire::entries, wire::entries_samples),
    new("bulk", wire::bulk, wire::bulk_samples),
    new("stream", link::stream, link::stream_samples),
    new(
        "introduction",
        link::introduction,
        link::introduction_samples,
    ),
    new("compressed", link::compressed, link::compressed_samples),
    new("call", call::call, call::call_samples),
    new(
        "subscription",
        subscription::subscription,
        subscription::subscription_samples,
    ),
    new("catalog", catalog::catalog, catalog::catalog_samples),
    new("record", disk::record, disk::record_samples),
    new("superblock", disk::superblock, disk::superblock_samples),
    new("log", disk::log, disk::log_samples),
    new("chunk", tree::chunk, tree::chunk_samples),
    new("section", tree::section, tree::section_samples),
    new("staged", tree::staged, tree::staged_samples),
    new("command", machine::command, machine::command_samples),
    new("peer", peer::peer, peer::peer_samples),
    new("admission", access::admission, access::admission_samples),
    new("edit", access::edit, access::edit_samples),
];

const fn new(
    name: &'static str,
    run: fn(&[u8]) -> bool,
    samples: fn() -> Vec<(String, Vec<u8>)>,
) -> Target {
    Target { name, run, samples }
}

impl Target {
    /// Makes another input of one, with parts of a second one in it at times: any bytes, or for
    /// some targets more that is nearly right.
    pub fn mutate(&self, input: &[u8], other: &[u8], dice: &mut Dice) -> Vec<u8> {
        if self.name == "peer" && dice.below(8) > 0 {
            return script::vary(input, other, dice);
        }
        mutate(input, other, dice)
    }
}

/// Returns the target of this name.
///
/// # Panics
///
/// If there is none.
pub fn target(name: &str) -> Target {
    let target = TARGETS.into_iter().find(|target| target.name == name);
    target.expect("a target of that name")
}
