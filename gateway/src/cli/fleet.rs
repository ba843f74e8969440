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
    /// List each edge's revision, backlog, health and verdict, problems first, and count the edges
    /// by revision
    Status {
        /// List only the edges of this group. Default: all
        group: Option<String>,
        #[command(flatten)]
        status: StatusOptions,
    },
    /// Wait for the verdict of the canaries, or of a whole group, on a file. Exits 0 on success, 1
    /// if the file fails on an edge, and 2 at the timeout
    Wait(FleetWaitOptions),
}

/// `corten fleet wait`
#[derive(Debug, Args)]
pub struct FleetWaitOptions {
    /// Label of the group block
    pub group: String,

    /// File with the exact content of the group's canary block, or with --all, of the group
    pub file: PathBuf,

    /// Wait until every running edge of the group has verified or loaded the file, as after a
    /// promotion or a rollback
    #[arg(long)]
    pub all: bool,

    #[command(flatten)]
    pub node: NodeOptions,

    /// How long to wait. A failure can take five trial periods and a poll to confirm
    #[arg(long, default_value = "30m", value_name = "DURATION", value_parser = syntax::parse_duration)]
    pub timeout: Duration,
}
