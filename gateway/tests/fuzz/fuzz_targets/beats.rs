#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::stanza::check_beats(input);
});
