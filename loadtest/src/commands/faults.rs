//! `loadtest faults`

use std::{io::stdout, path::PathBuf, time::Duration};

use clap::Args;
use loadtest::{
    Error,
    faults::{self, FaultScenario},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// kills, power-cuts, full-disk, lost-disk, slow-disk, outage, storm, soak, tenants, tier or
    /// rolls. Disk, power and network scenarios need root.
    scenario: FaultScenario,
    /// The gateway's executable.
    #[arg(long, default_value = "target/release/corten")]
    gateway: PathBuf,
    /// The seed for generated data and timing. By default, it is taken from the clock and printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The number of kills, power cuts or cycles.
    #[arg(long)]
    count: Option<u64>,
    /// The duration of the fault, if it has one.
    #[arg(long, value_parser = units::duration)]
    duration: Option<Duration>,
    /// Items per second for each signal.
    #[arg(long)]
    rate: Option<f64>,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let mut options = self.scenario.options(self.gateway);
        options.seed = self.seed.unwrap_or_else(seed_of_now);
        options.count = self.count.unwrap_or(options.count);
        options.duration = self.duration.unwrap_or(options.duration);
        options.rate = self.rate.unwrap_or(options.rate);
        super::print(&format!("{} from seed {}", self.scenario, options.seed))?;
        let outcome = faults::run(self.scenario, &options, &mut stdout()).await?;
        super::print(&format!("\n{outcome}"))?;
        Ok(outcome.passed())
    }
}

/// A short seed from the clock.
fn seed_of_now() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap_or_default().as_secs() % 1_000_000
}
