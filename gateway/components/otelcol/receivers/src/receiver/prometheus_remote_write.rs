//! Receives Prometheus remote write as OpenTelemetry metrics, and responds once they are in the WAL.
//!
//! It is the Collector's `prometheus_remote_write` receiver, and serves `/api/v1/write`. If the
//! series go to a Prometheus backend, use `prometheus.receive_http`, which needs no conversion.
//!
//! ```alloy
//! otelcol.receiver.prometheus_remote_write "default" {
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod target_info;

use std::{borrow::Cow, sync::Arc};

use engine::{
    batch::{Codec, Refusal, Tenant},
    net::response::{HttpResponse, only_post, plain},
};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use parking_lot::Mutex;
use prometheus_pipeline::receive_http::{WriteOutcome, negotiate_version, refusal_response};
use protos::{
    Budget, FormatError, Signal, Translated,
    prometheus::{
        Version, Written, accept, resolved_size,
        to_otlp::{ConversionOptions, Origin, convert_with, converted_size},
    },
};

use self::target_info::TargetInfoCache;
use super::{
    admission::BodyFormat,
    clustering::{ClusteringBlock, ReceiverRouting},
    http::{HttpIngest, RouteHandler},
    http_component::{HttpComponent, HttpReceiver, check_address},
    prometheus_metadata::MetadataCache,
};

const PATH: &str = "/api/v1/write";

/// The instrumentation scope of series that have no scope labels.
const SCOPE: &str = "otelcol/prometheusremotewritereceiver";

/// Arguments of `otelcol.receiver.prometheus_remote_write`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:9090")]
    endpoint: String,
    #[squash]
    settings: HttpSettings,
    /// How data is distributed across the cluster. In a cluster, an omitted block means enabled where
    /// the later components need it and allow it. Specific to Corten.
    /// The key `resource` consists of the labels `job` and `instance`.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.prometheus_remote_write` component.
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

    fn routing(&self) -> Option<ReceiverRouting> {
        let mut routing = ReceiverRouting::from_block(self.clustering.as_ref())?;
        // The other attributes come from `target_info`, which only some nodes may have received.
        routing.keys.is_by_target = true;
        Some(routing)
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        RemoteWriteHandler {
            caches: ingest.admission.ctx.reload_state(),
            ingest,
        }
    }
}

/// What earlier requests have declared about the series of later ones.
#[derive(Default)]
struct RequestCaches {
    metadata: MetadataCache,
    target_info: Mutex<TargetInfoCache>,
}

struct RemoteWriteHandler {
    ingest: HttpIngest,
    caches: Arc<RequestCaches>,
}

impl RouteHandler for RemoteWriteHandler {
    fn ingest(&self) -> &HttpIngest {
        &self.ingest
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        if head.uri.path() != PATH {
            let text = format!("no such path; send remote write requests to {PATH}\n");
            return Ok(plain(StatusCode::NOT_FOUND, text));
        }
        if head.method != Method::POST {
            return Ok(only_post());
        }
        if let Some(reason) = self.ingest.admission.refuse_unrouted(Signal::Metrics) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }
        let version = match negotiate_version(&head.headers, &[Version::V1, Version::V2]) {
            Ok(version) => version,
            Err(message) => return Ok(plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, message + "\n")),
        };
        Ok(match self.write(version, head, body).await {
            Ok(outcome) => outcome.respond(),
            Err(refusal) => refusal_response(&refusal),
        })
    }
}

impl RemoteWriteHandler {
    async fn write(
        &self,
        version: Version,
        head: &Parts,
        body: Incoming,
    ) -> Result<WriteOutcome, Refusal> {
        let ingest = &self.ingest;
        let received = ingest.receive(Signal::Metrics, Codec::Snappy, head, body);
        let received = received.await?;
        let translator = Arc::new(RequestTranslator {
            version,
            tenant: received.tenant().clone(),
            caches: self.caches.clone(),
            written: Mutex::default(),
        });

        let shared = translator.clone();
        let format =
            BodyFormat::Other(Arc::new(move |body, budget| shared.translate(body, budget)));
        let accepted = ingest.submit(Signal::Metrics, format, received).await?;
        let written = *translator.written.lock();
        Ok(WriteOutcome {
            written,
            rejected: accepted.rejected,
            reason: accepted.message,
        })
    }
}

/// Translates one request, and keeps its counts for the response.
struct RequestTranslator {
    version: Version,
    tenant: Tenant,
    caches: Arc<RequestCaches>,
    written: Mutex<Written>,
}

impl RequestTranslator {
    fn translate(&self, body: &[u8], budget: &Budget) -> Result<Translated, FormatError> {
        let check_memory = |bytes: u64| {
            if bytes > budget.heap {
                return Err(FormatError::memory_limit(budget.heap));
            }
            Ok(())
        };
        if self.version == Version::V2 {
            // The series are copied when their buffer grows.
            check_memory(2 * resolved_size(body))?;
        }
        let accepted = accept(self.version, body, &Budget::default())?;
        *self.written.lock() = accepted.written;

        let mut series = accepted.body.map_or(Cow::Borrowed(body), Cow::Owned);
        let known = target_info::resolve(&self.caches.target_info, &self.tenant, &series);
        let known_bytes: usize = known.iter().map(|info| info.len()).sum();
        check_memory(2 * (series.len() + known_bytes) as u64)?;
        for info in known {
            series.to_mut().extend_from_slice(&info);
        }
        let metadata = self.caches.metadata.resolve(&self.tenant, &series);

        let mut options = ConversionOptions::default();
        options.scope_name = SCOPE;
        options.scope_version = env!("CARGO_PKG_VERSION");
        options.reads_scope_labels = true;
        options.is_remote_write = true;
        options.series_metadata = Some(&metadata);
        let origin = Origin::default();
        let input_bytes = series.len() + metadata.memory_size();
        check_memory(converted_size(&series, &origin, options).saturating_add(input_bytes) as u64)?;
        let converted = convert_with(&series, &origin, options);

        let dropped = accepted.rejected + converted.dropped.total();
        let reason = accepted.reason.as_deref();
        let reason = reason.unwrap_or("a series has no name, or does not fit its metric's type");
        Ok(Translated {
            body: converted.body,
            dropped,
            reason: (dropped > 0).then(|| FormatError::new(reason)),
        })
    }
}
