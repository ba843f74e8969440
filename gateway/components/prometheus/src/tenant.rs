//! Assigns series that have no tenant, such as scraped ones, to the tenant that a label names.
//! Series that already have a tenant keep it. Specific to Corten.
//!
//! ```alloy
//! prometheus.tenant "by_namespace" {
//!     from_label = "namespace"
//!     forward_to = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::sync::Arc;

use common::tenant_admission::forward_by_tenant;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer},
    graph::{self, ComponentContext, ComponentError, Fanout},
};

use crate::{MetricsReceiver, ReceiverExports, fanout};

/// Arguments of `prometheus.tenant`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send series to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// The label that names the tenant. Series without it get no tenant.
    #[attr]
    from_label: String,
}

/// Splits each batch by tenant.
#[derive(Debug)]
pub struct Component {
    label: String,
    outputs: Fanout,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            label: arguments.from_label,
            outputs: fanout(&arguments.forward_to).of(&ctx),
            ctx,
        })
    }

    fn exports(&self) -> ReceiverExports {
        let receiver = MetricsReceiver(self.ctx.input());
        ReceiverExports { receiver }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(forward_by_tenant(batch, &self.label, &self.outputs))
    }
}
