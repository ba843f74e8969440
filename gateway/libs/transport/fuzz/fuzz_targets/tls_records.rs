#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    transport_fuzz::check_tls_records(input);
});
