//! Measures how well the gateway isolates tenants from each other, and what a tenant costs.

pub(crate) mod clients;
mod cluster_limit;
pub(crate) mod gateway;
mod noisy;
mod scale;

use std::{fmt, path::PathBuf, time::Duration};

use self::noisy::NoisyFault;
use crate::{
    Error,
    faults::{self, FaultOptions, FaultScenario},
};

/// The head of the Markdown table of [`TargetRow`]s.
pub const TABLE_HEADER: &str = "| Scenario | Measured | Target | Met |\n|---|---|---|---|";

/// The settings of the benchmarks.
#[derive(Clone, Debug)]
pub struct TenantOptions {
    /// The gateway's executable.
    pub gateway: PathBuf,
    /// How long latency is measured with a fault, and again without it.
    pub duration: Duration,
    /// The number of tenants that are compared with one.
    pub tenants: usize,
    /// The number of requests over which CPU time is compared.
    pub requests: usize,
}

/// A benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TenantBenchmark {
    /// One tenant sends 50 times its rate limit.
    Flood,
    /// The backend does not respond to one tenant.
    HungBackend,
    /// One tenant uploads large requests slowly.
    SlowUploads,
    /// The clients of one tenant have an outdated password.
    WrongPassword,
    /// CPU, memory and metrics with many tenants.
    ManyTenants,
    /// One node of three receives all traffic of a tenant that has a limit.
    ClusterLimit,
    /// Items under the wrong tenant in the fault scenario `tenants`.
    WrongTenant,
}

/// A measurement and its target.
#[derive(Clone, Debug)]
pub struct TargetRow {
    scenario: String,
    measured: String,
    target: &'static str,
    /// `None` if the measurement has no target.
    is_met: Option<bool>,
}

impl TenantBenchmark {
    /// Runs the benchmark. A missed target is not an error, but lost or misdelivered data is.
    pub async fn run(self, options: &TenantOptions) -> Result<Vec<TargetRow>, Error> {
        let row = match self {
            Self::Flood => noisy::run(NoisyFault::Flood, options).await,
            Self::HungBackend => noisy::run(NoisyFault::HungBackend, options).await,
            Self::SlowUploads => noisy::run(NoisyFault::SlowUploads, options).await,
            Self::WrongPassword => noisy::run(NoisyFault::WrongPassword, options).await,
            Self::ManyTenants => return scale::run(options).await,
            Self::ClusterLimit => cluster_limit::run(options).await,
            Self::WrongTenant => Box::pin(measure_misdelivery(options)).await,
        };
        Ok(vec![row?])
    }
}

async fn measure_misdelivery(options: &TenantOptions) -> Result<TargetRow, Error> {
    let options = FaultOptions {
        count: 1,
        duration: Duration::from_secs(2),
        ..FaultScenario::Tenants.options(options.gateway.clone())
    };
    let outcome = faults::run(FaultScenario::Tenants, &options, &mut std::io::sink()).await?;
    let misdelivered = outcome.total.misdelivered;
    if misdelivered > 0 || !outcome.passed() {
        return Err(Error::new(outcome.to_string()));
    }
    Ok(TargetRow {
        scenario: "All faults at once, and a kill".into(),
        measured: format!(
            "{misdelivered} of {} items under the wrong tenant",
            outcome.acked
        ),
        target: "0",
        is_met: Some(misdelivered == 0),
    })
}

/// How much larger `value` is than `base`, in percent.
fn percent_above(base: f64, value: f64) -> f64 {
    (value / base - 1.0) * 100.0
}

impl fmt::Display for TargetRow {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let met = match self.is_met {
            Some(true) => "yes",
            Some(false) => "no",
            None => "",
        };
        write!(
            out,
            "| {} | {} | {} | {met} |",
            self.scenario, self.measured, self.target
        )
    }
}
