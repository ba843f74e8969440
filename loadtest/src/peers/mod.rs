//! Compares the gateway with the fastest other program for each workload in one run, and reports
//! ratios.
//!
//! The other programs are executables in a directory, named as in [`Program`]. Rows for missing
//! programs are omitted.

mod otlp;
mod row;

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ValueEnum;

pub use row::{Row, Unit, markdown};

use crate::{
    Error,
    error::Context,
    scenario::print_progress,
    scrape,
    system::{Kind, System},
    throughput,
};

/// Uncompressed profile bytes per run, which take a few seconds to process.
const PROFILE_BYTES: u64 = 600_000_000;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Work {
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
pub enum Program {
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
pub struct Options {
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

impl Program {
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

    /// Returns the executable's path, if it exists in `folder`.
    pub fn find(self, folder: &Path) -> Option<PathBuf> {
        Some(folder.join(self.file())).filter(|path| path.is_file())
    }
}

/// Measures one workload and writes each result to `progress`.
pub async fn measure(
    work: Work,
    options: &Options,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<Row>, Error> {
    match work {
        Work::Otlp => otlp::forwarding(options, progress).await,
        Work::Cluster => otlp::cluster(options, progress).await,
        Work::Profiles => profiles(options, progress).await,
        Work::Scrape => scraping(options, 200, Duration::from_secs(15), progress).await,
        Work::Million => scraping(options, 1000, Duration::from_secs(30), progress).await,
    }
}

/// Returns the gateway and the other program, if that is installed.
fn both(options: &Options, program: Program, kind: Kind) -> Option<[System; 2]> {
    let ours = System {
        kind: Kind::Corten,
        program: options.gateway.clone(),
    };
    let program = program.find(&options.folder)?;
    Some([ours, System { kind, program }])
}

fn directory() -> Result<tempfile::TempDir, Error> {
    tempfile::tempdir().context(|| "create a temporary directory".to_owned())
}

/// Fails if items were lost, which invalidates the measurement.
fn complete(system: &System, given: u64, arrived: u64) -> Result<(), Error> {
    if arrived >= given {
        Ok(())
    } else {
        Err(Error::new(format!(
            "{} delivered {arrived} of {given} items",
            system.name()
        )))
    }
}

async fn profiles(options: &Options, progress: &mut (dyn Write + Send)) -> Result<Vec<Row>, Error> {
    let Some(systems) = both(options, Program::Alloy, Kind::Alloy) else {
        return Ok(Vec::new());
    };
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..options.repeats {
        for (system, rates) in systems.iter().zip(&mut rates) {
            let (work, directory) = (throughput::Work::Profiles, directory()?);
            let figures =
                throughput::measure(work, PROFILE_BYTES, system, directory.path()).await?;
            complete(system, figures.given, figures.arrived)?;
            let rate = figures.given as f64 / figures.usage.cpu.as_secs_f64().max(0.01);
            let name = system.name();
            print_progress(progress, &format!("profiles {name}: {rate:.0} per core"))?;
            rates.push(rate);
        }
    }
    Ok(vec![
        Row::new("profiles", Unit::Rate, &rates[0]).compared_with("Alloy", &rates[1]),
    ])
}

async fn scraping(
    options: &Options,
    targets: usize,
    interval: Duration,
    progress: &mut (dyn Write + Send),
) -> Result<Vec<Row>, Error> {
    let Some(systems) = both(options, Program::Vmagent, Kind::Vmagent) else {
        return Ok(Vec::new());
    };
    let load = scrape::Options {
        targets,
        series: 1000,
        interval,
        warm_up: Duration::from_secs(45),
        duration: Duration::from_secs(60),
        outage: Duration::ZERO,
    };
    let work = format!("scraping {targets} × 1,000 series");
    let (mut peaks, mut rates) = (Vec::new(), Vec::new());
    for system in &systems {
        let figures = scrape::measure(&load, system, directory()?.path()).await?;
        complete(system, figures.shown, figures.arrived)?;
        let peak = figures.resident_peak as f64 / f64::from(1 << 20);
        print_progress(
            progress,
            &format!("{work} {}: {peak:.0} MiB", system.name()),
        )?;
        peaks.push(peak);
        rates.push(1e6 / figures.cpu_per_million());
    }
    let row = |work: &str, unit, figures: &[f64]| {
        Row::new(work, unit, &figures[..1]).compared_with("vmagent", &figures[1..])
    };
    Ok(vec![
        row(&format!("{work}, peak memory"), Unit::Mebibytes, &peaks),
        row(&work, Unit::Rate, &rates),
    ])
}
