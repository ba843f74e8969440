//! Profiles and push requests must not cause a panic, and the delta of a valid profile must be
//! valid.

#![no_main]

use libfuzzer_sys::fuzz_target;
use protos::{pprof, pyroscope};

fuzz_target!(|profiles: (Vec<u8>, Vec<u8>)| {
    let mut delta = pprof::Delta::new(&[("a", "b")]);
    for profile in [&profiles.0, &profiles.1, &profiles.0] {
        let is_valid = pprof::check(profile).is_ok();
        if let Ok(Some(difference)) = delta.since_last(profile)
            && is_valid
        {
            assert!(pprof::check(&difference).is_ok());
        }
        if pyroscope::check(profile).is_ok() {
            for series in pyroscope::series(profile) {
                series.labels().for_each(drop);
                series.profiles().for_each(drop);
            }
        }
    }
});
