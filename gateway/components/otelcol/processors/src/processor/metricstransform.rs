//! Renames, copies, combines and regroups metrics, and edits or aggregates their attributes.
//!
//! Aggregation merges data points that have the same timestamp within one batch. It does not
//! aggregate across batches, resources or scopes.
//!
//! ```alloy
//! otelcol.processor.metricstransform "default" {
//!     transform {
//!         include  = "system.cpu.time"
//!         action   = "update"
//!         new_name = "host.cpu.time"
//!
//!         operation {
//!             action    = "aggregate_labels"
//!             label_set = ["state"]
//!         }
//!     }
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

mod operation;
mod rule;

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, MetricUnit, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{ConsumerHandle, OutputBlock};
use protos::{
    Budget, MemoryMeter, Signal, count_items,
    otlp::{
        ExportMetricsServiceRequest, Message,
        metrics::v1::{Metric, ResourceMetrics, ScopeMetrics},
    },
};
use support::rate_limited_log::RateLimitedLog;
use tokio::time::Instant;

use self::{
    operation::set_label,
    rule::{TransformAction, TransformBlock, TransformRule},
};
use super::edited::{EditedRequest, rewrite};

/// Arguments of `otelcol.processor.metricstransform`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The transformations, which are applied in order.
    #[block(name = "transform")]
    transforms: Vec<TransformBlock>,
    /// Where to send the processed data.
    #[block]
    output: OutputBlock,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.metricstransform` component.
pub type Component = ProcessorComponent<MetricsTransformer>;

/// The compiled transformations.
#[derive(Debug)]
pub struct MetricsTransformer {
    rules: Vec<TransformRule>,
    failures: RateLimitedLog,
}

impl Processor for MetricsTransformer {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let rules = arguments.transforms.into_iter().map(TransformRule::new);
        Ok(Self {
            rules: rules.collect::<Result<Vec<_>, _>>()?,
            failures: RateLimitedLog::default(),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Resource.only_if(self.rules.iter().any(|rule| rule.block.combines_points()))
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        rewrite(batch, ctx, |signal, body, meter| {
            if signal != Signal::Metrics {
                return None;
            }
            let body = self.transform(ctx.id(), body, meter)?;
            let items = count_items(signal, &body);
            Some(EditedRequest { body, items })
        })
    }
}

impl MetricsTransformer {
    /// Returns `None` if the memory budget is exhausted.
    fn transform(
        &self,
        component: &str,
        body: &[u8],
        meter: &mut dyn MemoryMeter,
    ) -> Option<Vec<u8>> {
        let decoded_bytes = protos::check(Signal::Metrics, body, &Budget::UNLIMITED)
            .ok()?
            .heap_estimate as usize;
        // Copies are charged at the request's ratio of decoded to encoded size, plus their encoding.
        let ratio = decoded_bytes.div_ceil(body.len().max(1)) + 1;
        let mut charge = |encoded: usize| meter.charge(encoded.saturating_mul(ratio)).then_some(());
        charge(body.len())?;

        let mut request = ExportMetricsServiceRequest::decode(body).ok()?;
        let mut groups = Vec::new();
        for entry in &mut request.resource_metrics {
            for scope in &mut entry.scope_metrics {
                for rule in &self.rules {
                    let metrics = self.apply(component, rule, scope, &mut charge)?;
                    if metrics.is_empty() {
                        continue;
                    }

                    let mut resource = entry.resource.clone().unwrap_or_default();
                    for (key, value) in &rule.block.group_resource_labels {
                        set_label(&mut resource.attributes, key, value);
                    }
                    let group = ResourceMetrics {
                        resource: Some(resource),
                        scope_metrics: vec![ScopeMetrics {
                            scope: scope.scope.clone(),
                            metrics,
                            schema_url: scope.schema_url.clone(),
                        }],
                        schema_url: entry.schema_url.clone(),
                    };
                    charge(group.encoded_len())?;
                    groups.push(group);
                }
            }
            entry
                .scope_metrics
                .retain(|scope| !scope.metrics.is_empty());
        }

        request
            .resource_metrics
            .retain(|entry| !entry.scope_metrics.is_empty());
        request.resource_metrics.extend(groups);
        Some(request.encode_to_vec())
    }

    /// Applies a rule to a scope, and returns the metrics that move to a resource of their own.
    fn apply(
        &self,
        component: &str,
        rule: &TransformRule,
        scope: &mut ScopeMetrics,
        charge: &mut impl FnMut(usize) -> Option<()>,
    ) -> Option<Vec<Metric>> {
        let metrics = &mut scope.metrics;
        match rule.block.action {
            TransformAction::Update => metrics.retain_mut(|metric| rule.update(metric)),
            TransformAction::Insert => {
                let copies = rule.copies(metrics);
                charge(copies.iter().map(Message::encoded_len).sum())?;
                metrics.extend(copies);
            }
            TransformAction::Combine => {
                if let Err(error) = rule.combine(metrics)
                    && let Some(count) = self.failures.count("combine", Instant::now())
                {
                    tracing::warn!(component, count, "{error}");
                }
            }
            TransformAction::Group => return Some(rule.extract(metrics)),
        }
        Some(Vec::new())
    }
}
