//! `loadtest demo`

use std::{
    io::{IsTerminal, stdout},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use loadtest::{Error, demo, units};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The gateway's executable.
    #[arg(long, default_value = "target/release/corten")]
    gateway: PathBuf,
    /// The duration of the load.
    #[arg(long, default_value = "60s", value_parser = units::duration)]
    duration: Duration,
    /// Leave everything running at the end.
    #[arg(long)]
    keep: bool,
    /// Log records, data points and spans per second, each.
    #[arg(long, default_value_t = 1000.0)]
    rate: f64,
    /// The seed for generated data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print addresses, counters each second, and the full counts.
    #[arg(long)]
    verbose: bool,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let Self {
            gateway,
            duration,
            keep,
            rate,
            seed,
            verbose,
        } = self;
        let options = demo::DemoOptions {
            gateway,
            duration,
            keep,
            rate,
            seed,
            verbose,
            is_terminal: stdout().is_terminal(),
        };
        Ok(demo::run(&options, &mut stdout()).await?.passed())
    }
}
