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

use engine::{
    batch::Consumer,
    graph::{ComponentContext, ComponentPort},
};
use support::tenant_splitter::{SplitterArguments, TenantSplitter};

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
pub type Component = TenantSplitter<Arguments>;

impl SplitterArguments for Arguments {
    type Exports = ReceiverExports;

    fn tenant_key(&self) -> &str {
        &self.from_label
    }

    fn outputs(&self, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&self.forward_to).for_component(ctx))
    }

    fn exports(input: Arc<ComponentPort>) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(input),
        }
    }
}
