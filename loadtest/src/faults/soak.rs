//! Random backend faults and reloads. Memory, open files and threads must not grow.

use std::{io::Write, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::Instant;

use super::{
    FaultOptions, ScenarioOutcome,
    harness::{DESTINATIONS, FaultHarness, HarnessOptions},
};
use crate::{
    Error, HandleCounts,
    backend::{BackendFault, ErrorStatus, RetryHint},
    scenario::print_progress,
};

/// The duration of each fault, in milliseconds.
const FAULT_MILLIS: std::ops::RangeInclusive<u64> = 500..=3000;

/// The interval at which the allowance for duplicates is updated.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The probability that a period starts with a reload.
const RELOADS: f64 = 0.5;

/// The fault-free time before files and threads are counted, at the start and the end.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The allowed increase in files and threads, because the number of backend connections varies.
const HOLDINGS_SLACK: u64 = 32;

/// The reloads and connection resets after the random faults. A leak of one file or thread in each
/// exceeds the slack several times, however short the run is.
const LEAK_ROUNDS: u64 = 4 * HOLDINGS_SLACK;

/// The maximum memory growth during those rounds: 256 KiB for each.
const LEAK_BYTES_MAX: u64 = LEAK_ROUNDS << 18;

/// The minimum run length for checking the memory slope.
const SLOPE_TIME_MIN: Duration = Duration::from_secs(30 * 60);

/// The maximum memory growth in the second half of such a run, in bytes per hour.
const SLOPE_MAX: f64 = 16_777_216.0;

/// The maximum growth from the second to the last quarter of a shorter run.
const STEP_MAX: u64 = 96 << 20;

/// A memory sample.
struct MemorySample {
    at: Duration,
    resident: u64,
}

/// Runs random faults for the configured duration.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut harness = FaultHarness::set(options, HarnessOptions::default()).await?;
    let played = run_faults(options, &mut harness, outcome, progress).await;
    if let Err(error) = played {
        return Err(harness.keep(error));
    }
    harness.finish(outcome, progress).await?;
    Ok(())
}

async fn run_faults(
    options: &FaultOptions,
    harness: &mut FaultHarness,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    harness.wait(SETTLE_TIME).await?;
    let before = HandleCounts::read(harness.test_bed.system().id());
    let start = Instant::now();
    let mut samples = Vec::new();
    let mut periods = 0u64;
    let mut reloads = 0u64;
    let mut reported_minute = 0;
    while start.elapsed() < options.duration {
        for protocol in DESTINATIONS {
            let fault = draw_fault(&mut rng);
            harness.inject(protocol, fault).await?;
            harness.crashed();
        }
        if rng.random_bool(RELOADS) {
            harness.reload()?;
            reloads += 1;
        }
        let period_end = Instant::now() + Duration::from_millis(rng.random_range(FAULT_MILLIS));
        while Instant::now() < period_end {
            harness.wait(POLL_INTERVAL).await?;
            // Lost responses cause duplicates.
            harness.crashed();
        }
        periods += 1;
        samples.push(MemorySample {
            at: start.elapsed(),
            resident: harness.test_bed.usage().resident,
        });
        let minute = start.elapsed().as_secs() / 60;
        if minute > reported_minute {
            reported_minute = minute;
            let acked = harness.acked();
            let queued = harness.test_bed.outstanding();
            print_progress(
                progress,
                &format!("{minute:>4} min  {acked} acknowledged, {queued} queued"),
            )?;
        }
    }
    for protocol in DESTINATIONS {
        harness.inject(protocol, BackendFault::Healthy).await?;
    }
    let drained = |test_bed: &crate::test_bed::TestBed| test_bed.outstanding() < 5000;
    harness.wait_until(Duration::from_secs(60), drained).await?;

    let resident = harness.test_bed.usage().resident;
    for _ in 0..LEAK_ROUNDS {
        for protocol in DESTINATIONS {
            harness
                .inject(protocol, BackendFault::RefuseConnections)
                .await?;
            harness.inject(protocol, BackendFault::Healthy).await?;
        }
        harness.crashed();
        harness.reload_and_wait().await?;
    }
    harness.wait(SETTLE_TIME).await?;

    let growth = harness.test_bed.usage().resident.saturating_sub(resident);
    let summary = format!(
        "memory grew by {} KiB in {LEAK_ROUNDS} further reloads",
        growth >> 10
    );
    outcome.figure(summary.clone());
    outcome.require(growth <= LEAK_BYTES_MAX, || summary);

    let after = HandleCounts::read(harness.test_bed.system().id());
    outcome.figure(format!(
        "{periods} fault periods, {reloads} reloads; files {} then {}, threads {} then {}",
        before.files, after.files, before.threads, after.threads
    ));
    outcome.require(reloads > 0, || "vacuous: nothing was reloaded".into());
    outcome.require(after.files <= before.files + HOLDINGS_SLACK, || {
        format!("open files grew to {} from {}", after.files, before.files)
    });
    outcome.require(after.threads <= before.threads + HOLDINGS_SLACK, || {
        format!("threads grew to {} from {}", after.threads, before.threads)
    });
    evaluate_memory(options, &samples, outcome);
    Ok(())
}

fn draw_fault(rng: &mut StdRng) -> BackendFault {
    let faults = [
        BackendFault::Healthy,
        BackendFault::Healthy,
        BackendFault::Healthy,
        BackendFault::Down,
        BackendFault::RefuseConnections,
        BackendFault::Slow(Duration::from_millis(200)),
        BackendFault::Refuse(ErrorStatus::unavailable(RetryHint::None)),
        BackendFault::Refuse(ErrorStatus::throttled(RetryHint::Seconds(0.3))),
        BackendFault::Reset,
        BackendFault::LoseResponse,
        BackendFault::ResetMidResponse,
    ];
    faults.choose(rng).cloned().unwrap_or(BackendFault::Healthy)
}

fn evaluate_memory(
    options: &FaultOptions,
    samples: &[MemorySample],
    outcome: &mut ScenarioOutcome,
) {
    let quarter = samples.len() / 4;
    if quarter == 0 {
        return outcome.fail("vacuous: the run is too short to check memory");
    }

    let middle = |from: usize| {
        let mut resident: Vec<_> = samples[from..from + quarter]
            .iter()
            .map(|sample| sample.resident)
            .collect();
        resident.sort_unstable();
        resident[resident.len() / 2]
    };
    let second = middle(quarter);
    let last = middle(samples.len() - quarter);
    let slope = fit_slope(&samples[samples.len() / 2..]) * 3600.0;

    outcome.figure(format!(
        "memory {} MiB in the second quarter, {} MiB in the last; slope {:.1} MiB/h in the second \
         half",
        second >> 20,
        last >> 20,
        slope / f64::from(1 << 20)
    ));
    if options.duration >= SLOPE_TIME_MIN {
        outcome.require(slope <= SLOPE_MAX, || {
            format!("memory grows by {slope:.0} bytes an hour")
        });
    } else {
        outcome.require(last <= second + STEP_MAX, || {
            format!("memory grew from {second} to {last} bytes")
        });
    }
}

/// The memory slope in bytes per second, by least squares.
fn fit_slope(samples: &[MemorySample]) -> f64 {
    let count = samples.len() as f64;
    let time = |sample: &MemorySample| sample.at.as_secs_f64();
    let resident = |sample: &MemorySample| sample.resident as f64;
    let mean_time = samples.iter().map(time).sum::<f64>() / count;
    let mean_resident = samples.iter().map(resident).sum::<f64>() / count;
    let mut above = 0.0;
    let mut below = 0.0;
    for sample in samples {
        above += (time(sample) - mean_time) * (resident(sample) - mean_resident);
        below += (time(sample) - mean_time).powi(2);
    }
    if below > 0.0 { above / below } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slope_is_in_bytes_per_second() {
        let samples: Vec<_> = (0..10)
            .map(|second| MemorySample {
                at: Duration::from_secs(second),
                resident: 1000 + 7 * second,
            })
            .collect();
        assert!((fit_slope(&samples) - 7.0).abs() < 1e-9);
        assert_eq!(fit_slope(&samples[..1]), 0.0);
    }
}
