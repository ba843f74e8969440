//! Compares the gateway with the fastest other program for each workload in one run, and reports
//! ratios.
//!
//! The other programs are executables in a directory, named as in [`PeerProgram`]. Rows for missing
//! programs are omitted.

mod otlp;
mod row;

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ValueEnum;

pub use row::{ComparisonRow, MeasurementUnit, markdown};

use crate::{
    Error,
    error::ErrorContext,
    scenario::print_progress,
    scrape,
    system::{SystemKind, SystemUnderTest},
    throughput,
};

/// Uncompressed profile bytes per run, which take a few seconds to process.
const PROFILE_BYTES: u64 = 600_000_000;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// OTLP with and without a WAL.
    Otlp,
    /// OTLP forwarded to the owning node.
    Cluster,
    /// Pushed profiles.
    Profiles,
    /// 200 targets of 1,000 series every 15 s.
    Scrape,
    /// 1,000 targets of 1,000 series every 30 s.
    Million,
}

/// A program to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerProgram {
    /// `df_engine`
    Dataflow,
    /// `otelcol`
    Collector,
    /// `vmagent`
    Vmagent,
    /// `alloy`
    Alloy,
}

/// The options of a comparison.
#[derive(Clone, Debug)]
pub struct ComparisonOptions {
    /// The gateway's executable.
    pub gateway: PathBuf,
    /// This program's executable, which provides the bare server.
    pub loadtest: PathBuf,
    /// The directory with the other programs.
    pub folder: PathBuf,
    /// Repetitions per measurement. Scrape workloads take minutes and run once.
    pub repeats: usize,
    /// The duration of each OTLP load.
    pub duration: Duration,
}

impl PeerProgram {
    /// All programs.
    pub const ALL: [Self; 4] = [Self::Dataflow, Self::Collector, Self::Vmagent, Self::Alloy];

    /// Returns the executable's file name.
    pub fn file(self) -> &'static str {
        match self {
            Self::Dataflow => "df_engine",
            Self::Collector => "otelcol",
            Self::Vmagent => "vmagent",
            Self::Alloy => "alloy",
        }
    }

    /// Returns the executable's path, if it exists in `directory`.
    pub fn find(self, directory: &Path) -> Option<PathBuf> {
        Some(directory.join(self.file())).filter(|path| path.is_file())
    }
}

/// Measures one workload and writes each result to `progress`.
pub async fn measure(
    work: Workload,
    options: &ComparisonOptions,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<ComparisonRow>, Error> {
    match work {
        Workload::Otlp => otlp::compare_forwarding(options, progress).await,
        Workload::Cluster => otlp::compare_cluster(options, progress).await,
        Workload::Profiles => compare_profiles(options, progress).await,
        Workload::Scrape => compare_scraping(options, 200, Duration::from_secs(15), progress).await,
        Workload::Million => {
            compare_scraping(options, 1000, Duration::from_secs(30), progress).await
        }
    }
}

/// Returns the gateway and the other program, if that is installed.
fn find_systems(
    options: &ComparisonOptions,
    program: PeerProgram,
    kind: SystemKind,
) -> Option<[SystemUnderTest; 2]> {
    let ours = SystemUnderTest {
        kind: SystemKind::Corten,
        program: options.gateway.clone(),
    };
    let program = program.find(&options.folder)?;
    Some([ours, SystemUnderTest { kind, program }])
}

fn create_directory() -> Result<tempfile::TempDir, Error> {
    tempfile::tempdir().context(|| "create a temporary directory".to_owned())
}

/// Fails if items were lost, which invalidates the measurement.
fn check_complete(system: &SystemUnderTest, given: u64, arrived: u64) -> Result<(), Error> {
    if arrived >= given {
        Ok(())
    } else {
        Err(Error::new(format!(
            "{} delivered {arrived} of {given} items",
            system.name()
        )))
    }
}

async fn compare_profiles(
    options: &ComparisonOptions,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<ComparisonRow>, Error> {
    let Some(systems) = find_systems(options, PeerProgram::Alloy, SystemKind::Alloy) else {
        return Ok(Vec::new());
    };
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..options.repeats {
        for (system, rates) in systems.iter().zip(&mut rates) {
            let work = throughput::Workload::Profiles;
            let directory = create_directory()?;
            let measurements =
                throughput::measure(work, PROFILE_BYTES, system, directory.path()).await?;
            check_complete(system, measurements.given, measurements.arrived)?;
            let rate = measurements.given as f64 / measurements.usage.cpu.as_secs_f64().max(0.01);
            let name = system.name();
            print_progress(progress, &format!("profiles {name}: {rate:.0} per core"))?;
            rates.push(rate);
        }
    }
    Ok(vec![
        ComparisonRow::new("profiles", MeasurementUnit::Rate, &rates[0])
            .compared_with("Alloy", &rates[1]),
    ])
}

async fn compare_scraping(
    options: &ComparisonOptions,
    targets: usize,
    interval: Duration,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<ComparisonRow>, Error> {
    let Some(systems) = find_systems(options, PeerProgram::Vmagent, SystemKind::Vmagent) else {
        return Ok(Vec::new());
    };
    let load = scrape::ScrapeOptions {
        targets,
        series: 1000,
        interval,
        warm_up: Duration::from_secs(45),
        duration: Duration::from_secs(60),
        outage: Duration::ZERO,
    };

    let work = format!("scraping {targets} × 1,000 series");
    let mut peaks = Vec::new();
    let mut rates = Vec::new();
    for system in &systems {
        let measurements = scrape::measure(&load, system, create_directory()?.path()).await?;
        check_complete(system, measurements.served, measurements.arrived)?;
        let peak = measurements.resident_peak as f64 / f64::from(1 << 20);
        print_progress(
            progress,
            &format!("{work} {}: {peak:.0} MiB", system.name()),
        )?;
        peaks.push(peak);
        rates.push(1e6 / measurements.cpu_per_million());
    }

    let row = |work: &str, unit, measurements: &[f64]| {
        ComparisonRow::new(work, unit, &measurements[..1])
            .compared_with("vmagent", &measurements[1..])
    };
    Ok(vec![
        row(
            &format!("{work}, peak memory"),
            MeasurementUnit::Mebibytes,
            &peaks,
        ),
        row(&work, MeasurementUnit::Rate, &rates),
    ])
}
