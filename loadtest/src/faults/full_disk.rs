//! Another process fills the gateway's disk, and then frees it.
//!
//! While the disk is full, clients get immediate backpressure, the backlog is still delivered, and
//! `/-/healthy` reports the cause. Afterwards, ingestion resumes without a restart.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    FaultOptions, ScenarioOutcome,
    disk::TestDisk,
    harness::{FaultHarness, HarnessOptions},
    probe,
};
use crate::{
    Error,
    backend::BackendFault,
    client::{OtlpProtocol, SendOutcome},
    scenario::print_progress,
};

/// Twice the gateway's reserve of 256 MiB, plus space for RocksDB.
const DISK_BYTES: u64 = 768 << 20;

/// Items to queue before the disk is filled.
const BACKLOG_ITEMS: u64 = 1000;

/// How long the gateway may keep accepting data into preallocated space.
const FULL_LIMIT: Duration = Duration::from_secs(20);

/// The maximum free space on the full disk. The gateway frees some in the meantime.
const FREE_MAX: u64 = 64 << 20;

/// The maximum latency of a refusal.
const REFUSAL_LIMIT: Duration = Duration::from_secs(1);

/// The number of refusals checked per cycle.
const REFUSALS: usize = 12;

/// The timeout for delivering the backlog while the disk is full.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);

/// The timeout for ingestion to resume after space is freed.
const RESUME_LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct FullDiskStats {
    cycles: u64,
    refusals: u64,
    drained: u64,
    resumed: Vec<Duration>,
    slowest_refusal: Duration,
}

/// Runs the configured number of fill and free cycles.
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
    let mut tally = FullDiskStats::default();
    for number in 1..=options.count {
        if let Err(error) = cycle(&mut rig, &mut tally, outcome).await {
            return Err(rig.keep(error));
        }
        if number % 10 == 0 {
            let acked = rig.acked();
            print_progress(
                progress,
                &format!("full {number} times, {acked} acknowledged"),
            )?;
        }
    }
    let refused = rig.test_bed.sent().refusals;
    rig.finish(outcome, progress).await?;
    tally.resumed.sort();
    outcome.figure(format!(
        "the disk was full {} times; {refused} load requests and {} probes were throttled, the \
         slowest refusal took {:.2?}",
        tally.cycles, tally.refusals, tally.slowest_refusal
    ));
    outcome.figure(format!(
        "{} queued items were delivered while it was full; time to resume after space was \
         freed: median {:.2?}, maximum {:.2?}",
        tally.drained,
        tally
            .resumed
            .get(tally.resumed.len() / 2)
            .copied()
            .unwrap_or_default(),
        tally.resumed.last().copied().unwrap_or_default()
    ));
    let slowest = tally.slowest_refusal;
    outcome.require(!options.checks_timing || slowest <= REFUSAL_LIMIT, || {
        format!("a refusal took {slowest:.2?} when the disk was full")
    });
    outcome.require(refused > 0, || {
        "vacuous: the load was never throttled".into()
    });
    outcome.require(tally.drained > 0, || "vacuous: nothing was queued".into());
    Ok(())
}

async fn cycle(
    rig: &mut FaultHarness,
    tally: &mut FullDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    rig.inject(OtlpProtocol::Http, BackendFault::Down).await?;
    rig.crashed();
    rig.wait_for_accepted(BACKLOG_ITEMS).await?;
    rig.disk()?.fill()?;
    let free = rig.disk()?.free_bytes()?;
    outcome.require(free < FREE_MAX, || {
        format!("vacuous: {free} bytes are free")
    });
    if probe::until_taken(rig, false, FULL_LIMIT).await?.is_none() {
        outcome.fail(format!(
            "data is still accepted {FULL_LIMIT:?} after the disk was filled"
        ));
    }
    for turn in 0..REFUSALS {
        let (answer, took) = probe::answer(rig, turn).await?;
        tally.refusals += 1;
        tally.slowest_refusal = tally.slowest_refusal.max(took);
        // Delivery would free space, but the backend is down.
        if let Some(fault) = probe::fault_of_refusal(&answer) {
            outcome.fail(format!("with the disk full, {fault}"));
        }
    }
    let (status, words) = probe::health(rig).await?;
    // The message comes from the WAL, or from the operating system if a write failed.
    let says_why = words.contains("full") || words.contains("No space left");
    outcome.require(status >= 500 && says_why, || {
        format!("/-/healthy returned {status} {words:?} with the disk full")
    });
    drain(rig, tally, outcome).await?;

    rig.disk()?.free()?;
    match probe::until_taken(rig, true, RESUME_LIMIT).await? {
        Some(took) => tally.resumed.push(took),
        None => outcome.fail(format!(
            "no data is accepted {RESUME_LIMIT:?} after space was freed"
        )),
    }
    tally.cycles += 1;
    Ok(())
}

/// Restores the backend while the disk is still full, and checks that the backlog arrives.
async fn drain(
    rig: &mut FaultHarness,
    tally: &mut FullDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let queued = rig.test_bed.outstanding();
    rig.inject(OtlpProtocol::Http, BackendFault::Healthy)
        .await?;
    let start = Instant::now();
    let drained = rig
        .wait_until(DRAIN_LIMIT, |test_bed| test_bed.outstanding() == 0)
        .await?;
    // Requests in flight can still add to the backlog.
    tally.drained += queued;
    outcome.require(drained, || {
        let left = rig.test_bed.outstanding();
        format!("of {queued} queued items {left} did not arrive with the disk full")
    });
    let (answer, _) = probe::answer(rig, 0).await?;
    outcome.require(!matches!(answer, SendOutcome::Acked { .. }), || {
        format!("vacuous: data was accepted {:?} later", start.elapsed())
    });
    Ok(())
}
