//! `loadtest throughput`

use std::path::PathBuf;

use clap::Args;
use loadtest::{
    Error, scrape,
    system::SystemUnderTest,
    throughput::{self, ThroughputMeasurements, Workload},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// A system, as corten=PATH or alloy=PATH; they are measured in turn.
    #[arg(long, required = true)]
    system: Vec<SystemUnderTest>,
    /// The workloads: tailed (lines from a file), staged (the same through five stages), pushed
    /// (pushed lines) and profiles (pushed profiles).
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "tailed,staged,pushed,profiles"
    )]
    work: Vec<Workload>,
    /// The amount of data, in uncompressed megabytes.
    #[arg(long, default_value_t = 500, value_parser = units::count)]
    megabytes: usize,
    /// Repeats of each measurement.
    #[arg(long, default_value_t = 1, value_parser = units::count)]
    runs: usize,
    /// The working directory. Each system's subdirectory is deleted first.
    #[arg(long, default_value = "/tmp/loadtest-throughput")]
    directory: PathBuf,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        super::print(
            "| work | system | MB per CPU-s | items per CPU-s | MB/s | RSS peak, MiB | sent, MB | given | arrived |\n\
             |---|---|---|---|---|---|---|---|---|",
        )?;
        let mut is_complete = true;
        for work in &self.work {
            for _ in 0..self.runs {
                for system in &self.system {
                    let directory = self.directory.join(system.name().replace(' ', "-"));
                    scrape::fresh(&directory)?;
                    let bytes = self.megabytes as u64 * 1_000_000;
                    let measurements =
                        throughput::measure(*work, bytes, system, &directory).await?;
                    is_complete &= measurements.arrived >= measurements.given;
                    super::print(&format_row(*work, system, &measurements))?;
                }
            }
        }
        Ok(is_complete)
    }
}

fn format_row(
    work: Workload,
    system: &SystemUnderTest,
    measurements: &ThroughputMeasurements,
) -> String {
    let cpu = measurements.usage.cpu.as_secs_f64().max(0.01);
    let megabytes = measurements.bytes as f64 / 1e6;
    format!(
        "| {} | {} | {:.1} | {:.0} | {:.1} | {} | {:.1} | {} | {} |",
        work.name(),
        system.name(),
        megabytes / cpu,
        measurements.given as f64 / cpu,
        megabytes / measurements.time.as_secs_f64().max(0.01),
        measurements.usage.resident_peak >> 20,
        measurements.sent as f64 / 1e6,
        measurements.given,
        measurements.arrived,
    )
}
