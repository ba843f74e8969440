#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    aggregate_fuzz::check_aggregate_entries(input);
});
