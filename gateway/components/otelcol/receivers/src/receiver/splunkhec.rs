//! Receives events over the Splunk HTTP Event Collector (HEC) protocol, and responds once they are
//! on disk.
//!
//! ```alloy
//! otelcol.receiver.splunkhec "default" {
//!     endpoint = "0.0.0.0:8088"
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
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

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use engine::{
    batch::{Refusal, RefusalCause, RefusalKind},
    net::{
        response::{HttpResponse, plain, set_retry_after},
        url::query_pairs,
    },
};
use http::{HeaderValue, Method, StatusCode, Uri, header, request::Parts};
use hyper::body::Incoming;
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock, server_settings::HttpSettings};
use protos::{
    FormatError, Signal, Translated,
    splunk::{self, HecError, Options},
};
use serde_json::json;
use support::clock;

use super::{
    admission::BodyFormat,
    clustering::{ClusteringBlock, ReceiverRouting},
    http::{HttpIngest, ReceivedRequest, RouteHandler},
    http_component::{HttpComponent, HttpReceiver, check_address},
};

/// The resource attribute for the client's token.
const TOKEN: &str = "com.splunk.hec.access_token";

/// Arguments of `otelcol.receiver.splunkhec`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8088")]
    endpoint: String,
    /// The URL path for raw events.
    #[attr(default = "/services/collector/raw")]
    raw_path: String,
    /// The URL path for health checks.
    #[attr(default = "/services/collector/health")]
    health_path: String,
    /// Whether each line sent to `raw_path` is an event (`line`), or the whole body is one
    /// (`none`).
    #[attr(default = SplitStrategy::Line)]
    splitting: SplitStrategy,
    /// Whether to keep the client's token in the resource attribute `com.splunk.hec.access_token`.
    #[attr(default = false)]
    access_token_passthrough: bool,
    /// The resource attributes that HEC metadata is mapped to.
    #[block(default)]
    hec_metadata_to_otel_attrs: HecAttributeNames,
    #[squash]
    settings: HttpSettings,
    /// How data is distributed across the cluster. In a cluster, an omitted block means enabled where
    /// the later components need it and allow it. Specific to Corten.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Where to send the events.
    #[block]
    output: HecOutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// How a raw body is split into events.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitStrategy {
    /// Each line is an event.
    #[keyword("line")]
    Line,
    /// The whole body is one event.
    #[keyword("none")]
    None,
}

/// The resource attributes that HEC metadata is mapped to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HecAttributeNames {
    /// The attribute for the source.
    #[attr(default = "com.splunk.source")]
    source: String,
    /// The attribute for the source type.
    #[attr(default = "com.splunk.sourcetype")]
    sourcetype: String,
    /// The attribute for the index.
    #[attr(default = "com.splunk.index")]
    index: String,
    /// The attribute for the host.
    #[attr(default = "host.name")]
    host: String,
}

impl Default for HecAttributeNames {
    fn default() -> Self {
        Self {
            source: "com.splunk.source".to_owned(),
            sourcetype: "com.splunk.sourcetype".to_owned(),
            index: "com.splunk.index".to_owned(),
            host: "host.name".to_owned(),
        }
    }
}

/// Where to send the events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HecOutputBlock {
    /// The consumers of metric events.
    #[attr(default)]
    metrics: Vec<ConsumerHandle>,
    /// The consumers of all other events.
    #[attr(default)]
    logs: Vec<ConsumerHandle>,
}

/// The `otelcol.receiver.splunkhec` component.
pub type Component = HttpComponent<Arguments>;

impl HttpReceiver for Arguments {
    fn endpoint(&self) -> &str {
        &self.endpoint
    }

    fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    fn output(&self) -> OutputBlock {
        let HecOutputBlock { logs, metrics } = self.output.clone();
        OutputBlock {
            logs,
            metrics,
            traces: Vec::new(),
        }
    }

    fn routing(&self) -> Option<ReceiverRouting> {
        ReceiverRouting::from_block(self.clustering.as_ref())
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        HecHandler {
            ingest,
            arguments: self,
        }
    }
}

/// Handles HEC requests.
struct HecHandler {
    ingest: HttpIngest,
    arguments: Arguments,
}

/// The parse failure of a request, kept for the error response.
type ParseFailure = Arc<OnceLock<HecError>>;

impl RouteHandler for HecHandler {
    fn ingest(&self) -> &HttpIngest {
        &self.ingest
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        let path = head.uri.path();
        let health = &*self.arguments.health_path;
        if path == health || path.strip_prefix(health) == Some("/1.0") {
            return Ok(hec_response(StatusCode::OK, "HEC is healthy", 17, None));
        }
        // Docker's Splunk log driver sends this check before it starts a container.
        if head.method == Method::OPTIONS {
            return Ok(plain(StatusCode::OK, ""));
        }
        if head.method != Method::POST {
            let mut response = hec_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "Only POST is supported",
                6,
                None,
            );
            let post = HeaderValue::from_static("POST");
            response.headers_mut().insert(header::ALLOW, post);
            return Err(Box::new(response));
        }

        let codec = self.ingest.codec(&head.headers)?;
        let parse_failure = ParseFailure::default();
        let raw = &*self.arguments.raw_path;
        let result = if matches!(path.strip_prefix(raw), Some("" | "/1.0")) {
            self.check_output(Signal::Logs)?;
            let format = self.raw(&head.uri, self.options(head), parse_failure.clone())?;
            let result = self
                .ingest
                .ingest_request(Signal::Logs, format, codec, head, body)
                .await;
            result.map(drop)
        } else {
            let outputs = &self.ingest.admission.outputs;
            let first = if outputs.for_signal(Signal::Logs).is_empty() {
                Signal::Metrics
            } else {
                Signal::Logs
            };
            self.check_output(first)?;
            match self.ingest.receive(first, codec, head, body).await {
                Ok(received) => {
                    self.events(first, received, self.options(head), &parse_failure)
                        .await
                }
                Err(refusal) => Err(refusal),
            }
        };

        Ok(match (result, parse_failure.get()) {
            (Ok(()), _) => hec_response(StatusCode::OK, "Success", 0, None),
            (Err(_), Some(failure)) => {
                let event = Some(failure.event()).filter(|_| failure.code() != 5);
                hec_response(
                    StatusCode::BAD_REQUEST,
                    failure.text(),
                    failure.code(),
                    event,
                )
            }
            (Err(refusal), None) if refusal.has_cause(RefusalCause::OverLimit) => {
                hec_response(StatusCode::BAD_REQUEST, &refusal.message, 6, None)
            }
            (Err(refusal), None) => refusal_response(&refusal),
        })
    }
}

impl HecHandler {
    fn check_output(&self, signal: Signal) -> Result<(), Box<HttpResponse>> {
        match self.ingest.admission.refuse_unrouted(signal) {
            Some(reason) => Err(Box::new(hec_response(
                StatusCode::NOT_FOUND,
                &reason,
                6,
                None,
            ))),
            None => Ok(()),
        }
    }

    /// Admits the logs and the metrics of a request, which may contain both.
    async fn events(
        &self,
        first: Signal,
        received: ReceivedRequest,
        options: Options,
        parse_failure: &ParseFailure,
    ) -> Result<(), Refusal> {
        let second = match first {
            Signal::Logs => Signal::Metrics,
            _ => Signal::Logs,
        };
        let outputs = &self.ingest.admission.outputs;
        let is_routed = !outputs.for_signal(second).is_empty();
        let again = is_routed
            .then(|| self.ingest.again(&received))
            .transpose()?;

        let has_others = Arc::<AtomicBool>::default();
        let format = |signal: Signal, has_others: Arc<AtomicBool>| {
            let options = options.clone();
            let parse_failure = parse_failure.clone();
            BodyFormat::Other(Arc::new(move |body, budget| {
                let events = splunk::events(signal, body, &options, budget);
                let events = events.map_err(|failure| record_failure(&parse_failure, failure))?;
                let mut dropped = events.dropped;
                let mut reason = events.reason;
                // The body is translated once per signal, and each pass sees the invalid events.
                if signal == first {
                    dropped += events.invalid;
                }
                if events.has_others && !is_routed {
                    let error =
                        FormatError::new(format!("the request has events other than {signal}"));
                    if events.body.is_empty() {
                        return Err(error);
                    }
                    dropped += events.others;
                    reason.get_or_insert(error);
                }
                has_others.store(events.has_others, Ordering::Relaxed);
                Ok(Translated {
                    body: events.body,
                    dropped,
                    reason,
                })
            }))
        };

        let accepted = self
            .ingest
            .submit(first, format(first, has_others.clone()), received)
            .await?;
        if let Some(received) = again.filter(|_| has_others.load(Ordering::Relaxed)) {
            self.ingest
                .submit(second, format(second, Arc::default()), received)
                .await?
                .within_limits()?;
        }
        accepted.within_limits()
    }

    /// Returns the translator for a raw body, whose metadata is in the query string.
    fn raw(
        &self,
        uri: &Uri,
        options: Options,
        parse_failure: ParseFailure,
    ) -> Result<BodyFormat, Box<HttpResponse>> {
        let get = |wanted: &str| {
            let mut pairs = query_pairs(uri.query().unwrap_or_default());
            pairs
                .find(|(name, _)| name == wanted)
                .map(|(_, value)| value)
        };
        let time = get("time").map(|text| {
            let why = "Invalid data format";
            let bad_request = || Box::new(hec_response(StatusCode::BAD_REQUEST, why, 6, None));
            splunk::nanoseconds(&text).ok_or_else(bad_request)
        });
        let time = time.transpose()?;
        let names = ["host", "source", "sourcetype", "index"];
        let origin = names.map(|name| get(name).unwrap_or_default());
        let by_line = self.arguments.splitting == SplitStrategy::Line;
        Ok(BodyFormat::all_or_nothing(move |body, budget| {
            let origin = (origin.clone(), time);
            let body = splunk::raw(body, by_line, origin, &options, budget);
            body.map_err(|failure| record_failure(&parse_failure, failure))
        }))
    }

    fn options(&self, head: &Parts) -> Options {
        let names = &self.arguments.hec_metadata_to_otel_attrs;
        let names = [&names.host, &names.source, &names.sourcetype, &names.index];
        let token = head.headers.get(header::AUTHORIZATION);
        let token = token.and_then(|value| value.to_str().ok()?.strip_prefix("Splunk "));
        let token = token.filter(|_| self.arguments.access_token_passthrough);
        Options {
            names: names.map(String::clone),
            added: token
                .map(|token| (TOKEN.to_owned(), token.to_owned()))
                .into_iter()
                .collect(),
            now: clock::nanoseconds(),
            observed_time: clock::log_time,
        }
    }
}

/// Records a parse failure for the error response.
fn record_failure(parse_failure: &ParseFailure, failure: HecError) -> FormatError {
    let error = failure.clone().into();
    // The translation is repeated with more memory, or refused as too large.
    if !failure.is_memory_limit() {
        let _ = parse_failure.set(failure);
    }
    error
}

/// Builds a response in Splunk's format.
fn hec_response(status: StatusCode, text: &str, code: u32, event: Option<usize>) -> HttpResponse {
    let mut body = json!({"text": text, "code": code});
    if let Some(event) = event {
        body["invalid-event-number"] = event.into();
    }
    let mut response = plain(status, body.to_string());
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Builds the response for a refusal that is not a parse failure.
fn refusal_response(refusal: &Refusal) -> HttpResponse {
    let (status, code) = match refusal.kind {
        RefusalKind::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, 9),
        RefusalKind::Throttled { .. } => (StatusCode::TOO_MANY_REQUESTS, 9),
        RefusalKind::Invalid => (StatusCode::BAD_REQUEST, 6),
        RefusalKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, 6),
        RefusalKind::Unauthenticated => (StatusCode::UNAUTHORIZED, 3),
        RefusalKind::Denied => (StatusCode::FORBIDDEN, 4),
    };
    let mut response = hec_response(status, &refusal.message, code, None);
    set_retry_after(&mut response, refusal);
    response
}
