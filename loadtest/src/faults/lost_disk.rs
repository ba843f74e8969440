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
const AWAY: Duration = Duration::from_secs(2);

/// The timeout for ingestion to resume after the disk is back.
const RESUME_LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct LostDiskStats {
    lost: u64,
    lost_bytes: u64,
    refusals: u64,
    resumed: Vec<Duration>,
    /// The last body of `/-/healthy`.
    words: String,
}

/// Runs the configured number of disk failures.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let parts = HarnessOptions {
        disk: Some(TestDisk::make(DISK_BYTES).await?),
        ..HarnessOptions::default()
    };
    let mut rig = FaultHarness::set(options, parts).await?;
    let mut tally = LostDiskStats::default();
    for number in 1..=options.count {
        if let Err(error) = lose(&mut rig, &mut tally, outcome).await {
            return Err(rig.keep(error));
        }
        let acked = rig.acked();
        print_progress(
            progress,
            &format!("lost the disk {number} times, {acked} acknowledged"),
        )?;
    }
    let acked_without_storage = rig.test_bed.oracle().power().acked_without_storage();
    rig.finish(outcome, progress).await?;
    tally.resumed.sort();
    outcome.require(acked_without_storage == 0, || {
        format!("{acked_without_storage} items were acknowledged without a disk")
    });
    outcome.figure(format!(
        "the disk was lost {} times with {} unsynced bytes; in the meantime {} requests were \
         throttled and {acked_without_storage} items acknowledged",
        tally.lost, tally.lost_bytes, tally.refusals
    ));
    outcome.figure(format!("/-/healthy returned: {}", tally.words.trim()));
    outcome.figure(format!(
        "time to resume after the disk was back: median {:.2?}, maximum {:.2?}",
        tally
            .resumed
            .get(tally.resumed.len() / 2)
            .copied()
            .unwrap_or_default(),
        tally.resumed.last().copied().unwrap_or_default()
    ));
    Ok(())
}

async fn lose(
    rig: &mut FaultHarness,
    tally: &mut LostDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    rig.wait_for_accepted(BEFORE).await?;
    rig.disk()?.write_unsynced()?;
    rig.test_bed.oracle().power().fail();
    rig.disk()?.cut().await?;
    rig.test_bed.oracle().power().failed();
    // Deliveries that were not recorded on disk are repeated.
    rig.crashed();
    let end = Instant::now() + AWAY;
    let mut turn = 0;
    while Instant::now() < end {
        let (answer, _) = probe::answer(rig, turn).await?;
        match probe::fault_of_refusal(&answer) {
            None => tally.refusals += 1,
            // The oracle counts this as acknowledged without a disk.
            Some(_) if matches!(answer, SendOutcome::Acked { .. }) => {}
            Some(fault) => outcome.fail(format!("without a disk, {fault}")),
        }
        rig.wait(Duration::from_millis(50)).await?;
        turn += 1;
    }
    let (status, words) = probe::health(rig).await?;
    outcome.require(status >= 500, || {
        format!("/-/healthy returned {status} {words:?} without a disk")
    });
    tally.words = words;
    rig.crashed();
    rig.disk()?.replace().await?;
    let lost = rig.disk()?.unsynced_lost();
    outcome.require(lost > 0, || {
        "vacuous: nothing was lost with the disk".into()
    });
    tally.lost_bytes += lost;
    tally.lost += 1;
    rig.test_bed.oracle().power().back();
    match probe::until_taken(rig, true, RESUME_LIMIT).await? {
        Some(took) => tally.resumed.push(took),
        None => {
            let (_, words) = probe::health(rig).await?;
            outcome.fail(format!(
                "no data is accepted {RESUME_LIMIT:?} after the disk is back, and /-/healthy \
                 returns {words:?}"
            ));
        }
    }
    Ok(())
}
