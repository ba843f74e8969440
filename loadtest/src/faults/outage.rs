//! A long backend outage under load, with kills during it.
//!
//! The backlog must stay on disk with little overhead, memory must stay flat, the other backend
//! must be unaffected, and delivery must catch up afterwards.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    FaultOptions, ScenarioOutcome, disk,
    harness::{FaultHarness, HarnessOptions, READY_LIMIT},
};
use crate::{
    Error, backend::BackendFault, client::OtlpProtocol, scenario::print_progress, test_bed::TestBed,
};

/// The warm-up before the outage, so that the memory baseline is taken under load.
const BEFORE: Duration = Duration::from_secs(3);

/// The maximum memory growth during the outage. It covers RocksDB's write buffer and the read
/// buffers, which fill early and then stay constant.
const GROWTH_MAX: u64 = 192 << 20;

/// The maximum disk usage per queued byte.
const AMPLIFICATION_MAX: f64 = 1.15;

/// The minimum backlog for checking disk usage, because log files are 64 MiB even when nearly
/// empty.
const BACKLOG_MIN: u64 = 512 << 20;

/// Further samples of the disk usage, of which the smallest counts. The input and output files of a
/// compaction coexist for a few seconds.
const DISK_SAMPLES: usize = 40;

/// The maximum lag of the other backend, as time at the ingestion rate.
const LAG_MAX: Duration = Duration::from_secs(5);

/// The minimum ratio of drain rate to ingestion rate, for a large enough backlog.
const DRAIN_MIN: f64 = 3.0;

/// The timeout for catching up, as a multiple of the outage.
const CATCH_UP: u32 = 4;

/// The sampling interval for memory and lag.
const SAMPLE: Duration = Duration::from_millis(250);

struct OutagePeaks {
    resident: u64,
    lag: u64,
    disk: u64,
}

/// Stops the HTTP backend for the configured duration, and kills the gateway the configured number
/// of times.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut harness = FaultHarness::set(options, HarnessOptions::default()).await?;
    let played = run_outage(options, &mut harness, outcome, progress).await;
    if let Err(error) = played {
        return Err(harness.keep(error));
    }
    harness.finish(outcome, progress).await?;
    Ok(())
}

async fn run_outage(
    options: &FaultOptions,
    harness: &mut FaultHarness,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    harness.wait(BEFORE).await?;
    let resident = harness.test_bed.usage().resident;
    let acked = harness.acked();
    let sent = harness.test_bed.sent();
    let disk_before = disk::allocated_bytes(harness.storage());

    harness
        .inject(OtlpProtocol::Http, BackendFault::Down)
        .await?;
    harness.crashed();
    let parts = options.count + 1;
    let part = options.duration / u32::try_from(parts).unwrap_or(u32::MAX);
    let mut seen = sample_peaks(harness, part).await?;
    for _ in 1..parts {
        harness.test_bed.system().kill().await?;
        harness.crashed();
        harness.test_bed.system().restart()?;
        let ready = harness.test_bed.wait_ready(READY_LIMIT).await?;
        let queued = harness
            .test_bed
            .oracle()
            .outstanding(OtlpProtocol::Http.as_str());
        print_progress(
            progress,
            &format!("killed, and ready after {ready:.2?} with {queued} items queued"),
        )?;
        // Clients retry in a burst after the restart, which must not count as lag.
        harness.wait(BEFORE.min(part / 2)).await?;
        let later = sample_peaks(harness, part).await?;
        seen = OutagePeaks {
            resident: seen.resident.max(later.resident),
            lag: seen.lag.max(later.lag),
            disk: later.disk,
        };
    }

    let now = harness.test_bed.sent();
    let queued = harness.acked() - acked;
    let bytes = now.bytes - sent.bytes;
    if bytes >= BACKLOG_MIN {
        for _ in 0..DISK_SAMPLES {
            seen.disk = seen.disk.min(sample_peaks(harness, SAMPLE).await?.disk);
        }
    }
    evaluate_outage(
        options,
        outcome,
        &seen,
        resident,
        (queued, bytes, disk_before),
    );
    check_isolation(harness, outcome).await?;
    catch_up(options, harness, outcome).await
}

/// Checks that, while one backend is still down, new data is accepted and the other backend stores
/// as many items as were acknowledged. It compares counts, so it also holds on a busy host.
async fn check_isolation(
    harness: &mut FaultHarness,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    harness.wait_for_accepted(1).await?;

    let goal = harness.acked();
    let stored = |test_bed: &TestBed| {
        let acknowledged = test_bed.sent().acked;
        acknowledged.saturating_sub(test_bed.oracle().outstanding(OtlpProtocol::Grpc.as_str()))
    };
    let is_isolated = harness
        .wait_until(READY_LIMIT, |test_bed| stored(test_bed) >= goal)
        .await?;
    outcome.require(is_isolated, || {
        format!(
            "the other backend stored {} of {goal} items during the outage",
            stored(&harness.test_bed)
        )
    });
    Ok(())
}

/// Samples memory, lag and disk usage for part of the outage.
async fn sample_peaks(harness: &mut FaultHarness, time: Duration) -> Result<OutagePeaks, Error> {
    let end = Instant::now() + time;
    let mut resident = 0;
    let mut lag = 0;
    while Instant::now() < end {
        harness.wait(SAMPLE).await?;
        resident = harness.test_bed.usage().resident.max(resident);
        let behind = harness
            .test_bed
            .oracle()
            .outstanding(OtlpProtocol::Grpc.as_str());
        lag = behind.max(lag);
    }
    let disk = disk::allocated_bytes(harness.storage());
    Ok(OutagePeaks {
        resident,
        lag,
        disk,
    })
}

fn evaluate_outage(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    seen: &OutagePeaks,
    resident: u64,
    (queued, bytes, disk_before): (u64, u64, u64),
) {
    outcome.require(queued > 0, || "vacuous: nothing was queued".into());
    let grown = seen.disk.saturating_sub(disk_before);
    let amplification = grown as f64 / bytes as f64;

    outcome.figure(format!(
        "down for {:?}: {queued} items of {} MB queued, {} MB more on disk ({amplification:.2})",
        options.duration,
        bytes / 1_000_000,
        grown / 1_000_000
    ));
    outcome.figure(format!(
        "memory {} MiB before, {} MiB at most meanwhile; the other backend was {} items behind at \
         most",
        resident >> 20,
        seen.resident >> 20,
        seen.lag
    ));

    outcome.require(seen.resident < resident + GROWTH_MAX, || {
        format!("memory grew from {resident} to {} bytes", seen.resident)
    });
    let lag_max = options.rate * 3.0 * LAG_MAX.as_secs_f64();
    outcome.require(
        !options.checks_timing || (seen.lag as f64) < lag_max,
        || format!("the other backend was {} items behind", seen.lag),
    );
    if bytes >= BACKLOG_MIN {
        outcome.require(amplification <= AMPLIFICATION_MAX, || {
            format!("{amplification:.2} bytes on disk for each byte queued")
        });
    }
}

/// Restores the backend, and checks that the backlog drains while the load continues.
async fn catch_up(
    options: &FaultOptions,
    harness: &mut FaultHarness,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let name = OtlpProtocol::Http.as_str();
    let backlog = harness.test_bed.oracle().outstanding(name);
    let before = harness.test_bed.backend(OtlpProtocol::Http)?.counts().items;
    let start = Instant::now();
    let acked = harness.acked();

    harness
        .inject(OtlpProtocol::Http, BackendFault::Healthy)
        .await?;
    // The amount that is normally in flight.
    let little = (options.rate * 3.0 / 2.0) as u64;
    let caught_up = move |test_bed: &TestBed| test_bed.oracle().outstanding(name) <= little;
    let limit = options.duration * CATCH_UP + READY_LIMIT;
    let caught_up = harness.wait_until(limit, caught_up).await?;

    let elapsed = start.elapsed().as_secs_f64();
    let delivered = harness.test_bed.backend(OtlpProtocol::Http)?.counts().items - before;
    let ingested = harness.acked() - acked;
    let ratio = delivered as f64 / (ingested as f64).max(1.0);

    outcome.figure(format!(
        "caught up {backlog} items in {elapsed:.1} s: delivered {:.0} items/s while {:.0} came in \
         ({ratio:.1} times)",
        delivered as f64 / elapsed,
        ingested as f64 / elapsed
    ));
    outcome.require(caught_up, || {
        format!("it did not catch up within {limit:?}")
    });
    if backlog as f64 > options.rate * 3.0 * 60.0 {
        outcome.require(ratio >= DRAIN_MIN, || {
            format!("the backlog shrinks at only {ratio:.1} times the rate of the load")
        });
    }
    Ok(())
}
