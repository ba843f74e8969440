//! Counts requests between services and measures them, from the spans of who calls and who is called.
//!
//! Both spans of a request must come to the same node: in a cluster, `clustering` in the receiver does that. Each
//! node's series then have its name as the label `collector.instance.id`. Where a side has no spans, it is named by an
//! attribute of the other, and its duration is 0.
//!
//! ```alloy
//! otelcol.connector.servicegraph "default" {
//!     dimensions = ["http.method"]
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

use connectors::{
    Buckets,
    servicegraph::{ServiceGraph, Settings},
};
use engine::graph::ComponentContext;

use super::{
    super::{DebugMetrics, Output},
    aggregation::{self, AggregationArguments},
};

/// How requests are recognised and counted.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How often old series are looked for.
    #[attr(
        default = "1m",
        unused = "that happens whenever metrics are handed on; series end after 15 minutes without a request"
    )]
    cache_loop: Duration,
    /// The old name for a single one of `database_name_attributes`.
    #[attr]
    database_name_attribute: Option<String>,
    /// Attributes that name a database, the best first. A database has no span of its own.
    #[attr(default = ["db.name"])]
    database_name_attributes: Vec<String>,
    /// Attributes of resources and spans that become labels, with `client_` or `server_` in front.
    #[attr(default)]
    dimensions: Vec<String>,
    /// Buckets that durations may have which are as fine as their range allows. 0 means those of
    /// `latency_histogram_buckets`.
    #[attr(default = 0)]
    exponential_histogram_max_size: u32,
    /// Upper bounds of the buckets of durations.
    #[attr(default = ["2ms", "4ms", "6ms", "8ms", "10ms", "50ms", "100ms", "200ms", "400ms", "800ms", "1s", "1400ms", "2s", "5s", "10s", "15s"])]
    latency_histogram_buckets: Vec<Duration>,
    /// How often metrics are handed on; `"0s"` is whenever spans come.
    #[attr(default = "60s")]
    metrics_flush_interval: Duration,
    /// How often spans are looked for that have waited for too long.
    #[attr(
        default = "2s",
        unused = "that happens whenever spans come or metrics are handed on"
    )]
    store_expiration_loop: Duration,
    /// Whether the label `virtual_node` says which side has no spans: `client` or `server`.
    #[attr(default = false)]
    virtual_node_extra_label: bool,
    /// Attributes that name who is called where that has no spans, the best first. If there are none here,
    /// requests with a single span are not counted.
    #[attr(default = ["peer.service", "db.name", "db.system"])]
    virtual_node_peer_attributes: Vec<String>,
    /// How spans wait for the other one of their request.
    #[block(default)]
    store: Store,
    /// Where the metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Spans that wait for the other one of their request.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Store {
    /// How many may wait. What comes beyond is counted in `traces_service_graph_dropped_spans_total`.
    #[attr(default = 1000)]
    max_items: u64,
    /// How long each waits.
    #[attr(default = "2s")]
    ttl: Duration,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            max_items: 1000,
            ttl: Duration::from_secs(2),
        }
    }
}

impl Store {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let refuse = |argument| Err((argument, "must be greater than zero".to_owned()));
        match (self.max_items, self.ttl) {
            (0, _) => refuse("max_items"),
            (_, Duration::ZERO) => refuse("ttl"),
            _ => Ok(()),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        for (argument, value) in [
            ("cache_loop", self.cache_loop),
            ("store_expiration_loop", self.store_expiration_loop),
        ] {
            if value.is_zero() {
                return Err((argument, "must be greater than zero".to_owned()));
            }
        }
        Ok(())
    }

    fn database_names(&self) -> Vec<String> {
        let old = self.database_name_attribute.iter();
        old.chain(&self.database_name_attributes).cloned().collect()
    }
}

impl AggregationArguments for Arguments {
    type Aggregate = ServiceGraph;

    fn settings(&self, ctx: &ComponentContext) -> Settings {
        let mut bounds = self.latency_histogram_buckets.clone();
        bounds.sort_unstable();
        bounds.dedup();
        Settings {
            dimensions: self.dimensions.clone(),
            database_names: self.database_names(),
            peers: self.virtual_node_peer_attributes.clone(),
            has_virtual_label: self.virtual_node_extra_label,
            buckets: match self.exponential_histogram_max_size {
                0 => Buckets::Explicit(bounds.iter().map(Duration::as_secs_f64).collect()),
                max => Buckets::Exponential(max as usize),
            },
            waiting_max: usize::try_from(self.store.max_items).unwrap_or(usize::MAX),
            wait: self.store.ttl,
            instance: ctx.services().tier().member(),
        }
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

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn defaults_are_the_same_with_an_empty_block() {
        let arguments: Arguments = decode("store { }\noutput { }").unwrap();
        assert_eq!(arguments.store, Store::default());
    }

    #[test]
    fn what_can_never_be_paired_is_refused() {
        for (text, found) in [
            ("store { max_items = 0 }", "max_items"),
            ("store { ttl = \"0s\" }", "ttl"),
            ("cache_loop = \"0s\"", "cache_loop"),
        ] {
            let error = decode::<Arguments>(&format!("{text}\noutput {{ }}")).unwrap_err();
            assert!(error.contains(found), "{text}: {error}");
        }
    }

    #[test]
    fn the_old_name_of_a_database_comes_first() {
        let text = "database_name_attribute = \"db\"\noutput { }";
        let arguments: Arguments = decode(text).unwrap();
        assert_eq!(arguments.database_names(), ["db", "db.name"]);
    }
}
