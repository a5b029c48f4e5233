//! The messages of a catalog session.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    (quorate_fuzz_targets::target("catalog").run)(input);
});
