//! Converts Prometheus series to OpenTelemetry metrics.
//!
//! The type of a series (a counter, part of a histogram) comes from the scraped target or from the
//! sender's metric metadata. Without either, it is a gauge, unless it was pushed and its name ends in
//! `_total`.
//!
//! ```alloy
//! otelcol.receiver.prometheus "default" {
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

mod conversion;

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, OtlpPayload, Payload, Refusal, StagedWrites},
    graph::{self, ComponentContext, ComponentError},
};
use otelcol_shared::{
    DebugMetrics, OutputBlock, output::SignalRouter, string_value::string_attribute,
};
use protos::{
    Signal,
    otlp::{ExportMetricsServiceRequest, Message},
    prometheus::to_otlp::{Dropped, Origin},
};
use support::{
    receivers::prometheus::{MetricsReceiver, ReceiverExports},
    recent_series::RecentSeries,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::conversion::ConversionArguments;
use super::prometheus_metadata::MetadataCache;

/// Arguments of `otelcol.receiver.prometheus`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    #[squash]
    conversion: ConversionArguments,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.prometheus` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    outputs: SignalRouter,
    recent: RecentSeries,
    /// For series that were not scraped.
    metadata: Arc<MetadataCache>,
    conversion: ConversionArguments,
    /// Added to each resource that lacks them.
    pod_attributes: BTreeMap<String, String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = arguments.output.outputs(&ctx);
        Ok(Self {
            recent: RecentSeries::new(&ctx),
            metadata: ctx.reload_state(),
            ctx,
            outputs,
            conversion: arguments.conversion,
            pod_attributes: BTreeMap::new(),
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        stop.cancelled().await;
        self.recent.save_at_shutdown().await;
        Ok(())
    }
}

impl Consumer for Component {
    fn merges_resources(&self) -> bool {
        true
    }

    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.convert_batch(batch))
    }
}

impl Component {
    /// Creates the receiver for the scrapes of a `receiver_creator` template.
    pub(crate) fn for_pod(
        output: &OutputBlock,
        conversion: ConversionArguments,
        pod_attributes: BTreeMap<String, String>,
        ctx: ComponentContext,
    ) -> Self {
        let outputs = output.outputs(&ctx);
        Self {
            recent: RecentSeries::new(&ctx),
            metadata: Arc::default(),
            ctx,
            outputs,
            conversion,
            pod_attributes,
        }
    }

    fn add_pod_attributes(&self, body: Vec<u8>) -> Vec<u8> {
        if self.pod_attributes.is_empty() {
            return body;
        }
        let Ok(mut request) = ExportMetricsServiceRequest::decode(body.as_slice()) else {
            return body;
        };

        for metrics in &mut request.resource_metrics {
            let attributes = &mut metrics.resource.get_or_insert_default().attributes;
            for (name, value) in &self.pod_attributes {
                if !attributes.iter().any(|attribute| attribute.key == *name) {
                    attributes.push(string_attribute(name, value.as_str()));
                }
            }
        }
        request.encode_to_vec()
    }

    async fn convert_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        if !self.recent.remove_unknown(&mut batch)? {
            return Ok(StagedWrites::nothing());
        }
        self.recent.recorder(&batch.context)(&batch.payload.prometheus()?.index().hashes);

        let tenant = batch.context.tenant.clone();
        let unknown = Origin::default();
        let origin = batch.context.origin.take();
        let body = batch.payload.prometheus()?.body();
        let mut memory = self.ctx.working_memory(&batch);
        let metadata = origin
            .is_none()
            .then(|| self.metadata.resolve(&tenant, body));
        let origin = origin.as_deref().unwrap_or(&unknown);
        let converted = self
            .conversion
            .convert(body, origin, metadata.as_ref(), &mut memory)?;

        let mut staged = match converted.points {
            0 => StagedWrites::nothing(),
            points => {
                let body = self.add_pod_attributes(converted.body);
                memory.attach(&mut batch.context, body.len())?;
                let otlp = OtlpPayload::plain(Signal::Metrics, points, body.into());
                batch.payload = Payload::Otlp(otlp);
                self.outputs.consume(batch).await?
            }
        };

        let Dropped {
            unnamed,
            incomplete,
        } = converted.dropped;
        for (reason, items, message) in [
            ("unnamed", unnamed, "a series has no name"),
            (
                "incomplete",
                incomplete,
                "a histogram or summary has no count series",
            ),
        ] {
            staged
                .effects
                .dropped(self.ctx.id(), Signal::Metrics, &tenant, reason, items);
            staged.reject(reason, items, message);
        }
        Ok(staged)
    }
}
