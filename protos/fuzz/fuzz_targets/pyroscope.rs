#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    protos_fuzz::check_pyroscope(input);
});
