//! The frames between the consumer and the producer of a stream.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    (quorate_fuzz_targets::target("subscription").run)(input);
});
