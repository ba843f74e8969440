#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    columnar_fuzz::check_columnar(input);
});
