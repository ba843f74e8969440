//! Groups items by attribute values, and moves those attributes to the resource.
//!
//! ```alloy
//! otelcol.processor.groupbyattrs "hosts" {
//!     keys = ["host.name"]
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod groups;

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock};
use protos::count_items;

pub(crate) use self::groups::regroup_request;
use super::edited::{EditedRequest, rewrite};

/// Arguments of `otelcol.processor.groupbyattrs`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Attributes to move from log records, spans and data points to their resource. Items with
    /// equal resource and scope are then merged. If empty, only already equal resources and scopes
    /// are merged.
    #[attr(default)]
    keys: Vec<String>,
    /// Where to send the processed data.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.groupbyattrs` component.
pub type Component = ProcessorComponent<AttributeGrouper>;

/// The attribute keys to group by.
#[derive(Debug)]
pub struct AttributeGrouper {
    keys: Vec<String>,
}

impl Processor for AttributeGrouper {
    type Arguments = Arguments;
    type Exports = Exports;

    const MERGES_RESOURCES: bool = true;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            keys: arguments.keys,
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        rewrite(batch, ctx, |signal, body, meter| {
            let body = regroup_request(signal, body, &self.keys, meter)?;
            let items = count_items(signal, &body);
            Some(EditedRequest { body, items })
        })
    }
}
