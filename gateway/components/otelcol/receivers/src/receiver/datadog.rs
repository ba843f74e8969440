//! Receives traces, metrics and logs from Datadog agents, tracers and libraries, and responds once
//! they are in the WAL.
//!
//! ```alloy
//! otelcol.receiver.datadog "default" {
//!     endpoint = "127.0.0.1:8126"
//!
//!     output {
//!         traces  = [otelcol.exporter.otlphttp.default.input]
//!         metrics = [otelcol.exporter.otlphttp.default.input]
//!         logs    = [otelcol.exporter.otlphttp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "http://127.0.0.1:4318"
//!     }
//! }
//! ```
//!
//! | data | paths |
//! |---|---|
//! | spans from tracers | `/v0.3/traces`, `/v0.4/traces`, `/v0.5/traces`, `/v0.7/traces` |
//! | spans from an agent | `/api/v0.2/traces` |
//! | metrics | `/api/v1/series`, `/api/v2/series`, `/api/intake/metrics/v3/series`, `/api/v1/sketches`, `/api/beta/sketches` |
//! | service checks | `/api/v1/check_run` |
//! | logs | `/api/v2/logs` |
//!
//! Data is converted to OTLP with OpenTelemetry's semantic conventions. Trace IDs have 128 bits if
//! the tracer sends both halves, so Datadog and OpenTelemetry spans join the same trace. APM
//! statistics are discarded. Clients send all spans instead, from which
//! `otelcol.connector.spanmetrics` can derive metrics.

mod intake;

use std::{sync::Arc, time::Duration};

use engine::ingest::AcceptedBatch;
use engine::net::response::{HttpResponse, plain, refuse};
use http::{HeaderValue, Method, StatusCode, header::CONTENT_TYPE, request::Parts};
use hyper::body::{Body, Incoming};
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use protos::{
    Signal,
    datadog::{self, LogOptions, TraceIds, Tracer},
};
use serde_json::json;
use support::clock;

use self::intake::{IntakeBlock, IntakeForwarder};
use super::{
    admission::BodyFormat,
    clustering::{ClusteringBlock, ReceiverRouting},
    http::{HttpIngest, RouteHandler, content_type},
    http_component::{HttpComponent, HttpReceiver, check_address},
};

/// The arguments of `otelcol.receiver.datadog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8126")]
    endpoint: String,
    /// Whether to parse a JSON log message into the fields of the record.
    #[attr(default = true)]
    decode_json_message: bool,
    /// The number of 128-bit trace IDs to cache, for spans in later requests that only have the
    /// lower 64 bits.
    #[attr(default = 0)]
    trace_id_cache_size: usize,
    /// How long idle series are cached.
    #[attr(
        default = "0s",
        unused = "start times are derived from each point's interval, so no series is cached"
    )]
    idle_series_timeout: Duration,
    /// How often idle series are removed from the cache.
    #[attr(default = "5m", unused = "no series is cached")]
    idle_series_cleanup_interval: Duration,
    #[squash]
    settings: HttpSettings,
    /// Configures the `/intake` endpoint for host metadata. Without this block, such requests are
    /// refused.
    #[block]
    intake: Option<IntakeBlock>,
    /// How data is distributed across the cluster. In a cluster, an omitted block means enabled where
    /// the later components need it and allow it. Specific to Corten.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Configures where to send the received data.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.datadog` component.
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
        ReceiverRouting::from_block(self.clustering.as_ref())
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        DatadogHandler {
            ingest,
            trace_ids: Arc::new(TraceIds::new(self.trace_id_cache_size)),
            decode_json_message: self.decode_json_message,
            forwarding: self.intake.as_ref().and_then(IntakeBlock::forwarding),
        }
    }
}

/// Acts as a Datadog agent towards tracers, and as the Datadog API towards agents.
struct DatadogHandler {
    ingest: HttpIngest,
    trace_ids: Arc<TraceIds>,
    decode_json_message: bool,
    forwarding: Option<IntakeForwarder>,
}

/// The type of data at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PayloadKind {
    Traces(datadog::Traces),
    Metrics(datadog::Metrics),
    Logs,
}

/// The telemetry paths, each with its data type and its success response.
const PATHS: [(&str, PayloadKind, StatusCode, &str); 13] = {
    use datadog::{
        Metrics::{Checks, Series1, Series2Proto, Series3, Sketches},
        Traces::{Agent, Dictionary, Lists, Payload},
    };
    const OK: StatusCode = StatusCode::OK;
    const ACCEPTED: StatusCode = StatusCode::ACCEPTED;
    [
        ("/v0.3/traces", PayloadKind::Traces(Lists), OK, "OK"),
        ("/v0.4/traces", PayloadKind::Traces(Lists), OK, "{}"),
        ("/v0.5/traces", PayloadKind::Traces(Dictionary), OK, "{}"),
        ("/v0.7/traces", PayloadKind::Traces(Payload), OK, "{}"),
        ("/api/v0.2/traces", PayloadKind::Traces(Agent), OK, "OK"),
        (
            "/api/v1/series",
            PayloadKind::Metrics(Series1),
            ACCEPTED,
            r#"{"status":"ok"}"#,
        ),
        (
            "/api/v2/series",
            PayloadKind::Metrics(Series2Proto),
            ACCEPTED,
            r#"{"errors":[]}"#,
        ),
        (
            "/api/intake/metrics/v3/series",
            PayloadKind::Metrics(Series3),
            ACCEPTED,
            r#"{"errors":[]}"#,
        ),
        // The beta path of the same format.
        (
            "/api/intake/metrics/v3beta/series",
            PayloadKind::Metrics(Series3),
            ACCEPTED,
            r#"{"errors":[]}"#,
        ),
        (
            "/api/v1/check_run",
            PayloadKind::Metrics(Checks),
            ACCEPTED,
            r#"{"status":"ok"}"#,
        ),
        (
            "/api/v1/sketches",
            PayloadKind::Metrics(Sketches),
            ACCEPTED,
            "OK",
        ),
        (
            "/api/beta/sketches",
            PayloadKind::Metrics(Sketches),
            ACCEPTED,
            "OK",
        ),
        (
            "/api/v2/logs",
            PayloadKind::Logs,
            ACCEPTED,
            r#"{"errors":[]}"#,
        ),
    ]
};

/// Health checks and Datadog-specific data, which are acknowledged and discarded.
const OTHERS: [&str; 7] = [
    "/",
    "/v0.6/stats",
    "/api/v0.2/stats",
    "/api/v1/validate",
    "/api/v1/metadata",
    "/api/v2/host_metadata",
    "/telemetry/proxy/api/v2/apmtelemetry",
];

impl PayloadKind {
    fn signal(self) -> Signal {
        match self {
            Self::Traces(_) => Signal::Traces,
            Self::Metrics(_) => Signal::Metrics,
            Self::Logs => Signal::Logs,
        }
    }
}

impl RouteHandler for DatadogHandler {
    fn ingest(&self) -> &HttpIngest {
        &self.ingest
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        let path = head.uri.path();
        let known = PATHS.iter().find(|(known, ..)| *known == path);
        let Some((_, kind, status, text)) = known else {
            return Ok(match path {
                "/info" => text_response(StatusCode::OK, self.info()),
                "/intake" | "/intake/" => match &self.forwarding {
                    Some(forwarding) => forwarding.forward(&self.ingest, head, body).await,
                    None => plain(
                        StatusCode::METHOD_NOT_ALLOWED,
                        "intake endpoint not enabled\n",
                    ),
                },
                "/api/v1/distribution_points" => {
                    let text = "distribution points are not supported; an agent sends them as \
                         sketches\n";
                    plain(StatusCode::METHOD_NOT_ALLOWED, text)
                }
                _ if OTHERS.contains(&path) => text_response(StatusCode::OK, "{}"),
                _ => plain(
                    StatusCode::NOT_FOUND,
                    "no such path; /info lists the supported ones\n",
                ),
            });
        };

        // Tracers probe a path before they use it.
        if head.method == Method::GET || body.size_hint().exact() == Some(0) {
            return Ok(plain(StatusCode::BAD_REQUEST, "the request is empty\n"));
        }
        let signal = kind.signal();
        if let Some(reason) = self.ingest.admission.refuse_unrouted(signal) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }

        let codec = self.ingest.codec(&head.headers)?;
        let format = self.format(*kind, head);
        Ok(
            match self
                .ingest
                .ingest_request(signal, format, codec, head, body)
                .await
                .and_then(AcceptedBatch::within_limits)
            {
                Ok(()) => text_response(*status, *text),
                Err(refusal) => refuse(&refusal),
            },
        )
    }
}

impl DatadogHandler {
    /// Returns the `/info` document, from which tracers learn the supported endpoints.
    fn info(&self) -> String {
        let is_open = |kind: PayloadKind| {
            !self
                .ingest
                .admission
                .outputs
                .for_signal(kind.signal())
                .is_empty()
        };
        let paths = PATHS.iter().filter(|(_, kind, ..)| is_open(*kind));
        let paths: Vec<&str> = paths.map(|(path, ..)| *path).collect();
        let info = json!({
            "version": concat!("corten-", env!("CARGO_PKG_VERSION")),
            "endpoints": paths,
            "client_drop_p0s": false,
            "span_meta_structs": false,
            "long_running_spans": false,
            "span_events": true,
        });
        info.to_string()
    }

    /// Returns the translator for a request.
    fn format(&self, kind: PayloadKind, head: &Parts) -> BodyFormat {
        match kind {
            PayloadKind::Traces(format) => {
                let tracer = tracer_from_headers(head);
                let trace_ids = self.trace_ids.clone();
                BodyFormat::all_or_nothing(move |body, budget| {
                    datadog::traces(format, body, &tracer, &trace_ids, budget)
                })
            }
            PayloadKind::Metrics(format) => {
                let is_json = content_type(&head.headers).as_deref() == Some("application/json");
                let format = match format {
                    datadog::Metrics::Series2Proto if is_json => datadog::Metrics::Series2Json,
                    format => format,
                };
                BodyFormat::Other(Arc::new(move |body, budget| {
                    datadog::translate_metrics(format, body, clock::nanoseconds(), budget)
                }))
            }
            PayloadKind::Logs => {
                let decode_json_message = self.decode_json_message;
                BodyFormat::Other(Arc::new(move |body, budget| {
                    let options = LogOptions {
                        decode_json_message,
                        observed_time: clock::log_time,
                        date: clock::of_rfc3339,
                    };
                    datadog::translate_logs(body, options, budget)
                }))
            }
        }
    }
}

fn tracer_from_headers(head: &Parts) -> Tracer {
    let get = |name: &str| {
        let value = head.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default().to_owned()
    };
    Tracer {
        language: get("datadog-meta-lang"),
        language_version: get("datadog-meta-lang-version"),
        version: get("datadog-meta-tracer-version"),
        container: get("datadog-container-id"),
    }
}

/// Builds a response whose body is JSON or `OK`.
fn text_response(status: StatusCode, text: impl Into<String>) -> HttpResponse {
    let text = text.into();
    let is_json = text.starts_with('{');
    let mut response = plain(status, text);
    if is_json {
        let kind = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}
