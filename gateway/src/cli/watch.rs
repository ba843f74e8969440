//! Flags of the commands that look at a gateway that runs.

use std::time::Duration;

use clap::{Args, Subcommand};

/// Which node is asked.
#[derive(Debug, Args)]
pub struct NodeOptions {
    /// The admin server of the node that is asked
    #[arg(
        long = "server",
        default_value = "http://127.0.0.1:12345",
        value_name = "URL"
    )]
    pub server: String,
}

/// `corten status` and `corten cluster status`
#[derive(Debug, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    pub node: NodeOptions,

    /// Print what the admin server says, as JSON
    #[arg(long)]
    pub json: bool,
}

/// `corten top`
#[derive(Debug, Args)]
pub struct TopOptions {
    #[command(flatten)]
    pub node: NodeOptions,

    /// How often
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = interval)]
    pub interval: Duration,
}

/// `corten tap`
#[derive(Debug, Args)]
pub struct TapOptions {
    /// The component's id, such as loki.process.default. The configuration has to allow live debugging
    pub component: String,

    #[command(flatten)]
    pub node: NodeOptions,

    /// The share of batches to show, from 0 to 1
    #[arg(long, default_value_t = 1.0, value_name = "SHARE")]
    pub sample: f64,

    /// End after so many batches
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,

    /// Print an object of JSON a line
    #[arg(long)]
    pub json: bool,
}

/// `corten queue`
#[derive(Debug, Args)]
pub struct QueueOptions {
    /// What to do
    #[command(subcommand)]
    pub command: QueueCommand,
}

/// What can be done with queues of a gateway that runs.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Send nothing more to a destination. What comes for it is kept in the WAL, also over a restart,
    /// until it is resumed
    Pause(ChosenQueue),
    /// Let a destination have what is its own
    Resume(ChosenQueue),
}

/// Whose queue is meant.
#[derive(Debug, Args)]
pub struct ChosenQueue {
    /// The component's id, such as loki.write.default, with all its endpoints; or one of these, as
    /// `corten status` names it
    pub component: String,

    #[command(flatten)]
    pub node: NodeOptions,
}

fn interval(text: &str) -> Result<Duration, String> {
    match syntax::parse_duration(text)? {
        Duration::ZERO => Err("must be longer than 0s".to_owned()),
        interval => Ok(interval),
    }
}
