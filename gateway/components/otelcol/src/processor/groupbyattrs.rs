//! Puts together what has the same attributes, and moves these to the resource.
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
    batch::{Batch, Consumer, Effects, Refusal},
    graph::{ComponentContext, Port, Processing, Processor},
};
use protos::count_items;

use self::groups::regroup;
use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    edited::{Edited, rewrite},
};

/// By what log records, spans and data points are put together.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Attributes that move from the items to their resource. Items that then have the same resource and the
    /// same scope are put together. Without any key, only what has the same ones already is.
    #[attr(default)]
    keys: Vec<String>,
    /// Where everything goes.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes batches.
    #[attr]
    input: ConsumerHandle,
}

/// Regroups requests and hands them on.
pub type Component = Processing<Grouper>;

/// The attributes by which items are grouped.
#[derive(Debug)]
pub struct Grouper {
    keys: Vec<String>,
}

impl Processor for Grouper {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        Ok(Self {
            keys: arguments.keys,
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        rewrite(batch, ctx, |signal, body| {
            let body = regroup(signal, body, &self.keys)?;
            let items = count_items(signal, &body);
            Some(Edited { body, items })
        })
    }
}
