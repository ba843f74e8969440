#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::decoders::check_dns(input);
});
