#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    collectors_fuzz::check_mongodb(input);
});
