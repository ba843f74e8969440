//! `corten wal`: the log of a gateway that does not run.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;
use crate::batch::Signal;

/// `corten wal`
#[derive(Debug, Args)]
pub struct WalOptions {
    /// What to look at.
    #[command(subcommand)]
    pub command: WalCommand,
}

/// What `check` and `repair` say by how they exit, for their help and their page.
const EXIT_HELP: &str = "\
It exits 0 if everything that was acknowledged is there, 3 if something is damaged or lost, and 1 if \
nothing can be said: there is no log, a gateway has it open, or a newer version has written it.";

/// What can be done with a log.
#[derive(Debug, Subcommand)]
pub enum WalCommand {
    /// Say what the WAL holds: its queues, what is pending in each, how old it is
    List(LogOptions),
    /// Read all of it and say what is damaged and what that cost. Nothing is changed
    #[command(after_long_help = EXIT_HELP)]
    Check(LogOptions),
    /// Print what is queued, a JSON object for each record on a line of its own, oldest first. It
    /// stays queued
    #[command(after_long_help = EXIT_HELP)]
    Export(ExportOptions),
    /// Make a damaged log one that opens, and put back what is whole behind the damage. Damaged files
    /// are kept in the folder quarantine
    #[command(after_long_help = EXIT_HELP)]
    Repair(LogOptions),
    /// Take over what is queued in another WAL, whose node does not come back, and empty that. It may be
    /// interrupted and done again: nothing is taken over twice
    #[command(after_long_help = EXIT_HELP)]
    Adopt(AdoptOptions),
    /// What destinations refused for good
    DeadLetters(DeadLettersOptions),
}

/// Which log is meant, and how to speak of it.
#[derive(Debug, Args)]
pub struct LogOptions {
    /// Where the write-ahead log (WAL) is kept. The gateway must not be running
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "FOLDER"
    )]
    pub storage: PathBuf,

    /// How to say what was found
    #[arg(long, default_value = "text")]
    pub output: Output,
}

/// `corten wal adopt`
#[derive(Debug, Args)]
pub struct AdoptOptions {
    #[command(flatten)]
    pub log: LogOptions,

    /// The storage path of the node that does not come back. No gateway may be running there either
    #[arg(long = "from", value_name = "FOLDER")]
    pub from: PathBuf,
}

/// `corten wal export`
#[derive(Debug, Args)]
pub struct ExportOptions {
    /// Where the write-ahead log (WAL) is kept. The gateway must not be running
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "FOLDER"
    )]
    pub storage: PathBuf,

    /// A queue, as `list` shows it; may be given several times. Without it: all
    #[arg(long = "queue", value_name = "NAME")]
    pub queues: Vec<String>,
}

/// `corten wal dead-letters`
#[derive(Debug, Args)]
pub struct DeadLettersOptions {
    /// What to do.
    #[command(subcommand)]
    pub command: DeadLettersCommand,
}

/// What can be done with dead letters.
#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// Show them, a line each
    List(LetterOptions),
    /// Print them with their contents, a JSON object each on a line of its own
    Export(LetterOptions),
    /// Put them back into the queues of their destinations
    Replay(LetterOptions),
    /// Remove them for good
    Remove(LetterOptions),
}

/// Which letters are meant.
#[derive(Debug, Args)]
pub struct LetterOptions {
    /// Where the write-ahead log (WAL) is kept. The gateway must not be running; of one that runs, ask the admin
    /// server: /api/v0/dead-letters
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "FOLDER"
    )]
    pub storage: PathBuf,

    /// Those of this component, such as otelcol.exporter.otlphttp.loki
    #[arg(long, value_name = "ID")]
    pub component: Option<String>,

    /// Those of this signal: logs, metrics, profiles or traces
    #[arg(long, value_name = "SIGNAL")]
    pub signal: Option<Signal>,

    /// Those of this tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// The one with this name, as `list` shows it; may be given several times
    #[arg(long = "id", value_name = "ID")]
    pub ids: Vec<String>,

    /// All of them; replay and remove want this or a choice
    #[arg(long)]
    pub all: bool,
}
