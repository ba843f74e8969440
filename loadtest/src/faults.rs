//! Fault scenarios for the `corten` binary, each ending with the oracle's count.
//!
//! A scenario first proves that its fault occurred, or fails as vacuous. It then checks that no
//! acknowledged item is missing, corrupted or fabricated, that duplicates do not exceed the data in
//! flight, and that the ledger balances. The tests and the long `make` runs use the same scenarios
//! with different [`FaultOptions`].
//!
//! Disk and network scenarios need root, and are skipped with a reason without it.

mod cluster;
mod crashes;
mod disk;
mod files;
mod flooder;
mod full_disk;
mod harness;
mod lan;
mod lost_disk;
mod outage;
mod outcome;
mod probe;
mod shell;
mod slow_disk;
mod soak;
mod storm;
mod tenants;

use std::{fmt, io::Write, path::PathBuf, str::FromStr, time::Duration};

pub use outcome::ScenarioOutcome;

use crate::Error;
use cluster::ClusterFault;
use crashes::CrashKind;
use disk::TestDisk;
use lan::VirtualNetwork;

/// A scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultScenario {
    /// SIGKILL at random times, including during startup, reload and shutdown.
    Kills,
    /// Power cuts at the same times, which discard unsynced data.
    PowerCuts,
    /// Another process fills the disk and frees it.
    FullDisk,
    /// The disk fails under the running process, and recovers.
    LostDisk,
    /// The disk stalls repeatedly.
    SlowDisk,
    /// A long backend outage with kills during it.
    Outage,
    /// Backends throttle the gateway with every kind of response.
    Storm,
    /// Mixed backend faults and reloads.
    Soak,
    /// One tenant misbehaves in every way at once among many others, with kills.
    Tenants,
    /// Five nodes with network partitions, membership changes, full disks and unauthenticated
    /// gossip.
    Tier,
    /// Repeated rolling restarts of those nodes.
    Rolls,
}

impl FaultScenario {
    /// Every scenario, with its name on command lines.
    pub const ALL: [(Self, &'static str); 11] = [
        (Self::Kills, "kills"),
        (Self::PowerCuts, "power-cuts"),
        (Self::FullDisk, "full-disk"),
        (Self::LostDisk, "lost-disk"),
        (Self::SlowDisk, "slow-disk"),
        (Self::Outage, "outage"),
        (Self::Storm, "storm"),
        (Self::Soak, "soak"),
        (Self::Tenants, "tenants"),
        (Self::Tier, "tier"),
        (Self::Rolls, "rolls"),
    ];

    /// The default options for a long run.
    pub fn options(self, gateway: PathBuf) -> FaultOptions {
        let (count, duration, rate) = match self {
            Self::Kills => (1000, Duration::ZERO, 2000.0),
            Self::PowerCuts => (200, Duration::ZERO, 2000.0),
            Self::FullDisk => (100, Duration::ZERO, 1000.0),
            Self::LostDisk => (10, Duration::ZERO, 1000.0),
            Self::SlowDisk => (10, Duration::from_secs(10), 2000.0),
            Self::Outage => (2, Duration::from_secs(300), 10_000.0 / 3.0),
            Self::Storm => (1, Duration::from_secs(6), 1000.0),
            Self::Soak => (1, Duration::from_secs(600), 1000.0),
            Self::Tenants => (10, Duration::from_secs(10), 1000.0),
            Self::Tier => (30, Duration::from_secs(20), 500.0),
            Self::Rolls => (10, Duration::ZERO, 500.0),
        };
        FaultOptions {
            gateway,
            seed: 1,
            count,
            duration,
            rate,
            checks_timing: true,
        }
    }
}

impl fmt::Display for FaultScenario {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Self::ALL.iter().find(|(fault, _)| fault == self);
        out.write_str(found.map_or("unknown", |(_, name)| name))
    }
}

impl FromStr for FaultScenario {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().find(|(_, name)| *name == text);
        found.map(|(fault, _)| *fault).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|(_, name)| *name).collect();
            let names = names.join(", ");
            Error::new(format!(
                "unknown scenario {text:?}, expected one of {names}"
            ))
        })
    }
}

/// The settings of a scenario.
#[derive(Clone, Debug)]
pub struct FaultOptions {
    /// The gateway's executable.
    pub gateway: PathBuf,
    /// The seed for generated data and timing.
    pub seed: u64,
    /// The number of kills, power cuts or cycles.
    pub count: u64,
    /// The duration of the fault, if it has one.
    pub duration: Duration,
    /// Items per second for each signal.
    pub rate: f64,
    /// Whether limits on latency and lag apply. They hold only on a host that has no other load.
    pub checks_timing: bool,
}

/// Runs a scenario and writes its progress to `progress`. An error means that it could not run. The
/// outcome states whether the gateway passed.
pub async fn run(
    fault: FaultScenario,
    options: &FaultOptions,
    progress: &mut (dyn Write + Send),
) -> Result<ScenarioOutcome, Error> {
    let mut outcome = ScenarioOutcome::new(format!(
        "{fault} from seed {}: {} times, {:?} each, {:.0} items/s of each signal",
        options.seed, options.count, options.duration, options.rate
    ));

    let can_be = match fault {
        FaultScenario::Kills
        | FaultScenario::Outage
        | FaultScenario::Storm
        | FaultScenario::Tenants
        | FaultScenario::Soak => Ok(()),
        FaultScenario::PowerCuts
        | FaultScenario::FullDisk
        | FaultScenario::LostDisk
        | FaultScenario::SlowDisk => TestDisk::probe().await,
        FaultScenario::Tier | FaultScenario::Rolls => match TestDisk::probe().await {
            Ok(()) => VirtualNetwork::probe().await,
            error => error,
        },
    };
    if let Err(reason) = can_be {
        outcome.skip(format!("{fault}: {reason}"));
        return Ok(outcome);
    }

    match fault {
        FaultScenario::Kills => {
            crashes::run(options, CrashKind::Kill, &mut outcome, progress).await?
        }
        FaultScenario::PowerCuts => {
            crashes::run(options, CrashKind::PowerCut, &mut outcome, progress).await?
        }
        FaultScenario::FullDisk => full_disk::run(options, &mut outcome, progress).await?,
        FaultScenario::LostDisk => lost_disk::run(options, &mut outcome, progress).await?,
        FaultScenario::SlowDisk => slow_disk::run(options, &mut outcome, progress).await?,
        FaultScenario::Outage => outage::run(options, &mut outcome, progress).await?,
        FaultScenario::Storm => storm::run(options, &mut outcome, progress).await?,
        FaultScenario::Soak => soak::run(options, &mut outcome, progress).await?,
        FaultScenario::Tenants => tenants::run(options, &mut outcome).await?,
        FaultScenario::Tier => {
            cluster::run(options, &ClusterFault::ALL, &mut outcome, progress).await?
        }
        FaultScenario::Rolls => {
            cluster::run(options, &[ClusterFault::Roll], &mut outcome, progress).await?
        }
    }
    Ok(outcome)
}
