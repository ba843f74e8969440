#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    stanza_fuzz::check_beats(input);
});
