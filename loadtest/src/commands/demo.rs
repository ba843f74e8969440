//! `loadtest demo`

use std::{io::stdout, path::PathBuf, time::Duration};

use clap::Args;
use loadtest::{Error, cluster_outage as demo, units};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The gateway's executable.
    #[arg(long, default_value = "target/release/corten")]
    gateway: PathBuf,
    /// The total duration.
    #[arg(long, default_value = "60s", value_parser = units::duration)]
    duration: Duration,
    /// Leave everything running at the end.
    #[arg(long)]
    keep: bool,
    /// Items per second for each signal.
    #[arg(long, default_value_t = 3000.0)]
    rate: f64,
    /// The seed for generated data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let Self {
            gateway,
            duration,
            keep,
            rate,
            seed,
        } = self;
        let options = demo::DemoOptions {
            gateway,
            duration,
            keep,
            rate,
            seed,
        };
        Ok(demo::run(&options, &mut stdout()).await?.passed())
    }
}
