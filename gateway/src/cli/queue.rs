//! Options of `corten queue` and `corten dead-letters`, which act on a running gateway.

use std::num::NonZeroU64;

use clap::{Args, Subcommand};

use super::watch::NodeOptions;
use crate::batch::Signal;

/// `corten queue`
#[derive(Debug, Args)]
pub struct QueueOptions {
    /// The subcommand to run
    #[command(subcommand)]
    pub command: QueueCommand,
}

/// Subcommands of `corten queue`.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// List queues with their pending data, including those of removed components
    List {
        /// List only the queues of this component ID or endpoint. Default: all
        component: Option<String>,
        #[command(flatten)]
        filter: QueueFilter,
        /// List only the data that is parked because the backend keeps failing on it
        #[arg(long)]
        parked: bool,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Pause delivery to a destination. Its data is queued in the WAL until delivery is resumed,
    /// even across restarts
    Pause(DestinationOptions),
    /// Resume delivery to a paused destination
    Resume(DestinationOptions),
    /// Delete the oldest records of each selected queue. A record is the data of one client request
    Skip {
        #[command(flatten)]
        change: QueueChange,
        /// Number of records to delete from each queue
        #[arg(long, default_value = "1", value_name = "COUNT")]
        records: NonZeroU64,
    },
    /// Delete all pending data of the selected queues
    Drop(QueueChange),
    /// Move pending data to another destination of the same protocol. The target's
    /// write_relabel_config is applied to it
    Move {
        #[command(flatten)]
        change: QueueChange,
        /// Destination to move the data to: a component ID, or ID#NAME if the component has several endpoints
        #[arg(long, value_name = "DESTINATION")]
        to: String,
    },
    /// Send pending data under another tenant
    Retag {
        #[command(flatten)]
        change: QueueChange,
        /// Tenant to send the pending data under
        #[arg(long, value_name = "TENANT")]
        to: String,
    },
}

/// Selects a destination.
#[derive(Debug, Args)]
pub struct DestinationOptions {
    /// Component ID, such as loki.write.default, which selects all its endpoints, or a single
    /// endpoint as printed by `corten queue list`
    pub component: String,

    #[command(flatten)]
    pub node: NodeOptions,
}

/// Selects a node, and a signal and a tenant on it.
#[derive(Debug, Args)]
pub struct QueueFilter {
    /// Select by signal: logs, metrics, profiles or traces
    #[arg(long, value_name = "SIGNAL")]
    pub signal: Option<Signal>,

    /// Select by tenant. An empty name selects data without a tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    #[command(flatten)]
    pub node: NodeOptions,
}

/// The options of every command that removes data from a queue.
#[derive(Debug, Args)]
pub struct QueueChange {
    /// Component ID, such as loki.write.default, which selects all its endpoints, or a single
    /// endpoint as printed by `corten queue list`
    pub component: String,

    #[command(flatten)]
    pub filter: QueueFilter,

    /// Select only the data that is parked because the backend keeps failing on it
    #[arg(long)]
    pub parked: bool,

    /// Make the change. Without this flag, the command prints the affected data and exits with 1
    #[arg(long)]
    pub yes: bool,
}

/// `corten dead-letters`
#[derive(Debug, Args)]
pub struct LiveDeadLettersOptions {
    /// The subcommand to run
    #[command(subcommand)]
    pub command: LiveDeadLettersCommand,
}

/// Subcommands of `corten dead-letters`.
#[derive(Debug, Subcommand)]
pub enum LiveDeadLettersCommand {
    /// List dead letters with the backend's error
    List(LiveDeadLetterFilter),
    /// Print dead letters with their payloads as JSON lines. The gateway must have livedebugging
    /// enabled or require authentication
    Show(LiveDeadLetterFilter),
    /// Requeue dead letters for their destinations
    Replay {
        #[command(flatten)]
        filter: LiveDeadLetterFilter,
        /// Also replay data with the reason `revision`, which then passes through the current
        /// processors instead of those that it was accepted for
        #[arg(long)]
        yes: bool,
    },
    /// Delete dead letters permanently
    Remove {
        #[command(flatten)]
        filter: LiveDeadLetterFilter,
        /// Delete the selected dead letters. Without this flag, the command lists them and exits with 1
        #[arg(long)]
        yes: bool,
    },
}

/// Selects dead letters of a running gateway.
#[derive(Debug, Args)]
pub struct LiveDeadLetterFilter {
    /// Select by component ID, such as otelcol.exporter.otlphttp.loki
    #[arg(long, value_name = "ID")]
    pub component: Option<String>,

    /// Select by ID, as printed by `list`. Can be repeated
    #[arg(long = "id", value_name = "ID")]
    pub ids: Vec<String>,

    /// Select all dead letters. replay and remove require this flag or a filter
    #[arg(long)]
    pub all: bool,

    #[command(flatten)]
    pub filter: QueueFilter,
}
