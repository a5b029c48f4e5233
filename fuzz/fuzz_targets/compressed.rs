//! A compressed bulk message.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    (quorate_fuzz_targets::target("compressed").run)(input);
});
