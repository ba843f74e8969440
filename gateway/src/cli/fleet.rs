//! Options of `corten fleet`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::watch::{NodeOptions, StatusOptions};

/// `corten fleet`
#[derive(Debug, Args)]
pub struct FleetOptions {
    /// The subcommand to run
    #[command(subcommand)]
    pub command: FleetCommand,
}

/// Subcommands of `corten fleet`.
#[derive(Debug, Subcommand)]
pub enum FleetCommand {
    /// List each edge's version, revision, last contact, backlog and verdict
    Status {
        /// List only the edges of this group. Default: all
        group: Option<String>,
        #[command(flatten)]
        status: StatusOptions,
    },
    /// Wait for the canaries' verdict on a file. Exits 0 when at least one has verified it and none
    /// is pending or has failed, 1 on a failure, and 2 at the timeout
    Wait(FleetWaitOptions),
}

/// `corten fleet wait`
#[derive(Debug, Args)]
pub struct FleetWaitOptions {
    /// Label of the group block
    pub group: String,

    /// File with the exact content of the group's canary block
    pub file: PathBuf,

    #[command(flatten)]
    pub node: NodeOptions,

    /// How long to wait. A failure can take five trial periods and a poll to confirm
    #[arg(long, default_value = "30m", value_name = "DURATION", value_parser = syntax::parse_duration)]
    pub timeout: Duration,
}
