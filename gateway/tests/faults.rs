//! The faults of docs/contributing/failure-tests.md against the real program, each for some seconds. The long versions
//! are the same scenarios by `make`: kills, power-cuts-gateway, full-disk, lost-disk, slow-disk, outage,
//! storm, soak, tier, rolls.
//!
//! `CORTEN_FAULTS_SEED` changes the random moments. Those that need a disk or a network of their own need root, and
//! say so on standard error where they cannot run; with `CORTEN_FAULTS=all` that is a failure.

#![expect(clippy::unwrap_used, reason = "what helps a test is a test, too")]

use std::{io::Write, time::Duration};

use loadtest::faults::{self, Fault};

const CORTEN: &str = env!("CARGO_BIN_EXE_corten");

/// Items a second of each signal: what a test machine with other tests on it does not notice.
const RATE: f64 = 500.0;

/// The moments of this seed come to every kind of blow within a few.
const SEED: u64 = 7;

async fn play(fault: Fault, count: u64, duration: Duration) {
    play_at(RATE, fault, count, duration).await;
}

async fn play_at(rate: f64, fault: Fault, count: u64, duration: Duration) {
    let mut options = fault.options(CORTEN.into());
    let seed = std::env::var("CORTEN_FAULTS_SEED").ok();
    options.seed = seed.map_or(SEED, |seed| seed.parse().unwrap());
    (options.count, options.duration, options.rate) = (count, duration, rate);
    let mut told = Vec::new();
    let outcome = faults::run(fault, &options, &mut told).await.unwrap();
    // Past the test's capture: whoever runs the tests shall know.
    let mut out = std::io::stderr();
    if let Some(reason) = &outcome.skipped {
        writeln!(out, "SKIPPED {reason}").unwrap();
        assert_ne!(
            std::env::var("CORTEN_FAULTS").as_deref(),
            Ok("all"),
            "{reason}"
        );
        return;
    }
    let told = String::from_utf8(told).unwrap();
    assert!(outcome.passed(), "{told}\n{outcome}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_to_kills_at_any_moment() {
    play(Fault::Kills, 20, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_to_power_cuts_at_any_moment() {
    play(Fault::PowerCuts, 20, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_drains_and_goes_on() {
    play(Fault::FullDisk, 2, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_acknowledged_without_a_disk() {
    play(Fault::LostDisk, 2, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_shows_as_latency_and_refusals() {
    // More than memory holds while the disk stands still.
    play_at(4.0 * RATE, Fault::SlowDisk, 1, Duration::from_secs(4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_with_kills_loses_nothing_and_bothers_nobody() {
    play(Fault::Outage, 1, Duration::from_secs(6)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backends_that_send_us_away_are_left_alone_for_as_long_as_they_say() {
    play(Fault::Storm, 1, Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_faults_leave_memory_files_and_threads_as_they_were() {
    play(Fault::Soak, 1, Duration::from_secs(12)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tier_agrees_and_loses_nothing_whatever_happens_to_its_nodes_and_ways() {
    play(Fault::Tier, 2, Duration::from_secs(5)).await;
}
