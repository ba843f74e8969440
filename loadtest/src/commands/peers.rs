//! `loadtest peers`

use std::{io::stdout, path::PathBuf, time::Duration};

use clap::Args;
use loadtest::{
    Error,
    peers::{self, ComparisonOptions, PeerProgram, Workload},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// A directory with any of the binaries df_engine, otelcol, vmagent and alloy.
    folder: PathBuf,
    /// Corten's executable.
    #[arg(long)]
    gateway: PathBuf,
    /// The workloads.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "otlp,cluster,profiles,scrape,million"
    )]
    work: Vec<Workload>,
    /// Repeats of each measurement. The table shows medians. Scraping is measured once.
    #[arg(long, default_value_t = 3, value_parser = units::count)]
    repeats: usize,
    /// How long each load of OTLP lasts.
    #[arg(long, default_value = "3s", value_parser = units::duration)]
    duration: Duration,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let missing = PeerProgram::ALL
            .into_iter()
            .filter(|program| program.find(&self.folder).is_none());
        let missing: Vec<&str> = missing.map(PeerProgram::file).collect();
        let directory = self.folder.display();
        let names = missing.join(", ");
        if missing.len() == PeerProgram::ALL.len() {
            return Err(Error::new(format!("{directory} has none of {names}")));
        }
        if !missing.is_empty() {
            super::print(&format!(
                "skipped because they are not in {directory}: {names}"
            ))?;
        }

        let options = ComparisonOptions {
            gateway: self.gateway,
            loadtest: super::this_program()?,
            folder: self.folder,
            repeats: self.repeats,
            duration: self.duration,
        };

        let mut rows = Vec::new();
        for work in self.work {
            rows.extend(peers::measure(work, &options, &mut stdout()).await?);
        }
        super::print(&format!(
            "\nValues without a unit are items per second of the system's CPU time.\n\n{}",
            peers::markdown(&rows)
        ))?;
        Ok(true)
    }
}
