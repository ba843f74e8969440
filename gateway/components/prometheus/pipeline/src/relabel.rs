//! Rewrites the labels of series, or drops series, with relabel rules.
//!
//! ```alloy
//! prometheus.relabel "default" {
//!     forward_to = [prometheus.remote_write.default.receiver]
//!
//!     rule {
//!         source_labels = ["__name__"]
//!         regex         = "go_.*"
//!         action        = "drop"
//!     }
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, CommitEffects, Consumer, Payload, PrometheusPayload, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
    relabel::{RelabelRules, RelabelScratch, cached_results},
};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use protos::prometheus::edit_labels;
use support::{
    blocks::rule::{self, RuleBlock},
    component_metrics,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{MetricsReceiver, fanout};

/// Arguments of `prometheus.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to forward the relabeled series to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// The maximum number of series to cache.
    #[attr(default = 100_000, unused = "the relabel cache has a fixed size")]
    max_cache_size: u64,
    /// How long to cache a series.
    #[attr(default = "0s", unused = "relabel cache entries do not expire")]
    cache_ttl: Duration,
    /// Relabel rules, applied in order. Without rules, all series are forwarded unchanged.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

/// Exports of `prometheus.relabel`.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Receiver to send series to.
    #[attr]
    receiver: MetricsReceiver,
    /// The configured rules, for use in other components.
    #[attr]
    rules: RelabelRules,
}

/// The `prometheus.relabel` component.
pub type Component = ProcessorComponent<SeriesRelabeler>;

/// Applies relabel rules to series.
pub struct SeriesRelabeler {
    rules: RelabelRules,
    rules_hash: u64,
    counters: RelabelCounters,
}

impl Processor for SeriesRelabeler {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            rules: rule::compile(&arguments.rules)?,
            rules_hash: xxh3_64(format!("{:?}", arguments.rules).as_bytes()),
            counters: RelabelCounters::new(ctx),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            receiver: MetricsReceiver(input),
            rules: self.rules.clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let path = &mut batch.context.path_hash;
        *path = xxh3_64_with_seed(&path.to_le_bytes(), self.rules_hash);
        let relabeled = self.edit(batch.payload.prometheus()?);
        effects.add(&self.counters.forwarded, relabeled.items());
        batch.payload = Payload::Prometheus(relabeled);
        Ok(())
    }
}

#[derive(Debug)]
struct RelabelCounters {
    hits: Counter,
    misses: Counter,
    size: Gauge,
    processed: Counter,
    written: Counter,
    forwarded: Counter,
}

impl RelabelCounters {
    fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| component_metrics::counter(ctx, name, help);
        // Registered for queries that were written for Alloy.
        counter(
            "prometheus_relabel_cache_ttl_evictions",
            "Always 0, because relabel cache entries do not expire",
        );

        Self {
            hits: counter(
                "prometheus_relabel_cache_hits",
                "Number of series relabeled without running a regular expression",
            ),
            misses: counter(
                "prometheus_relabel_cache_misses",
                "Number of series for which a regular expression had to run",
            ),
            size: component_metrics::gauge(
                ctx,
                "prometheus_relabel_cache_size",
                "Number of results in the relabel cache, which all components share",
            ),
            processed: counter(
                "prometheus_relabel_metrics_processed",
                "Number of series received",
            ),
            written: counter(
                "prometheus_relabel_metrics_written",
                "Number of series forwarded after relabeling",
            ),
            forwarded: component_metrics::forwarded(ctx),
        }
    }
}

impl SeriesRelabeler {
    /// Applies the rules to all series of a request.
    fn edit(&self, series: &PrometheusPayload) -> PrometheusPayload {
        if self.rules.is_empty() {
            return series.clone();
        }
        let mut scratch = RelabelScratch::default();
        let (mut processed, mut kept, mut misses) = (0, 0, 0);
        let edited = edit_labels(series.body(), series.written(), |labels| {
            let is_kept = self.rules.apply_encoded(labels, &mut scratch);
            processed += 1;
            kept += u64::from(is_kept);
            misses += u64::from(scratch.take_cache_miss());
            is_kept
        });

        let counters = &self.counters;
        counters.processed.inc_by(processed);
        counters.written.inc_by(kept);
        counters.misses.inc_by(misses);
        counters.hits.inc_by(processed - misses);
        counters.size.set(cached_results() as i64);
        match edited {
            None => series.clone(),
            Some((body, written)) => PrometheusPayload::new(body.into(), written),
        }
    }
}
