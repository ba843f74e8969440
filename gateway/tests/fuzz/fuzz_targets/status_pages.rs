#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::collectors::check_status_pages(input);
});
