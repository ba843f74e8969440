//! Serves liveness and readiness probes, like the Collector's `health_check` extension.
//!
//! The status is 200 when the admin server's `/-/ready` is, and 503 otherwise. A backend that is
//! down does not fail the probe, because its data is queued. The port closes when shutdown begins.
//!
//! ```alloy
//! otelcol.extension.health_check "default" {
//!     endpoint = "0.0.0.0:13133"
//! }
//! ```

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use engine::{
    graph::{self, ComponentContext, ComponentError},
    net::{
        ListenAddress,
        response::{HttpResponse, plain},
    },
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE, request::Parts};
use jiff::Timestamp;
use otelcol_shared::read_only_server::{ReadHandler, ReadOnlyServer, check_endpoint, not_found};
use serde_json::json;
use support::{ArgumentError, clock};
use tokio_util::sync::CancellationToken;

/// A reload delays the readiness check. After this time the previous result is served, which is
/// within the default timeout of a Kubernetes probe.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Arguments of `otelcol.extension.health_check`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:13133")]
    endpoint: String,
    /// The path of the probe. A path that ends in a slash also matches everything below it.
    #[attr(default = "/")]
    path: String,
    #[squash]
    server: ReadOnlyServer,
    /// Replaces the default JSON responses.
    #[block]
    response_body: Option<ResponseBodies>,
}

/// Fixed response bodies.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ResponseBodies {
    /// The body for status 200.
    #[attr(default)]
    healthy: String,
    /// The body for status 503.
    #[attr(default)]
    unhealthy: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if !self.path.starts_with('/') {
            return Err(ArgumentError::new("path", "must start with a slash"));
        }
        check_endpoint(&self.endpoint)
    }
}

/// The `otelcol.extension.health_check` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    up_since: Timestamp,
    was_ready: AtomicBool,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.load()?;
        let up_since = *ctx
            .reload_state::<OnceLock<Timestamp>>()
            .get_or_init(clock::timestamp);
        Ok(Self {
            arguments,
            up_since,
            was_ready: AtomicBool::new(false),
            ctx,
        })
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        vec![ListenAddress::Tcp(self.arguments.endpoint.clone())]
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            endpoint, server, ..
        } = &self.arguments;
        server.serve(endpoint, &self.ctx, self.clone(), stop).await
    }
}

impl ReadHandler for Component {
    async fn respond(&self, head: &Parts) -> HttpResponse {
        let requested = head.uri.path();
        let path = self.arguments.path.as_str();
        let matches = requested == path || path.ends_with('/') && requested.starts_with(path);
        if !matches {
            return not_found(path);
        }

        let check = self.ctx.services().readiness().is_ready();
        if let Ok(is_ready) = tokio::time::timeout(CHECK_TIMEOUT, check).await {
            self.was_ready.store(is_ready, Ordering::Relaxed);
        }
        let is_ready = self.was_ready.load(Ordering::Relaxed);
        let status = if is_ready {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        if let Some(ResponseBodies { healthy, unhealthy }) = &self.arguments.response_body {
            return plain(status, if is_ready { healthy } else { unhealthy }.clone());
        }

        let body = if is_ready {
            let uptime = Duration::try_from(clock::timestamp().duration_since(self.up_since));
            json!({
                "status": "Server available",
                "upSince": self.up_since.to_string(),
                "uptime": syntax::format_duration(uptime.unwrap_or_default()),
            })
        } else {
            json!({ "status": "Server not available", "upSince": "0001-01-01T00:00:00Z", "uptime": "" })
        };
        let mut response = plain(status, body.to_string());
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}
