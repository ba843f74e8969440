//! Watches Kubernetes events, and forwards each new or updated event as a log record.
//!
//! It needs `list` and `watch` on `events`. Like `otelcol.receiver.k8sobjects`, it starts at the
//! present, and resumes after a restart at the position that it committed with its records.
//!
//! ```alloy
//! otelcol.receiver.k8s_events "default" {
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use otelcol_shared::OutputBlock;
use tokio_util::sync::CancellationToken;

use super::k8sobjects;
use crate::polling::kubernetes::ClusterAccess;

/// Arguments of `otelcol.receiver.k8s_events`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// Namespaces to watch. If empty, all namespaces are watched.
    #[attr(default)]
    namespaces: Vec<String>,
    #[squash]
    access: ClusterAccess,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

pub(crate) struct Component(Arc<k8sobjects::Component>);

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let watch = k8sobjects::Component::for_events(
            arguments.namespaces,
            arguments.access,
            arguments.output,
            ctx,
        )?;
        Ok(Self(Arc::new(watch)))
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        graph::Component::run(self.0.clone(), stop).await
    }
}
