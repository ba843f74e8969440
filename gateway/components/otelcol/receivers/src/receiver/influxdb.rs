//! Receives metrics in the InfluxDB line protocol, and responds once they are in the WAL.
//!
//! ```alloy
//! otelcol.receiver.influxdb "default" {
//!     endpoint = "0.0.0.0:8086"
//!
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

use std::sync::{Arc, OnceLock};

use engine::{
    batch::{Refusal, RefusalCause, RefusalKind},
    ingest::AcceptedBatch,
    net::{
        response::{HttpResponse, only_post, plain, refuse},
        url::query_pairs,
    },
};
use http::{HeaderName, HeaderValue, Method, StatusCode, header::CONTENT_TYPE, request::Parts};
use hyper::body::Incoming;
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use protos::{
    FormatError, Signal,
    influx::{self, Times},
};
use serde_json::json;
use support::clock;

use super::{
    admission::BodyFormat,
    clustering::{ClusteringBlock, ReceiverRouting},
    http::{HttpIngest, RouteHandler},
    http_component::{HttpComponent, HttpReceiver, check_address},
};

/// The reported InfluxDB version. Some clients do not write without one.
const VERSION: &str = "1.8.10";

/// The arguments of `otelcol.receiver.influxdb`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8086")]
    endpoint: String,
    #[squash]
    settings: HttpSettings,
    /// How data is distributed across the cluster. In a cluster, an omitted block means enabled where
    /// the later components need it and allow it. Specific to Corten.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Configures where to send the metrics.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.influxdb` component.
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
        InfluxWriteHandler(ingest)
    }
}

/// The subset of the InfluxDB API that writing clients need.
struct InfluxWriteHandler(HttpIngest);

impl RouteHandler for InfluxWriteHandler {
    fn ingest(&self) -> &HttpIngest {
        &self.0
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        let mut response = self.write(head, body).await?;
        let name = HeaderName::from_static("x-influxdb-version");
        let version = HeaderValue::from_static(VERSION);
        response.headers_mut().insert(name, version);
        Ok(response)
    }
}

impl InfluxWriteHandler {
    async fn write(&self, head: &Parts, body: Incoming) -> Result<HttpResponse, Box<HttpResponse>> {
        match head.uri.path() {
            "/ping" => return Ok(plain(StatusCode::NO_CONTENT, "")),
            // Proxmox checks this before it uses a server.
            "/health" => {
                let pass = json!({"name": "influxdb", "status": "pass", "version": VERSION});
                return Ok(json_response(&pass));
            }
            // Telegraf first creates a database with a POST. Reads use GET, and are not supported.
            "/query" if head.method == Method::POST => {
                return Ok(json_response(&json!({"results": [{"statement_id": 0}]})));
            }
            "/write" | "/api/v2/write" => {}
            _ => {
                let text = "no such path; send metrics to /write and /api/v2/write\n";
                return Ok(plain(StatusCode::NOT_FOUND, text));
            }
        }

        if head.method != Method::POST {
            return Ok(only_post());
        }
        if let Some(reason) = self.0.admission.refuse_unrouted(Signal::Metrics) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }

        let parse_failure = ParseFailure::default();
        let format = body_format(head.uri.query().unwrap_or_default(), parse_failure.clone());
        let format = format
            .map_err(|why| Box::new(error_response(plain(StatusCode::BAD_REQUEST, ""), &why)))?;
        let codec = self.0.codec(&head.headers)?;
        let result = self
            .0
            .ingest_request(Signal::Metrics, format, codec, head, body)
            .await
            .and_then(AcceptedBatch::within_limits);

        Ok(match (result, parse_failure.get()) {
            (Ok(()), None) => plain(StatusCode::NO_CONTENT, ""),
            (Ok(()), Some(why)) => {
                let why = format!("partial write: unable to parse: {why}");
                let refusal = Refusal::malformed(why);
                error_response(refuse(&refusal), &refusal.message)
            }
            (Err(refusal), _) => {
                let start = match refusal.kind {
                    RefusalKind::Invalid if !refusal.has_cause(RefusalCause::OverLimit) => {
                        "unable to parse: "
                    }
                    _ => "",
                };
                error_response(refuse(&refusal), &format!("{start}{}", refusal.message))
            }
        })
    }
}

/// The error of the first invalid line in a request.
type ParseFailure = Arc<OnceLock<FormatError>>;

/// Adds an error message in InfluxDB's format. Telegraf matches its wording to decide not to retry.
fn error_response(mut response: HttpResponse, why: &str) -> HttpResponse {
    let (parts, body) = json_response(&json!({"error": why})).into_parts();
    response.headers_mut().extend(parts.headers);
    *response.body_mut() = body;
    response
}

fn json_response(body: &serde_json::Value) -> HttpResponse {
    let mut response = plain(StatusCode::OK, body.to_string());
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Returns the translator for a request, with the timestamp precision from its query string.
fn body_format(query: &str, parse_failure: ParseFailure) -> Result<BodyFormat, String> {
    let precision = query_pairs(query).find(|(name, _)| name == "precision");
    let (_, precision) = precision.unwrap_or_default();
    let unit = influx::unit(&precision);
    let unit = unit.ok_or_else(|| format!("unrecognized precision {precision:?}"))?;
    Ok(BodyFormat::Other(Arc::new(move |body, budget| {
        let times = Times {
            unit,
            now: clock::nanoseconds(),
            date: clock::of_rfc3339,
        };
        let translated = influx::translate(body, times, budget)?;
        if let Some(first) = &translated.reason {
            let _ = parse_failure.set(first.clone());
        }
        Ok(translated)
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn precision_comes_from_the_query() {
        for (query, is_known) in [
            ("", true),
            ("db=a&precision=ms", true),
            ("precision=day", false),
        ] {
            assert_eq!(
                body_format(query, ParseFailure::default()).is_ok(),
                is_known,
                "{query}"
            );
        }
    }
}
