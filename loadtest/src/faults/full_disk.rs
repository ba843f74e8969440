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
    let harness_options = HarnessOptions {
        disk: Some(TestDisk::make(DISK_BYTES).await?),
        ..HarnessOptions::default()
    };
    let mut harness = FaultHarness::set(options, harness_options).await?;
    let mut stats = FullDiskStats::default();

    for number in 1..=options.count {
        if let Err(error) = fill_and_free_disk(&mut harness, &mut stats, outcome).await {
            return Err(harness.keep(error));
        }
        if number % 10 == 0 {
            let acked = harness.acked();
            print_progress(
                progress,
                &format!("full {number} times, {acked} acknowledged"),
            )?;
        }
    }

    let refused = harness.test_bed.sent().refusals;
    harness.finish(outcome, progress).await?;
    stats.resumed.sort();
    outcome.figure(format!(
        "the disk was full {} times; {refused} load requests and {} probes were throttled, the \
         slowest refusal took {:.2?}",
        stats.cycles, stats.refusals, stats.slowest_refusal
    ));
    outcome.figure(format!(
        "{} queued items were delivered while it was full; time to resume after space was \
         freed: median {:.2?}, maximum {:.2?}",
        stats.drained,
        stats
            .resumed
            .get(stats.resumed.len() / 2)
            .copied()
            .unwrap_or_default(),
        stats.resumed.last().copied().unwrap_or_default()
    ));

    let slowest = stats.slowest_refusal;
    outcome.require(!options.checks_timing || slowest <= REFUSAL_LIMIT, || {
        format!("a refusal took {slowest:.2?} when the disk was full")
    });
    outcome.require(refused > 0, || {
        "vacuous: the load was never throttled".into()
    });
    outcome.require(stats.drained > 0, || "vacuous: nothing was queued".into());
    Ok(())
}

async fn fill_and_free_disk(
    harness: &mut FaultHarness,
    stats: &mut FullDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    harness
        .inject(OtlpProtocol::Http, BackendFault::Down)
        .await?;
    harness.crashed();
    harness.wait_for_accepted(BACKLOG_ITEMS).await?;
    harness.disk()?.fill()?;
    let free = harness.disk()?.free_bytes()?;
    outcome.require(free < FREE_MAX, || {
        format!("vacuous: {free} bytes are free")
    });
    if probe::wait_for_acceptance(harness, false, FULL_LIMIT)
        .await?
        .is_none()
    {
        outcome.fail(format!(
            "data is still accepted {FULL_LIMIT:?} after the disk was filled"
        ));
    }
    for turn in 0..REFUSALS {
        let (response, elapsed) = probe::send_probe(harness, turn).await?;
        stats.refusals += 1;
        stats.slowest_refusal = stats.slowest_refusal.max(elapsed);
        // Delivery would free space, but the backend is down.
        if let Some(fault) = probe::check_refusal(&response) {
            outcome.fail(format!("with the disk full, {fault}"));
        }
    }
    let (status, body) = probe::fetch_health(harness).await?;
    // The message comes from the WAL, or from the operating system if a write failed.
    let names_cause = body.contains("full") || body.contains("No space left");
    outcome.require(status >= 500 && names_cause, || {
        format!("/-/healthy returned {status} {body:?} with the disk full")
    });
    drain_queue(harness, stats, outcome).await?;

    harness.disk()?.free()?;
    match probe::wait_for_acceptance(harness, true, RESUME_LIMIT).await? {
        Some(elapsed) => stats.resumed.push(elapsed),
        None => outcome.fail(format!(
            "no data is accepted {RESUME_LIMIT:?} after space was freed"
        )),
    }
    stats.cycles += 1;
    Ok(())
}

/// Restores the backend while the disk is still full, and checks that the backlog arrives.
async fn drain_queue(
    harness: &mut FaultHarness,
    stats: &mut FullDiskStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let queued = harness.test_bed.outstanding();
    harness
        .inject(OtlpProtocol::Http, BackendFault::Healthy)
        .await?;
    let start = Instant::now();
    let drained = harness
        .wait_until(DRAIN_LIMIT, |test_bed| test_bed.outstanding() == 0)
        .await?;
    // Requests in flight can still add to the backlog.
    stats.drained += queued;
    outcome.require(drained, || {
        let left = harness.test_bed.outstanding();
        format!("of {queued} queued items {left} did not arrive with the disk full")
    });
    let (response, _) = probe::send_probe(harness, 0).await?;
    outcome.require(!matches!(response, SendOutcome::Acked { .. }), || {
        format!("vacuous: data was accepted {:?} later", start.elapsed())
    });
    Ok(())
}
