#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoders_fuzz::check_logfmt(input);
});
