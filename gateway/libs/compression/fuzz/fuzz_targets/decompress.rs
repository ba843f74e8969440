#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    compression_fuzz::check_decompress(input);
});
