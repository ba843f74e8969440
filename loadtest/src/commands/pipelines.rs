//! `loadtest pipelines`

use std::{io::stdout, path::PathBuf};

use clap::{Args, ValueEnum};
use loadtest::{
    Error,
    pipelines::{self, Pipeline, PipelineOptions},
    system::{SystemKind, SystemUnderTest},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Corten's executable.
    #[arg(long)]
    gateway: PathBuf,
    /// Alloy's executable, to measure it with the same configurations.
    #[arg(long)]
    alloy: Option<PathBuf>,
    /// The pipelines to measure besides plain forwarding. The default is all of them.
    #[arg(long, value_delimiter = ',')]
    pipelines: Vec<Pipeline>,
    /// Items per measurement.
    #[arg(long, default_value_t = 200_000, value_parser = units::count)]
    items: usize,
    /// Items per second.
    #[arg(long, default_value_t = 100_000, value_parser = units::count)]
    rate: usize,
    /// Repeats of each measurement. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = units::count)]
    repeats: usize,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let system = |kind, program| SystemUnderTest { kind, program };
        let mut systems = vec![system(SystemKind::Corten, self.gateway)];
        systems.extend(self.alloy.map(|program| system(SystemKind::Alloy, program)));
        let options = PipelineOptions {
            systems,
            pipelines: if self.pipelines.is_empty() {
                Pipeline::value_variants().to_vec()
            } else {
                self.pipelines
            },
            items: self.items,
            rate: self.rate as f64,
            repeats: self.repeats,
        };
        let table = pipelines::run(&options, &mut stdout()).await?;
        super::print(&format!("\n{table}"))?;
        Ok(true)
    }
}
