//! Receives browser telemetry from the Grafana Faro Web SDK as OTLP logs and traces.
//!
//! Each log, exception, measurement and event becomes a log record with a logfmt body and a `kind`
//! attribute. An exception also has a `hash` attribute. It covers the whole message, whereas recent
//! Collectors first remove URLs and IDs. A signal without a consumer is ignored.
//!
//! For source maps and Loki entries, use `faro.receiver`. This component is tested with sample
//! payloads, but not with the SDK.
//!
//! ```alloy
//! otelcol.receiver.faro "default" {
//!     cors {
//!         allowed_origins = ["https://shop.example.com"]
//!         allowed_headers = ["*"]
//!     }
//!
//!     output {
//!         logs   = [otelcol.exporter.debug.default.input]
//!         traces = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

mod line;
mod translate;

use std::sync::Arc;

use engine::{
    batch::{Codec, Refusal},
    net::response::{HttpResponse, only_post, plain, refuse},
};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use protos::Signal;

use super::{
    admission::BodyFormat,
    http::{HttpIngest, RouteHandler},
    http_component::{HttpComponent, HttpReceiver, check_address},
};

/// Arguments of `otelcol.receiver.faro`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on. All paths accept requests.
    #[attr(default = "localhost:8080")]
    endpoint: String,
    #[squash]
    settings: HttpSettings,
    /// Where to send the logs and traces.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.faro` component.
pub type Component = HttpComponent<Arguments>;

impl HttpReceiver for Arguments {
    fn endpoint(&self) -> &str {
        &self.endpoint
    }

    fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    fn output(&self) -> OutputBlock {
        self.output.clone()
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        FaroHandler(ingest)
    }
}

struct FaroHandler(HttpIngest);

impl FaroHandler {
    fn has_consumer(&self, signal: Signal) -> bool {
        !self.0.admission.outputs.for_signal(signal).is_empty()
    }

    async fn accept(
        &self,
        first: Signal,
        codec: Codec,
        head: &Parts,
        body: Incoming,
    ) -> Result<(), Refusal> {
        let received = self.0.receive(first, codec, head, body).await?;
        let has_second = first == Signal::Traces && self.has_consumer(Signal::Logs);
        let second = has_second.then(|| self.0.again(&received)).transpose()?;
        let mut within_limits = Ok(());
        for (signal, request) in [(first, Some(received)), (Signal::Logs, second)] {
            let Some(request) = request else { continue };
            let format = BodyFormat::Other(Arc::new(move |body, budget| {
                translate::request(signal, body, budget)
            }));
            let accepted = self.0.submit(signal, format, request).await?;
            within_limits = within_limits.and(accepted.within_limits());
        }
        within_limits
    }
}

impl RouteHandler for FaroHandler {
    fn ingest(&self) -> &HttpIngest {
        &self.0
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        if head.method != Method::POST {
            return Ok(only_post());
        }
        let first = if self.has_consumer(Signal::Traces) {
            Signal::Traces
        } else {
            Signal::Logs
        };
        if let Some(reason) = self.0.admission.refuse_unrouted(first) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }
        let codec = self.0.codec(&head.headers)?;
        Ok(
            match Box::pin(self.accept(first, codec, head, body)).await {
                Ok(()) => plain(StatusCode::ACCEPTED, ""),
                Err(refusal) => refuse(&refusal),
            },
        )
    }
}
