//! The scrape benchmark: mock targets, a system under test and a remote write sink.
//!
//! Samples are counted at the targets and at the sink, so that each result shows how many were
//! lost.

mod configuration;
mod gaps;
pub(crate) mod samples;
pub(crate) mod targets;

use std::{path::Path, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    Error, ResourceUsage,
    error::ErrorContext,
    ports,
    process::{ChildProcess, ReadinessCheck},
    sink::CountingSink,
    system::SystemUnderTest,
};
pub(crate) use configuration::alloy;
use targets::MockTargets;

/// Time limit for a system to start on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Time limit for a system to exit. Prometheus flushes for up to a minute.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// Time limit for the backlog to arrive once the sink is back.
const DRAIN_LIMIT: Duration = Duration::from_secs(300);

/// The size and duration of the benchmark.
#[derive(Clone, Copy, Debug)]
pub struct ScrapeOptions {
    /// The number of targets.
    pub targets: usize,
    /// Series per target.
    pub series: usize,
    /// The scrape interval.
    pub interval: Duration,
    /// How long a system runs before it is measured.
    pub warm_up: Duration,
    /// Duration of the measurement.
    pub duration: Duration,
    /// The duration of a sink outage after the measurement. The system is restarted halfway through
    /// it. Zero disables the outage.
    pub outage: Duration,
}

/// The results for one system.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScrapeMeasurements {
    /// Samples that arrived during the measurement.
    pub samples: u64,
    /// Their compressed size in bytes.
    pub bytes: u64,
    /// The system's CPU time during the measurement.
    pub cpu: Duration,
    /// Its resident memory at the end of the warm-up and at the end of the measurement, in bytes.
    pub resident: [u64; 2],
    /// Its peak resident memory over the whole run.
    pub resident_peak: u64,
    /// Samples that the targets served over the whole run.
    pub served: u64,
    /// Samples that arrived over the whole run.
    pub arrived: u64,
}

impl ScrapeMeasurements {
    /// CPU seconds per million samples.
    pub fn cpu_per_million(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.samples.max(1) as f64
    }

    /// Bytes sent per sample.
    pub fn bytes_per_sample(&self) -> f64 {
        self.bytes as f64 / self.samples.max(1) as f64
    }
}

/// Measures one system, which has exclusive use of `directory`.
pub async fn measure(
    options: &ScrapeOptions,
    system: &SystemUnderTest,
    directory: &Path,
) -> Result<ScrapeMeasurements, Error> {
    let addresses = ports::free(3)?;
    let [targets, sink, admin] = addresses[..] else {
        return Err(Error::new("cannot find three free ports"));
    };
    let storage = samples::SeriesStorage::default();
    let targets = MockTargets::start(targets, options.targets, options.series).await?;
    let sink = CountingSink::start(sink, move |body| storage.append(body)).await?;

    let command = configuration::prepare_command(
        system,
        options,
        &targets,
        sink.address(),
        admin,
        directory,
    )?;
    let mut process = ChildProcess::start(command)?;
    let ready = ReadinessCheck::Http {
        address: admin.to_string(),
        path: "/-/ready".to_owned(),
    };
    process.wait_ready(&ready, START_LIMIT).await?;

    sleep(options.warm_up).await;
    let before = (process.usage(), sink.items(), sink.bytes());
    sleep(options.duration).await;
    let after = (process.usage(), sink.items(), sink.bytes());
    let mut measurements = ScrapeMeasurements {
        samples: after.1 - before.1,
        bytes: after.2 - before.2,
        cpu: after.0.cpu.saturating_sub(before.0.cpu),
        resident: [before.0.resident, after.0.resident],
        ..ScrapeMeasurements::default()
    };

    if !options.outage.is_zero() {
        simulate_outage(options, &sink, &mut process, &ready).await?;
    }

    targets.stop();
    wait_for_samples(&targets, &sink).await;
    let ResourceUsage { resident_peak, .. } = process.usage();
    process.terminate(STOP_LIMIT).await?;
    (
        measurements.resident_peak,
        measurements.served,
        measurements.arrived,
    ) = (resident_peak, targets.served(), sink.items());
    Ok(measurements)
}

/// Simulates a sink outage and restarts the system halfway through it.
async fn simulate_outage(
    options: &ScrapeOptions,
    sink: &Arc<CountingSink>,
    process: &mut ChildProcess,
    ready: &ReadinessCheck,
) -> Result<(), Error> {
    sink.refuse(true);
    sleep(options.outage / 2).await;
    process.terminate(STOP_LIMIT).await?;
    process.restart()?;
    process.wait_ready(ready, START_LIMIT).await?;
    sleep(options.outage / 2).await;
    sink.refuse(false);
    Ok(())
}

/// Waits until all served samples have arrived or arrivals stop.
async fn wait_for_samples(targets: &MockTargets, sink: &CountingSink) {
    let deadline = Instant::now() + DRAIN_LIMIT;
    let mut before = 0;
    let mut still = 0;
    // Remote write waits a few seconds for a batch to fill, and backs off for half a minute.
    const STILL_MAX: u32 = 40;
    while Instant::now() < deadline && sink.items() < targets.served() && still < STILL_MAX {
        sleep(Duration::from_secs(1)).await;
        let now = sink.items();
        still = if now == before { still + 1 } else { 0 };
        before = now;
    }
}

/// Recreates a directory as empty.
pub fn fresh(directory: &Path) -> Result<(), Error> {
    if directory.exists() {
        std::fs::remove_dir_all(directory).context(|| format!("empty {}", directory.display()))?;
    }
    std::fs::create_dir_all(directory).context(|| format!("make {}", directory.display()))
}
