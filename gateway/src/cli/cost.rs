//! Options of `corten cost`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::watch::NodeOptions;

/// `corten cost`
#[derive(Debug, Args)]
pub struct CostOptions {
    /// The subcommand to run
    #[command(subcommand)]
    pub command: CostCommand,
}

/// Subcommands of `corten cost`.
#[derive(Debug, Subcommand)]
pub enum CostCommand {
    /// Print the drop and aggregation rules that save the most series of a Prometheus-compatible
    /// backend, and that change the result of no query
    Suggest(CostSuggestOptions),
    /// Compare the items, bytes and series that the cluster received from each tenant with those
    /// that each destination accepted. Exits 1 if the report omits a member, or the tenant is unknown
    Report(CostReportOptions),
}

/// `corten cost suggest`
#[derive(Debug, Args)]
pub struct CostSuggestOptions {
    /// Base URL of the backend: the part before /api/v1. It may include a username and password
    pub url: String,

    /// File or directory with rules, dashboards or query logs. May be repeated
    #[arg(long, required = true, value_name = "PATH")]
    pub queries: Vec<PathBuf>,

    /// Tenant to read, as sent in X-Scope-OrgID. The aggregation rules apply only to it
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    #[command(flatten)]
    pub connection: super::ConnectionOptions,
}

/// `corten cost report`
#[derive(Debug, Args)]
pub struct CostReportOptions {
    /// Output format
    #[arg(long, value_enum, default_value = "table", value_name = "FORMAT")]
    pub format: CostReportFormat,

    /// Report only this tenant. An empty name selects the data without a tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    #[command(flatten)]
    pub node: NodeOptions,
}

/// The output formats of `corten cost report`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CostReportFormat {
    /// A table with rounded sizes
    Table,
    /// Comma-separated values. Nothing is printed if the report omits a member
    Csv,
    /// A JSON object with the rows and the omitted members
    Json,
}
