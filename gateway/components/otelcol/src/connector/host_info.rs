//! Says which hosts there are spans from, as the metric `traces_host_info`.
//!
//! Each host is named once with each time that metrics are handed on, if spans of it came since the last one.
//!
//! ```alloy
//! otelcol.connector.host_info "default" {
//!     host_identifiers = ["host.name"]
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::time::Duration;

use connectors::host_info::HostInfo;
use engine::graph::ComponentContext;

use super::{
    super::{DebugMetrics, Output},
    aggregation::{self, AggregationArguments},
};

/// What names a host, and how often it is said.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Attributes of resources that name a host. Each one that a resource has counts as a host.
    #[attr(default = ["host.id"])]
    host_identifiers: Vec<String>,
    /// How often metrics are handed on.
    #[attr(default = "60s")]
    metrics_flush_interval: Duration,
    /// Where the metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.host_identifiers.is_empty() {
            return Err(("host_identifiers", "must not be empty".to_owned()));
        }
        match self.metrics_flush_interval.is_zero() {
            true => Err((
                "metrics_flush_interval",
                "must be greater than zero".to_owned(),
            )),
            false => Ok(()),
        }
    }
}

impl AggregationArguments for Arguments {
    type Aggregate = HostInfo;

    fn settings(&self, _site: &ComponentContext) -> Vec<String> {
        self.host_identifiers.clone()
    }

    fn interval(&self) -> Duration {
        self.metrics_flush_interval
    }

    fn output(&self) -> &Output {
        &self.output
    }
}

/// Counts, and hands on at intervals.
pub type Component = aggregation::Component<Arguments>;
