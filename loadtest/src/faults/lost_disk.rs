//! The disk fails under the running process, so every write and fsync returns an error.
//!
//! The gateway must then acknowledge nothing, report the cause and return retryable errors. When
//! the disk is back, it must reopen the WAL and deliver all pending data.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    FaultOptions, ScenarioOutcome,
    disk::TestDisk,
    harness::{FaultHarness, HarnessOptions},
    probe,
};
use crate::{Error, client::SendOutcome, scenario::print_progress};

/// The disk size.
const DISK_BYTES: u64 = 1 << 30;

/// Items to acknowledge before the disk fails.
const BEFORE: u64 = 1000;

/// The minimum duration of the failure. Requests are sent throughout.
const OUTAGE: Duration = Duration::from_secs(2);

/// The timeout for ingestion to resume after the disk is back.
const RESUME_LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct LostDiskStats {
    lost: u64,
    lost_bytes: u64,
    refusals: u64,
    resumed: Vec<Duration>,
    /// The last body of `/-/healthy`.
    health: String,
}

/// Runs the configured number of disk failures.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let harness_options = HarnessOptions {
        disk: Some(TestDisk::make(DISK_BYTES).await?),
        ..HarnessOptions::default()
    };
    let mut harness = FaultHarness::set(options, harness_options).await?;
    let mut stats = LostDiskStats::default();

    for number in 1..=options.count {
        if let Err(error) = lose_disk(&mut harness, &mut stats, outcome).await {
            return Err(harness.keep(error));
        }
        let acked = harness.acked();
        print_progress(
            progress,
            &format!("lost the disk {number} times, {acked} acknowledged"),
        )?;
    }

    let acked_without_storage = harness.test_bed.oracle().power().acked_without_storage();
    harness.finish(outcome, progress).await?;
    stats.resumed.sort();

    outcome.require(acked_without_storage == 0, || {
        format!("{acked_without_storage} items were acknowledged without a disk")
    });
    outcome.figure(format!(
        "the disk was lost {} times with {} unsynced bytes; in the meantime {} requests were \
         throttled and {acked_without_storage} items acknowledged",
        stats.lost, stats.lost_bytes, stats.refusals
    ));
    outcome.figure(format!("/-/healthy returned: {}", stats.health.trim()));
    outcome.figure(format!(
        "time to resume after the disk was back: median {:.2?}, maximum {:.2?}",
        stats
            .resumed
            .get(stats.resumed.len() / 2)
            .copied()
            .unwrap_or_default(),
        stats.resumed.last().copied().unwrap_or_default()
    ));
    Ok(())
}

async fn lose_disk(
    harness: &mut FaultHarness,
    stats: &mut LostDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    harness.wait_for_accepted(BEFORE).await?;
    harness.disk()?.write_unsynced()?;
    harness.test_bed.oracle().power().fail();
    harness.disk()?.cut().await?;
    harness.test_bed.oracle().power().failed();
    // Deliveries that were not recorded on disk are repeated.
    harness.crashed();

    let end = Instant::now() + OUTAGE;
    let mut turn = 0;
    while Instant::now() < end {
        let (response, _) = probe::send_probe(harness, turn).await?;
        match probe::check_refusal(&response) {
            None => stats.refusals += 1,
            // The oracle counts this as acknowledged without a disk.
            Some(_) if matches!(response, SendOutcome::Acked { .. }) => {}
            Some(fault) => outcome.fail(format!("without a disk, {fault}")),
        }
        harness.wait(Duration::from_millis(50)).await?;
        turn += 1;
    }

    let (status, health) = probe::fetch_health(harness).await?;
    outcome.require(status >= 500, || {
        format!("/-/healthy returned {status} {health:?} without a disk")
    });
    stats.health = health;

    harness.crashed();
    harness.disk()?.replace().await?;
    let lost = harness.disk()?.unsynced_lost();
    outcome.require(lost > 0, || {
        "vacuous: nothing was lost with the disk".into()
    });
    stats.lost_bytes += lost;
    stats.lost += 1;
    harness.test_bed.oracle().power().back();

    match probe::wait_for_acceptance(harness, true, RESUME_LIMIT).await? {
        Some(elapsed) => stats.resumed.push(elapsed),
        None => {
            let (_, health) = probe::fetch_health(harness).await?;
            outcome.fail(format!(
                "no data is accepted {RESUME_LIMIT:?} after the disk is back, and /-/healthy \
                 returns {health:?}"
            ));
        }
    }
    Ok(())
}
