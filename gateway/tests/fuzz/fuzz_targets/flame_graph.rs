#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoder_properties::protos::check_flame_graph(input);
});
