#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    ring_fuzz::check_gossip_messages(input);
});
