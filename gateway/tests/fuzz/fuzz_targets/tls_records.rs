#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::transport::check_tls_records(input);
});
