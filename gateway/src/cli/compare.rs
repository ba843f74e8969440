//! Options of `corten compare`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

/// Examples and exit codes of `compare`, for its help and reference page.
const HELP: &str = "\
For a signal, the command only requests counts, so it puts little load on a backend. Groups and queries that match are not printed.

    corten compare metrics http://mimir:9009/prometheus --tenants=alloy,corten
    corten compare logs http://loki:3100 --tenants=alloy,corten --selector='{job=\"apps\"}' --by=filename
    corten compare traces http://tempo-old:3200 http://tempo-new:3200 --range=10m
    corten compare metrics http://prometheus:9090 --selector='{job=\"a\",via=\"\"}' --other-selector='{job=\"a\",via=\"corten\"}'
    corten compare queries --queries=dashboards --queries=rules http://mimir:9009/prometheus --tenants=full,reduced

Exits 0 if both sides match, and 1 if they differ, are both empty, or cannot be queried.";

/// `corten compare`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct CompareOptions {
    /// Signal to compare, or `queries`
    pub signal: ComparedSignal,

    /// Base URL of the backend: the part before /api/v1/query (Prometheus, Mimir), /loki (Loki) or
    /// /api (Tempo). It may include a username and password
    pub url: String,

    /// Base URL of the second backend, if there is one
    pub other: Option<String>,

    /// File or directory with the rules, dashboards or query logs for `queries`. May be repeated
    #[arg(
        long,
        value_name = "PATH",
        required_if_eq("signal", "queries"),
        conflicts_with_all = ["range", "selector", "other_selector", "by"]
    )]
    pub queries: Vec<PathBuf>,

    /// The two tenants to compare, as sent in X-Scope-OrgID
    #[arg(long, value_name = "ONE,OTHER", value_parser = tenants)]
    pub tenants: Option<[String; 2]>,

    /// Length of the time range to compare
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = super::duration)]
    pub range: Duration,

    /// How long before now the range ends or the queries are evaluated, which excludes data that is
    /// still in flight
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = super::duration)]
    pub delay: Duration,

    /// Selector for the series, streams or spans to count. Default: all series, all streams with a
    /// job label, or all spans
    #[arg(long, value_name = "SELECTOR")]
    pub selector: Option<String>,

    /// Selector for the second side, if a label distinguishes the two sides
    #[arg(long, value_name = "SELECTOR")]
    pub other_selector: Option<String>,

    /// Labels to group by. Default: job, or resource.service.name for traces
    #[arg(long, value_name = "LABELS")]
    pub by: Option<String>,

    /// Allowed difference between values, in percent. For `queries`, the default is 10
    #[arg(
        long,
        default_value_t = 1.0,
        default_value_if("signal", "queries", "10"),
        value_name = "PERCENT"
    )]
    pub tolerance: f64,

    #[command(flatten)]
    pub connection: super::ConnectionOptions,
}

fn tenants(text: &str) -> Result<[String; 2], String> {
    match text.split_once(',') {
        Some((one, other)) => Ok([one, other].map(|tenant| tenant.trim().to_owned())),
        None => Err("expected two comma-separated tenants".to_owned()),
    }
}

/// Signals that can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ComparedSignal {
    /// Number of series per metric and minute in a Prometheus-compatible backend
    Metrics,
    /// Number of lines and bytes in Loki
    Logs,
    /// Number of spans in Tempo
    Traces,
    /// Results of the PromQL queries in --queries
    Queries,
}
