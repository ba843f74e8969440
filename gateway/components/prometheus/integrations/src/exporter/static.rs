//! Exposes fixed metrics that are defined in the configuration.
//!
//! ```alloy
//! prometheus.exporter.static "site" {
//!     text = `site_info{region="eu"} 1`
//! }
//!
//! prometheus.scrape "site" {
//!     targets    = prometheus.exporter.static.site.targets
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

use bytes::Bytes;
use engine::{
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health,
        UpdateResult,
    },
    telemetry::MetricsEndpoint,
};
use protos::prometheus::exposition::{Format, Options, Parser};
use support::ArgumentError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Exports;

/// Arguments of `prometheus.exporter.static`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Metrics to expose, in the Prometheus text format.
    #[attr(default)]
    text: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let mut parser = Parser::new(Format::Text, Options::default());
        parser.feed(self.text.as_bytes());
        parser.finish();
        loop {
            match parser.next() {
                Ok(Some(_)) => {}
                Ok(None) => return Ok(()),
                Err(error) => {
                    let why = format!("is not in Prometheus's text format: {error}");
                    return Err(ArgumentError::new("text", why));
                }
            }
        }
    }
}

/// The `prometheus.exporter.static` component.
#[derive(Debug)]
pub struct Component {
    text: watch::Sender<Bytes>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            text: watch::Sender::new(arguments.text.into()),
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        let text = change.new.text.clone().into();
        Ok(Some(ComponentUpdate::send(&self.text, text)))
    }

    fn exports(&self) -> Exports {
        Exports::new(&self.ctx, "static", self.ctx.id())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx.report(Health::healthy("serving metrics"));
        let text = self.text.subscribe();
        let page = move || MetricsEndpoint {
            content_type: "text/plain; version=0.0.4; charset=utf-8",
            body: text.borrow().clone(),
        };
        let metrics_endpoints = self.ctx.services().metrics_endpoints();
        let _open = metrics_endpoints.open(self.ctx.id(), move |_| ready(Ok(page())));
        stop.cancelled().await;
        Ok(())
    }
}
