#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::aggregate::check_aggregate_entries(input);
});
