//! Runs the scenarios of docs/contributing/failure-tests.md against the `corten` binary, for a few
//! seconds each. The `make` targets kills, power-cuts-gateway, full-disk, lost-disk, slow-disk,
//! outage, storm, soak, tier and rolls are the long versions.
//!
//! `CORTEN_FAULTS_SEED` changes the random timing. Scenarios with their own disk or network need
//! root. Without it they print `SKIPPED`, or fail if `CI` is set.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::time::Duration;

use loadtest::faults::{self, FaultScenario};
use test_support::program;

/// Items per second for each signal, low enough for a host that is running other tests.
const RATE: f64 = 500.0;

/// A seed that covers every kind of crash within a few rounds.
const SEED: u64 = 7;

/// Held by the running scenario. Scenarios that share the CPUs slow each other's recovery.
static SERIAL: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

async fn play(fault: FaultScenario, count: u64, duration: Duration) {
    play_at(RATE, fault, count, duration).await;
}

async fn play_at(rate: f64, fault: FaultScenario, count: u64, duration: Duration) {
    let _serial = SERIAL.lock().await;
    let mut options = fault.options(program().into());
    let seed = std::env::var("CORTEN_FAULTS_SEED").ok();
    options.seed = seed.map_or(SEED, |seed| seed.parse().unwrap());
    options.count = count;
    options.duration = duration;
    options.rate = rate;
    options.checks_timing = false;
    let mut progress = Vec::new();
    let outcome = faults::run(fault, &options, &mut progress).await.unwrap();
    if let Some(reason) = &outcome.skipped {
        return test_skip::skip(reason);
    }
    let progress = String::from_utf8(progress).unwrap();
    assert!(outcome.passed(), "{progress}\n{outcome}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn acknowledged_data_survives_kills() {
    play(FaultScenario::Kills, 20, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn nothing_is_acknowledged_without_a_disk() {
    play(FaultScenario::LostDisk, 2, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn cluster_loses_nothing_with_kills_and_an_outage() {
    let _serial = SERIAL.lock().await;
    let options = loadtest::cluster_outage::OutageOptions {
        gateway: program().into(),
        duration: Duration::from_secs(10),
        rate: 1000.0,
        seed: 1,
    };
    let mut progress = Vec::new();
    let report = loadtest::cluster_outage::run(&options, &mut progress)
        .await
        .unwrap();
    let progress = String::from_utf8(progress).unwrap();
    assert!(report.passed(), "{progress}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn acknowledged_data_survives_power_cuts() {
    play(FaultScenario::PowerCuts, 20, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn full_disk_refuses_drains_and_recovers() {
    play(FaultScenario::FullDisk, 2, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn slow_disk_causes_latency_and_backpressure() {
    // Send more than fits in memory while the disk is stalled.
    play_at(
        4.0 * RATE,
        FaultScenario::SlowDisk,
        1,
        Duration::from_secs(4),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn outage_with_kills_loses_nothing_and_is_isolated() {
    play(FaultScenario::Outage, 1, Duration::from_secs(6)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn exporter_honours_retry_after() {
    play(FaultScenario::Storm, 1, Duration::from_secs(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn noisy_tenant_does_not_affect_other_tenants() {
    play_at(
        RATE / 5.0,
        FaultScenario::Tenants,
        1,
        Duration::from_secs(2),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn mixed_faults_leak_no_memory_files_or_threads() {
    play(FaultScenario::Soak, 1, Duration::from_secs(12)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn cluster_converges_without_loss_after_node_and_network_faults() {
    play(FaultScenario::Tier, 2, Duration::from_secs(5)).await;
}
