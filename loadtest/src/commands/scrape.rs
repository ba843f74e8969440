//! `loadtest scrape`

use std::{path::PathBuf, time::Duration};

use clap::Args;
use loadtest::{
    Error,
    scrape::{self, ScrapeMeasurements, ScrapeOptions},
    system::SystemUnderTest,
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// A system, as corten=PATH, alloy=PATH, prometheus=PATH or vmagent=PATH; they are measured one
    /// after the other.
    #[arg(long, required = true)]
    system: Vec<SystemUnderTest>,
    /// Targets.
    #[arg(long, default_value_t = 200, value_parser = units::count)]
    targets: usize,
    /// Series per target.
    #[arg(long, default_value_t = 1000, value_parser = units::count)]
    series: usize,
    /// The scrape interval.
    #[arg(long, default_value = "15s", value_parser = units::duration)]
    interval: Duration,
    /// How long a system runs before it is measured.
    #[arg(long, default_value = "45s", value_parser = units::duration)]
    warm_up: Duration,
    /// Duration of the measurement.
    #[arg(long, default_value = "60s", value_parser = units::duration)]
    duration: Duration,
    /// The duration of a sink outage after the measurement, with a restart of the system halfway
    /// through. 0s skips it.
    #[arg(long, default_value = "0s", value_parser = units::duration)]
    outage: Duration,
    /// The working directory. Each system's subdirectory is deleted first.
    #[arg(long, default_value = "/tmp/loadtest-scrape")]
    directory: PathBuf,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let options = ScrapeOptions {
            targets: self.targets,
            series: self.series,
            interval: self.interval,
            warm_up: self.warm_up,
            duration: self.duration,
            outage: self.outage,
        };
        super::print(
            "| system | CPU-s per million | bytes per sample | RSS at start, MiB | RSS at end | \
             RSS peak | samples measured | shown | arrived |\n|---|---|---|---|---|---|---|---|---|",
        )?;
        let mut is_good = true;
        for system in &self.system {
            let directory = self.directory.join(system.name().replace(' ', "-"));
            scrape::fresh(&directory)?;
            let measurements = scrape::measure(&options, system, &directory).await?;
            is_good &= measurements.samples > 0;
            super::print(&format_row(system.name(), &measurements))?;
        }
        Ok(is_good)
    }
}

fn format_row(name: &str, measurements: &ScrapeMeasurements) -> String {
    let mib = |bytes: u64| bytes >> 20;
    let [start, end] = measurements.resident.map(mib);
    format!(
        "| {name} | {:.2} | {:.2} | {start} | {end} | {} | {} | {} | {} |",
        measurements.cpu_per_million(),
        measurements.bytes_per_sample(),
        mib(measurements.resident_peak),
        measurements.samples,
        measurements.served,
        measurements.arrived,
    )
}
