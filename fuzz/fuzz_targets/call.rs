//! A frame of a function call.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    (quorate_fuzz_targets::target("call").run)(input);
});
