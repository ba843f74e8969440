//! Generates request count and latency metrics between services from pairs of client and server
//! spans.
//!
//! Both spans of a request must reach the same node. In a cluster, the OTLP receiver routes them
//! by default, and each node's series have its name in the `collector.instance.id` label. If one
//! side sends no spans, it is named after an attribute of the other side, and its duration is 0.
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
    BucketLayout,
    servicegraph::{ServiceGraph, ServiceGraphSettings},
};
use engine::graph::ComponentContext;
use otelcol_shared::{DebugMetrics, OutputBlock};
use support::ArgumentError;

use super::aggregation::{self, AggregationArguments};

/// Arguments of `otelcol.connector.servicegraph`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How often to remove idle series.
    #[attr(
        default = "1m",
        unused = "idle series are removed on every flush, after 15 minutes without a request"
    )]
    cache_loop: Duration,
    /// Deprecated form of `database_name_attributes` with a single value.
    #[attr]
    database_name_attribute: Option<String>,
    /// Attributes that identify a database, in order of priority. Databases have no spans of their
    /// own.
    #[attr(default = ["db.name"])]
    database_name_attributes: Vec<String>,
    /// Resource and span attributes to add as labels, with the prefix `client_` or `server_`.
    #[attr(default)]
    dimensions: Vec<String>,
    /// Maximum number of buckets of exponential latency histograms. 0 uses the explicit
    /// `latency_histogram_buckets` instead.
    #[attr(default = 0)]
    exponential_histogram_max_size: u32,
    /// Upper bounds of the latency histogram buckets.
    #[attr(default = ["2ms", "4ms", "6ms", "8ms", "10ms", "50ms", "100ms", "200ms", "400ms", "800ms", "1s", "1400ms", "2s", "5s", "10s", "15s"])]
    latency_histogram_buckets: Vec<Duration>,
    /// How often to flush metrics. `"0s"` flushes after every batch of spans.
    #[attr(default = "60s")]
    metrics_flush_interval: Duration,
    /// How often to expire unpaired spans.
    #[attr(
        default = "2s",
        unused = "unpaired spans are expired whenever spans arrive or metrics are flushed"
    )]
    store_expiration_loop: Duration,
    /// Whether to add the `virtual_node` label, which names the side without spans: `client` or
    /// `server`.
    #[attr(default = false)]
    virtual_node_extra_label: bool,
    /// Attributes that name an uninstrumented server, in order of priority. If empty, requests with
    /// only one span are not counted.
    #[attr(default = ["peer.service", "db.name", "db.system"])]
    virtual_node_peer_attributes: Vec<String>,
    /// Configures the store of unpaired spans.
    #[block(default)]
    store: StoreBlock,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Configures the store of unpaired spans.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct StoreBlock {
    /// Maximum number of unpaired spans. Further spans are dropped, counted in
    /// `traces_service_graph_dropped_spans_total`, and reported by `corten status`. Alloy's default is
    /// 1000.
    #[attr(default = 10000)]
    max_items: u64,
    /// How long a span waits for its pair. It must exceed the export interval of the SDKs, which is
    /// five seconds by default. Alloy's default is two seconds.
    #[attr(default = "10s")]
    ttl: Duration,
}

impl Default for StoreBlock {
    fn default() -> Self {
        Self {
            max_items: 10_000,
            ttl: Duration::from_secs(10),
        }
    }
}

impl StoreBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let refuse = |argument| Err(ArgumentError::new(argument, "must be greater than 0"));
        match (self.max_items, self.ttl) {
            (0, _) => refuse("max_items"),
            (_, Duration::ZERO) => refuse("ttl"),
            _ => Ok(()),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        for (argument, value) in [
            ("cache_loop", self.cache_loop),
            ("store_expiration_loop", self.store_expiration_loop),
        ] {
            if value.is_zero() {
                return Err(ArgumentError::new(argument, "must be greater than 0"));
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

    fn settings(&self, ctx: &ComponentContext) -> ServiceGraphSettings {
        let mut bounds = self.latency_histogram_buckets.clone();
        bounds.sort();
        bounds.dedup();
        ServiceGraphSettings {
            dimensions: self.dimensions.clone(),
            database_names: self.database_names(),
            peers: self.virtual_node_peer_attributes.clone(),
            has_virtual_label: self.virtual_node_extra_label,
            buckets: match self.exponential_histogram_max_size {
                0 => BucketLayout::Explicit(bounds.iter().map(Duration::as_secs_f64).collect()),
                max => BucketLayout::Exponential(max as usize),
            },
            waiting_max: usize::try_from(self.store.max_items).unwrap_or(usize::MAX),
            wait: self.store.ttl,
            instance: ctx.services().cluster().member(),
        }
    }

    fn interval(&self) -> Duration {
        self.metrics_flush_interval
    }

    fn output(&self) -> &OutputBlock {
        &self.output
    }
}

/// The `otelcol.connector.servicegraph` component.
pub type Component = aggregation::Component<Arguments>;

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn default_store_is_that_of_tempo() {
        let arguments: Arguments = decode("store { }\noutput { }").unwrap();
        assert_eq!(arguments.store, StoreBlock::default());
        let StoreBlock { max_items, ttl } = arguments.store;
        assert_eq!((max_items, ttl), (10_000, Duration::from_secs(10)));
    }

    #[test]
    fn zero_limits_are_rejected() {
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
    fn deprecated_database_attribute_has_priority() {
        let text = "database_name_attribute = \"db\"\noutput { }";
        let arguments: Arguments = decode(text).unwrap();
        assert_eq!(arguments.database_names(), ["db", "db.name"]);
    }
}
