//! A slow disk: many short stalls followed by a long one.
//!
//! Acknowledgements must wait only as long as the disk does, memory must not grow, and excess
//! requests must be throttled, not dropped.

use std::{io::Write, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    FaultOptions, ScenarioOutcome,
    disk::TestDisk,
    harness::{FaultHarness, HarnessOptions},
};
use crate::{Error, fetch, scenario::print_progress};

/// The disk size.
const DISK_BYTES: u64 = 2 << 30;

/// A stall, and the pause after it.
const STALL: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(30);

/// The long stall, which is shorter than the clients' timeout.
const LONG_STALL: Duration = Duration::from_secs(4);

/// The maximum to which it is extended if the clients are too slow to exhaust the memory budget.
const STALL_MAX: Duration = Duration::from_secs(7);

/// The time allowed for responses in flight to arrive.
const SETTLED: Duration = Duration::from_secs(2);

/// A small memory budget, so that the gateway must throttle.
const MEMORY_BUDGET: &str = "--memory.budget=2MiB";

/// The maximum memory growth beyond that budget, for RocksDB's write buffer and the read buffers.
const GROWTH_MAX: u64 = 192 << 20;

/// The warm-up before the first stall.
const BEFORE: Duration = Duration::from_secs(2);

/// Requests in flight for each sender and signal, which is several times the budget.
const IN_FLIGHT: usize = 192;

/// Runs the configured number and duration of stalls.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let parts = HarnessOptions {
        disk: Some(TestDisk::make(DISK_BYTES).await?),
        arguments: vec![MEMORY_BUDGET.into()],
        in_flight: Some(IN_FLIGHT),
    };
    let mut harness = FaultHarness::set(options, parts).await?;
    let played = run_stalls(options, &mut harness, outcome, progress).await;
    if let Err(error) = played {
        return Err(harness.keep(error));
    }
    let refusals = harness.test_bed.sent().refusals;
    harness.finish(outcome, progress).await?;
    outcome.figure(format!("{refusals} requests were throttled"));
    outcome.require(refusals > 0, || "vacuous: nothing was throttled".into());
    Ok(())
}

async fn run_stalls(
    options: &FaultOptions,
    harness: &mut FaultHarness,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    harness.wait(BEFORE).await?;
    let before = harness.test_bed.usage();

    let mut stalls = 0u64;
    let mut stalled = Duration::ZERO;
    let mut longest = Duration::ZERO;
    for number in 1..=options.count {
        let end = Instant::now() + options.duration;
        while Instant::now() < end {
            stalled += stall_disk(harness, STALL).await?;
            stalls += 1;
            harness.wait(PAUSE).await?;
        }
        let (elapsed, meanwhile) = long_stall(harness).await?;
        stalls += 1;
        stalled += elapsed;
        longest = longest.max(elapsed);
        outcome.require(meanwhile == 0, || {
            format!("{meanwhile} items were acknowledged while nothing could be written")
        });
        print_progress(
            progress,
            &format!("stall {number} of {elapsed:.2?} is over"),
        )?;
        harness.wait_for_accepted(1).await?;
    }

    let after = harness.test_bed.usage();
    let growth = after.resident.saturating_sub(before.resident) >> 20;
    let latency = |share| {
        let gauges = harness.scenario.traffic.signals.iter();
        gauges
            .map(|signal| harness.test_bed.gauge(*signal).latency().quantile(share))
            .max()
            .unwrap_or_default()
    };
    outcome.figure(format!(
        "{stalls} stalls, {stalled:.1?} in total, longest {longest:.2?}; acknowledgement \
         latency: median {:.2?}, p99 {:.2?}",
        latency(0.5),
        latency(0.99)
    ));
    outcome.figure(format!(
        "memory {} MiB before, {} MiB after, {} MiB at most",
        before.resident >> 20,
        after.resident >> 20,
        after.resident_peak >> 20
    ));
    outcome.require(longest >= LONG_STALL, || {
        "vacuous: the disk did not stall".into()
    });
    outcome.require(after.resident_peak < before.resident + GROWTH_MAX, || {
        format!("memory grew by {growth} MiB with a slow disk")
    });
    Ok(())
}

/// Runs the long stall, and returns its duration and the items acknowledged during it. Fails if the
/// admin server stops responding.
async fn long_stall(harness: &FaultHarness) -> Result<(Duration, u64), Error> {
    let meanwhile = async {
        let start = Instant::now();
        let refusals = harness.test_bed.sent().refusals;
        // Data that was synced before the stall can still be acknowledged.
        sleep(SETTLED).await;
        let acked = harness.acked();
        sleep(LONG_STALL - SETTLED).await;
        fetch::get(&harness.test_bed.wiring().admin.to_string(), "/metrics").await?;
        while harness.test_bed.sent().refusals == refusals && start.elapsed() < STALL_MAX {
            sleep(PAUSE).await;
        }
        Ok((start.elapsed(), harness.acked() - acked))
    };
    harness.disk()?.stall(meanwhile).await?
}

/// Stalls the disk for `time`, and returns the actual duration.
async fn stall_disk(harness: &mut FaultHarness, time: Duration) -> Result<Duration, Error> {
    let start = Instant::now();
    harness.disk()?.stall(sleep(time)).await?;
    harness.wait(Duration::ZERO).await?;
    Ok(start.elapsed())
}
