//! Exposes Corten's own metrics, the same as on `/metrics`.
//!
//! ```alloy
//! prometheus.exporter.self "default" { }
//!
//! prometheus.scrape "self" {
//!     targets    = prometheus.exporter.self.default.targets
//!     forward_to = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::{future::ready, sync::Arc};

use engine::{
    graph::{self, ComponentContext, ComponentError, Health},
    telemetry::{MetricsEndpoint, OPEN_METRICS},
};
use tokio_util::sync::CancellationToken;

use super::{Exports, host_name};

/// This component has no arguments.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {}

/// The `prometheus.exporter.self` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(_: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { ctx })
    }

    fn exports(&self) -> Exports {
        Exports::new(&self.ctx, "self", &host_name())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx.report(Health::healthy("serving metrics"));
        let services = self.ctx.services().clone();
        let _open = self
            .ctx
            .services()
            .metrics_endpoints()
            .open(self.ctx.id(), move |_| {
                let text = services.process_metrics().encode();
                let exhibit = text.map(|text| MetricsEndpoint {
                    content_type: OPEN_METRICS,
                    body: text.into(),
                });
                ready(exhibit.map_err(|_| "failed to encode metrics".into()))
            });
        stop.cancelled().await;
        Ok(())
    }
}
