//! Forwards telemetry unchanged, to join or fork pipelines at a named point.
//!
//! ```alloy
//! otelcol.connector.forward "default" {
//!     output {
//!         logs = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

use std::sync::Arc;

use engine::{
    batch::Consumer,
    graph::{self, ComponentContext, ComponentError},
};
use otelcol_shared::{ConsumerHandle, ProfilesOutputBlock, output::SignalRouter};

/// Arguments of `otelcol.connector.forward`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Where to send the data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<otelcol_shared::DebugMetrics>,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.connector.forward` component.
#[derive(Debug)]
pub struct Component {
    outputs: Arc<SignalRouter>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            outputs: Arc::new(arguments.output.outputs(&ctx)),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.outputs.clone())
    }
}
