#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    engine_fuzz::check_backend_errors(input);
});
