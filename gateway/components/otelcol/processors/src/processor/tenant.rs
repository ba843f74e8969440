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

use engine::{
    batch::Consumer,
    graph::{ComponentContext, ComponentPort},
};
use otelcol_shared::{ConsumerHandle, ProfilesOutputBlock};
use support::tenant_splitter::{SplitterArguments, TenantSplitter};

/// The arguments of `otelcol.processor.tenant`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The resource attribute that names the tenant. Resources without it get no tenant.
    #[attr]
    from_resource: String,
    /// The components to send telemetry to.
    #[block]
    output: ProfilesOutputBlock,
}

/// The exports of `otelcol.processor.tenant`.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// Splits each batch by tenant.
pub type Component = TenantSplitter<Arguments>;

impl SplitterArguments for Arguments {
    type Exports = Exports;

    fn tenant_key(&self) -> &str {
        &self.from_resource
    }

    fn outputs(&self, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(self.output.outputs(ctx))
    }

    fn exports(input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }
}
