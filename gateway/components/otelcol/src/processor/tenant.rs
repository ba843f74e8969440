//! Assigns telemetry that has no tenant to the tenant that a resource attribute names. Data that
//! already has a tenant keeps it. Specific to Corten.
//!
//! ```alloy
//! otelcol.processor.tenant "by_namespace" {
//!     from_resource = "k8s.namespace.name"
//!
//!     output {
//!         logs    = [otelcol.exporter.debug.default.input]
//!         metrics = [otelcol.exporter.debug.default.input]
//!         traces  = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

use std::sync::Arc;

use common::tenant_admission::forward_by_tenant;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer},
    graph::{self, ComponentContext, ComponentError},
};

use crate::{ConsumerHandle, OutputBlock, output::SignalRouter};

/// The arguments of `otelcol.processor.tenant`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The resource attribute that names the tenant. Resources without it get no tenant.
    #[attr]
    from_resource: String,
    /// The components to send telemetry to.
    #[block]
    output: OutputBlock,
}

/// The exports of `otelcol.processor.tenant`.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// Splits each batch by tenant.
#[derive(Debug)]
pub struct Component {
    attribute: String,
    outputs: SignalRouter,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            attribute: arguments.from_resource,
            outputs: arguments.output.outputs(&ctx),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        let input = ConsumerHandle(self.ctx.input());
        Exports { input }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(forward_by_tenant(batch, &self.attribute, &self.outputs))
    }
}
