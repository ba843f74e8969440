//! Options of `corten wal`, which works on the WAL of a stopped gateway.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::OutputFormat;
use crate::batch::Signal;

/// `corten wal`
#[derive(Debug, Args)]
pub struct WalOptions {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: WalCommand,
}

/// Exit codes of the `wal` subcommands, for their help and reference page.
const EXIT_HELP: &str = "\
Exits 0 if all acknowledged data is intact, 3 if data is corrupt or lost, and 1 if the WAL cannot be \
inspected because it does not exist, is open in a gateway, or was written by a newer version.";

/// Subcommands of `corten wal`.
#[derive(Debug, Subcommand)]
pub enum WalCommand {
    /// List the queues in the WAL with the amount and age of their pending data
    List(WalLocation),
    /// Read the whole WAL and report corruption and lost data, without modifying it
    #[command(after_long_help = EXIT_HELP)]
    Check(WalLocation),
    /// Print the queued records as JSON lines, oldest first, without removing them
    #[command(after_long_help = EXIT_HELP)]
    Export(ExportOptions),
    /// Repair a corrupt WAL and recover the intact records after the corruption. Corrupt files are
    /// moved to the quarantine directory
    #[command(after_long_help = EXIT_HELP)]
    Repair(WalLocation),
    /// Move the queued data of a permanently lost node's WAL into this WAL. It is safe to interrupt
    /// and rerun: no record is adopted twice
    #[command(after_long_help = EXIT_HELP)]
    Adopt(AdoptOptions),
    /// Manage dead letters: data that a destination permanently rejected
    DeadLetters(DeadLettersOptions),
}

/// Selects a WAL and an output format.
#[derive(Debug, Args)]
pub struct WalLocation {
    /// Directory of the write-ahead log (WAL). The gateway must be stopped
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "DIR"
    )]
    pub storage: PathBuf,

    /// Output format
    #[arg(long, default_value = "text")]
    pub output: OutputFormat,
}

/// `corten wal adopt`
#[derive(Debug, Args)]
#[command(mut_group("connection", |group| group.requires("server")))]
pub struct AdoptOptions {
    #[command(flatten)]
    pub log: WalLocation,

    /// Storage path of the lost node. No gateway may be using it
    #[arg(long = "from", value_name = "DIR")]
    pub from: PathBuf,

    /// URL of the admin server of a running gateway that adopts the data, instead of --storage.path
    #[arg(long, value_name = "URL", conflicts_with = "storage")]
    pub server: Option<String>,

    #[command(flatten)]
    pub connection: super::ConnectionOptions,
}

/// `corten wal export`
#[derive(Debug, Args)]
pub struct ExportOptions {
    /// Directory of the write-ahead log (WAL). The gateway must be stopped
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "DIR"
    )]
    pub storage: PathBuf,

    /// Queue to export, as printed by `list`. Can be repeated. Default: all queues
    #[arg(long = "queue", value_name = "NAME")]
    pub queues: Vec<String>,
}

/// `corten wal dead-letters`
#[derive(Debug, Args)]
pub struct DeadLettersOptions {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: DeadLettersCommand,
}

/// Subcommands of `corten wal dead-letters`.
#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// List dead letters, one per line
    List(DeadLetterFilter),
    /// Print dead letters with their payloads as JSON lines
    Export(DeadLetterFilter),
    /// Requeue dead letters for their destinations
    Replay {
        #[command(flatten)]
        filter: DeadLetterFilter,
        /// Also replay data with the reason `revision`, which then passes through the current
        /// processors instead of those that it was accepted for
        #[arg(long)]
        yes: bool,
    },
    /// Delete dead letters permanently
    Remove(DeadLetterFilter),
}

/// Selects dead letters.
#[derive(Debug, Args)]
pub struct DeadLetterFilter {
    /// Directory of the write-ahead log (WAL). The gateway must be stopped. For a running gateway,
    /// use `corten dead-letters`
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "DIR"
    )]
    pub storage: PathBuf,

    /// Select by component ID, such as otelcol.exporter.otlphttp.loki
    #[arg(long, value_name = "ID")]
    pub component: Option<String>,

    /// Select by signal: logs, metrics, profiles or traces
    #[arg(long, value_name = "SIGNAL")]
    pub signal: Option<Signal>,

    /// Select by tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// Select by ID, as printed by `list`. Can be repeated
    #[arg(long = "id", value_name = "ID")]
    pub ids: Vec<String>,

    /// Select all dead letters. replay and remove require this flag or a filter
    #[arg(long)]
    pub all: bool,
}
