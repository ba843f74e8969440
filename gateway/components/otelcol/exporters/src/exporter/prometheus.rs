//! Converts OpenTelemetry metrics to Prometheus series and forwards them to `prometheus.*`
//! components.
//!
//! The deltas of monotonic sums and histograms are added up, in series that have the label
//! `collector_instance_id`. Other samples are not tracked between requests, so they are forwarded
//! even if they are out of order. The backend decides whether to accept them.
//!
//! ```alloy
//! otelcol.exporter.prometheus "default" {
//!     forward_to = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod cache;
mod time_order;
mod totals;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, Payload, PrometheusPayload, Refusal, RefusalKind,
        StagedWrites, WorkingMemory,
    },
    graph::{self, ComponentContext, ComponentError, Fanout, InputSignals, UnsupportedSignal},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use protos::{
    BufferCharge,
    prometheus::from_otlp::{
        Converted, Converter, Dropped, OUTPUT_BYTES_MAX, Options, OutputLimitError,
    },
};
use support::{
    ArgumentError, clock, component_metrics,
    receivers::prometheus::{MetricsReceiver, fanout},
};
use tokio_util::sync::CancellationToken;

use self::{
    cache::{CacheTransaction, SeriesCache},
    totals::{AddedDeltas, DeltaTotals},
};
use super::{
    prometheus_pull::names::{RemoteWriteNames, TranslationStrategy},
    resource_labels::ResourceLabelsBlock,
};

/// The first conversion may write this multiple of the request, up to the size below. Histograms
/// repeat their labels for every bucket.
const USUAL_GROWTH: usize = 16;
const FIRST_OUTPUT_BYTES_MAX: usize = 8 << 20;

/// Arguments of `otelcol.exporter.prometheus`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send metrics to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Whether to add unit and type suffixes to metric names.
    #[attr(default = true)]
    add_metric_suffixes: bool,
    /// Whether to convert explicit-bucket histograms to native histograms with custom buckets.
    /// Sending them requires Remote Write 2.0.
    #[attr(default = false)]
    convert_classic_histograms_to_nhcb: bool,
    /// How often to remove series that have not been seen for five minutes from the cache.
    #[attr(default = "5m")]
    gc_frequency: Duration,
    /// Whether to forward metric metadata with each request.
    #[attr(default = false)]
    honor_metadata: bool,
    /// Whether to generate an `otel_scope_info` series for each scope.
    #[attr(default = false)]
    include_scope_info: bool,
    /// Whether to add the labels `otel_scope_name` and `otel_scope_version`. Alloy documents this
    /// as enabled by default, but never adds them.
    #[attr(default = false)]
    include_scope_labels: bool,
    /// Whether to generate a `target_info` series for each resource, with at most one sample every
    /// 30 seconds.
    #[attr(default = true)]
    include_target_info: bool,
    /// Whether `target_info` keeps `service.name`, `service.namespace` and `service.instance.id` as
    /// labels, in addition to `job` and `instance`.
    #[attr(default = false)]
    keep_identifying_resource_attributes: bool,
    /// Whether to add all resource attributes as labels to every series.
    #[attr(default = false)]
    resource_to_telemetry_conversion: bool,
    /// Whether to write a zero sample at the start time of a new or reset series.
    #[attr(default = false)]
    start_timestamp_zero_ingestion: bool,
    /// Translates names as the Collector's `prometheus_remote_write` exporter does, and overrides
    /// `add_metric_suffixes`. Scope labels then include the scope's attributes, and `target_info`
    /// needs a `job` or `instance` and one other attribute. Specific to Corten.
    #[attr]
    translation_strategy: Option<TranslationStrategy>,
    /// A prefix for all metric names. Requires `translation_strategy`. Specific to Corten.
    #[attr(default)]
    namespace: String,
    /// Adds some resource attributes as labels to every series. Requires `translation_strategy`.
    /// Specific to Corten.
    #[block]
    resource_constant_labels: Option<ResourceLabelsBlock>,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.gc_frequency.is_zero() {
            Err(ArgumentError::new("gc_frequency", "must be greater than 0"))
        } else if self.resource_constant_labels.is_some() && self.translation_strategy.is_none() {
            Err(ArgumentError::new(
                "resource_constant_labels",
                "requires translation_strategy",
            ))
        } else if !self.namespace.is_empty() && self.translation_strategy.is_none() {
            Err(ArgumentError::new(
                "namespace",
                "requires translation_strategy",
            ))
        } else {
            Ok(())
        }
    }

    fn options(&self) -> Options {
        Options {
            suffixes: self.add_metric_suffixes,
            target_info: self.include_target_info,
            scope_info: self.include_scope_info,
            scope_labels: self.include_scope_labels,
            identifying_attributes: self.keep_identifying_resource_attributes,
            resource_labels: self.resource_to_telemetry_conversion
                || self.resource_constant_labels.is_some(),
            custom_buckets: self.convert_classic_histograms_to_nhcb,
            metadata: self.honor_metadata,
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics. Other signals are dropped.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.exporter.prometheus` component.
#[derive(Debug)]
pub struct Component {
    options: Options,
    names: Option<Arc<RemoteWriteNames>>,
    outputs: Fanout,
    /// Idle converters, pooled to reuse their buffers.
    converters: Mutex<Vec<Converter>>,
    cache: SeriesCache,
    totals: Arc<DeltaTotals>,
    gc_frequency: Duration,
    forwarded: Counter,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals =
        InputSignals::METRICS.otherwise(UnsupportedSignal::Dropped("not_metrics"));

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            options: arguments.options(),
            names: arguments.translation_strategy.map(|strategy| {
                Arc::new(RemoteWriteNames {
                    strategy,
                    namespace: arguments.namespace,
                    resource_labels: arguments.resource_constant_labels,
                })
            }),
            outputs: fanout(&arguments.forward_to).for_component(&ctx),
            converters: Mutex::default(),
            cache: SeriesCache::new(
                arguments.start_timestamp_zero_ingestion,
                clock::milliseconds(),
            ),
            totals: DeltaTotals::for_component(&ctx),
            gc_frequency: arguments.gc_frequency,
            forwarded: component_metrics::forwarded(&ctx),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let clean_cache = async {
            loop {
                tokio::time::sleep(self.gc_frequency).await;
                self.cache.forget();
            }
        };
        tokio::select! {
            () = self.totals.sweep(stop) => Ok(()),
            never = clean_cache => never,
        }
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.convert_batch(batch))
    }
}

impl Component {
    async fn convert_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let tenant = batch.context.tenant.clone();
        let signal = batch.signal();
        // Most requests have no deltas, and the conversion finds that out at no extra cost.
        let mut conversion = self.convert(&batch)?;
        let deltas = conversion.0.dropped.delta;
        let mut added = None;
        if deltas > 0 {
            drop(conversion);
            added = Some(self.add_deltas(&mut batch, deltas)?);
            conversion = self.convert(&batch)?;
        }
        let (converted, transaction, memory) = conversion;
        let Converted {
            body,
            written,
            dropped,
        } = converted;

        let mut staged = if body.is_empty() {
            StagedWrites::nothing()
        } else {
            memory.attach(&mut batch.context, body.len())?;
            batch.payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
            self.outputs.consume(batch).await?
        };
        if let Some(added) = added {
            added.stage(&self.ctx, &tenant, &mut staged);
        }
        transaction.commit();
        staged.effects.add(&self.forwarded, written.items());

        let Dropped {
            delta,
            histogram,
            unnamed,
        } = dropped;
        for (reason, items, message) in [
            (
                "delta_temporality",
                delta,
                "Prometheus does not support deltas of a non-monotonic sum, or an unspecified \
                 temporality; export cumulative temporality",
            ),
            (
                "histogram",
                histogram,
                "a histogram has a scale below -4, or buckets that contradict its count",
            ),
            ("unnamed", unnamed, "a metric has no data or no name"),
        ] {
            staged
                .effects
                .dropped(self.ctx.id(), signal, &tenant, reason, items);
            staged.reject(reason, items, message);
        }
        Ok(staged)
    }

    /// Replaces the monotonic deltas of a batch with totals.
    fn add_deltas(&self, batch: &mut Batch, deltas: u64) -> Result<AddedDeltas, Refusal> {
        let body = batch.payload.otlp_body()?;
        let mut memory = self.ctx.working_memory(batch);
        memory.reserve(DeltaTotals::estimate_memory(&body, deltas))?;

        let mut converter = self.take_converter(output_limit_max(&memory));
        let series = converter.find_delta_series(&body, self.options);
        self.converters.lock().push(converter);
        let series = series.map_err(too_large)?;
        self.totals
            .add(&self.ctx, batch, (&body[..], &series), memory)
    }

    fn take_converter(&self, output_limit: usize) -> Converter {
        let idle = self.converters.lock().pop();
        let mut converter = idle.unwrap_or_else(|| match &self.names {
            Some(names) => Converter::like_collector(names.clone()),
            None => Converter::new(),
        });
        converter.set_output_limit(output_limit);
        converter
    }

    /// Converts a request to series. Their size is only known afterwards, so the conversion is
    /// repeated with more memory each time it reaches its limit.
    fn convert(
        &self,
        batch: &Batch,
    ) -> Result<(Converted, CacheTransaction<'_>, WorkingMemory), Refusal> {
        let bytes = batch.payload.otlp()?.bytes();
        let bytes = bytes.map_err(|error| Refusal::malformed(error.to_string()))?;
        let mut memory = self.ctx.working_memory(batch);
        let mut limit = (USUAL_GROWTH * bytes.len()).min(FIRST_OUTPUT_BYTES_MAX);
        let mut charge = BufferCharge::default();
        let limit_max = output_limit_max(&memory);

        loop {
            limit = limit.clamp(1, limit_max.max(1));
            charge.cover(limit, &mut memory);
            memory.check()?;
            let mut transaction = self.cache.begin(&batch.context.tenant);
            let mut converter = self.take_converter(limit);
            let now = clock::milliseconds();
            let converted = converter.convert(&bytes, self.options, now, &mut transaction);
            let may_be_out_of_order = converter.may_be_out_of_order();
            self.converters.lock().push(converter);
            match converted {
                Ok(mut converted) => {
                    if may_be_out_of_order {
                        converted.body = time_order::sorted_by_time(converted.body);
                    }
                    return Ok((converted, transaction, memory));
                }
                Err(_) if limit < limit_max => limit *= 2,
                Err(error) => return Err(too_large(error)),
            }
        }
    }
}

fn output_limit_max(memory: &WorkingMemory) -> usize {
    (memory.bytes_max() / BufferCharge::FACTOR).min(OUTPUT_BYTES_MAX)
}

fn too_large(error: OutputLimitError) -> Refusal {
    Refusal {
        kind: RefusalKind::TooLarge,
        reason: "too_large",
        cause: None,
        message: error.to_string().into(),
    }
}
