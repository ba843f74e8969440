//! `loadtest tenants`

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use loadtest::{
    Error,
    tenants::{self, TenantBenchmark, TenantOptions},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The gateway's executable.
    #[arg(long, default_value = "target/release/corten")]
    gateway: PathBuf,
    /// The rows to measure, separated by commas. The default is all.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<TenantBenchmark>,
    /// How long latency is measured with the noisy tenant's fault, and again without it.
    #[arg(long, default_value = "6s", value_parser = units::duration)]
    duration: Duration,
    /// The number of tenants that are compared with one.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..))]
    tenants: u32,
    /// The number of requests over which CPU time is compared. Five times as many are sent without
    /// compression.
    #[arg(long, default_value_t = 2000)]
    requests: usize,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let options = TenantOptions {
            gateway: self.gateway,
            duration: self.duration,
            tenants: self.tenants as usize,
            requests: self.requests,
        };
        let benchmarks = match &self.rows[..] {
            [] => TenantBenchmark::value_variants(),
            selected => selected,
        };
        super::print(tenants::TABLE_HEADER)?;
        for benchmark in benchmarks {
            for row in benchmark.run(&options).await? {
                super::print(&row.to_string())?;
            }
        }
        Ok(true)
    }
}
