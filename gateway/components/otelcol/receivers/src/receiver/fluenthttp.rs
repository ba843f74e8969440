//! Receives events like Fluentd's `http` input, and responds once they are in the WAL.
//!
//! The path is the tag, with dots for slashes, and becomes the attribute `fluent.tag`. Each record
//! becomes the body of a log record. The parameter `time` sets the timestamp, in Unix seconds.
//!
//! ```alloy
//! otelcol.receiver.fluenthttp "default" {
//!     endpoint = "0.0.0.0:9880"
//!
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

use engine::{
    ingest::AcceptedBatch,
    net::response::{HttpResponse, only_post, plain, refuse},
};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use percent_encoding::percent_decode;
use protos::{
    Budget, FormatError, Signal, Translated,
    fluent::{self, RecordBody, Scan},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use support::clock;

use super::{
    admission::BodyFormat,
    fluentforward::LogsOutput,
    http::{HttpIngest, RouteHandler, content_type},
    http_component::{HttpComponent, HttpReceiver, check_address},
};

/// The copies of a body while it is unescaped, repaired and encoded as MessagePack.
const BODY_COPIES: usize = 8;

/// The MessagePack headers of a pair, and of the EventTime that starts it.
const ENTRY_HEADER: &[u8] = b"\x92\xd7\0";

/// Limits the recursion while the field `time` is searched.
const DEPTH_MAX: usize = 64;

/// The arguments of `otelcol.receiver.fluenthttp`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:9880")]
    endpoint: String,
    /// How to read a request. `auto` accepts JSON, NDJSON and MessagePack by their content type, or
    /// as the URL-encoded parameter `json`, `ndjson` or `msgpack`. `json` ignores the content type.
    /// `text` makes the whole request the field `message`.
    #[attr(default = "auto")]
    format: RequestFormat,
    /// Whether to refuse a request that has no parameter `time` if the field `time` of a record is
    /// a string, as Fluentd does without a `<parse>` section.
    #[attr(default = false)]
    refuse_string_time: bool,
    #[squash]
    settings: HttpSettings,
    /// Configures where to send the records.
    #[block]
    output: LogsOutput,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum RequestFormat {
    Auto,
    Json,
    Text,
}

/// The `otelcol.receiver.fluenthttp` component.
pub type Component = HttpComponent<Arguments>;

impl HttpReceiver for Arguments {
    fn endpoint(&self) -> &str {
        &self.endpoint
    }

    fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    fn output(&self) -> OutputBlock {
        OutputBlock {
            logs: self.output.logs.clone(),
            ..OutputBlock::default()
        }
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        EventRoutes(ingest, self)
    }
}

struct EventRoutes(HttpIngest, Arguments);

impl RouteHandler for EventRoutes {
    fn ingest(&self) -> &HttpIngest {
        &self.0
    }

    async fn respond(
        &self,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, Box<HttpResponse>> {
        let query = head.uri.query().unwrap_or_default();
        let has_records = query.split('&').any(|pair| {
            matches!(
                pair.split_once('='),
                Some(("json" | "ndjson" | "msgpack", _))
            )
        });
        match head.method {
            // Health checks use GET.
            Method::GET if !has_records => return Ok(plain(StatusCode::OK, "")),
            Method::POST | Method::PUT => {}
            _ => return Ok(only_post()),
        }
        if let Some(reason) = self.0.admission.refuse_unrouted(Signal::Logs) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }

        let request = EventRequest {
            format: self.1.format,
            refuse_string_time: self.1.refuse_string_time,
            tag: head.uri.path().trim_matches('/').replace('/', "."),
            query: query.to_owned(),
            content_type: content_type(&head.headers).unwrap_or_default(),
        };
        let format = BodyFormat::Other(Arc::new(move |body, budget| {
            request.translate(body, budget)
        }));
        let codec = self.0.codec(&head.headers)?;
        let accepted = self
            .0
            .ingest_request(Signal::Logs, format, codec, head, body)
            .await;
        Ok(match accepted.and_then(AcceptedBatch::within_limits) {
            Ok(()) => plain(StatusCode::OK, ""),
            Err(refusal) => refuse(&refusal),
        })
    }
}

struct EventRequest {
    format: RequestFormat,
    refuse_string_time: bool,
    tag: String,
    query: String,
    content_type: String,
}

fn format_error(error: impl ToString) -> FormatError {
    FormatError::new(error.to_string())
}

/// Half of the budget is left for the OTLP request.
fn ensure_fits(bytes: usize, budget: &Budget) -> Result<(), FormatError> {
    if bytes as u64 > budget.heap / 2 {
        return Err(FormatError::memory_limit(budget.heap));
    }
    Ok(())
}

impl EventRequest {
    /// Builds a Forward event, so that both receivers produce the same log records.
    fn translate(&self, body: &[u8], budget: &Budget) -> Result<Translated, FormatError> {
        ensure_fits(BODY_COPIES * body.len(), budget)?;
        let time = match self.parameter("time", body) {
            Some(text) => event_time(&String::from_utf8_lossy(&text))
                .ok_or_else(|| format_error("the parameter time must be in Unix seconds"))?,
            None => [0, 0],
        };

        let values = self.msgpack(body, budget)?;
        let mut entries = Vec::new();
        let mut rest = values.as_slice();
        while let Some(first) = rest.first() {
            // The elements of an array are records.
            if matches!(first, 0x90..=0x9f | 0xdc | 0xdd) {
                rmp::decode::read_array_len(&mut rest).map_err(format_error)?;
                continue;
            }
            let end = Scan::default()
                .end(rest)?
                .ok_or_else(|| format_error("the last record is incomplete"))?;
            if self.refuse_string_time
                && time == [0, 0]
                && let Some(text) = string_time(&rest[..end])
            {
                return Err(format_error(format!(
                    "the field time must be a number of Unix seconds, not the string \"{text:.40}\""
                )));
            }
            entries.extend_from_slice(ENTRY_HEADER);
            entries.extend_from_slice(time.map(u32::to_be_bytes).as_flattened());
            entries.extend_from_slice(&rest[..end]);
            ensure_fits(3 * entries.len(), budget)?;
            rest = &rest[end..];
        }

        let mut event = Vec::new();
        rmp::encode::write_array_len(&mut event, 2).map_err(format_error)?;
        rmp::encode::write_str(&mut event, &self.tag).map_err(format_error)?;
        rmp::encode::write_bin(&mut event, &entries).map_err(format_error)?;
        drop((values, entries));
        let event = fluent::event_with_body(
            &event,
            clock::log_time,
            RecordBody::Record,
            budget,
            |_, plain| Ok(plain.to_vec()),
        )?;

        match event.reason {
            Some(error) if event.records == 0 => Err(error),
            reason => Ok(Translated {
                body: event.body,
                dropped: event.dropped,
                reason,
            }),
        }
    }

    /// Returns the records, or arrays of them, as consecutive MessagePack values.
    fn msgpack(&self, body: &[u8], budget: &Budget) -> Result<Vec<u8>, FormatError> {
        match (self.format, self.content_type.as_str()) {
            (RequestFormat::Text, _) => rmp_serde::to_vec(&json!({ "message": String::from_utf8_lossy(body) })).map_err(format_error),
            (RequestFormat::Json, _) | (_, "application/json" | "application/x-ndjson") => json_to_msgpack(body, budget),
            (_, "application/msgpack") => Ok(body.to_vec()),
            (RequestFormat::Auto, _) => match self.parameter("json", body).or_else(|| self.parameter("ndjson", body)) {
                Some(json) => json_to_msgpack(&json, budget),
                None => self.parameter("msgpack", body).ok_or_else(|| format_error("expected the content type application/json, application/x-ndjson or application/msgpack, or the URL-encoded parameter json, ndjson or msgpack")),
            },
        }
    }

    /// A parameter of the form or the query. It can be binary.
    fn parameter(&self, name: &str, body: &[u8]) -> Option<Vec<u8>> {
        let is_form = self.format == RequestFormat::Auto
            && self.content_type == "application/x-www-form-urlencoded";
        let sources = is_form
            .then_some(body)
            .into_iter()
            .chain([self.query.as_bytes()]);
        let value = sources
            .flat_map(|source| source.split(|byte| *byte == b'&'))
            .find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
        let spaced: Vec<u8> = value
            .iter()
            .map(|&byte| if byte == b'+' { b' ' } else { byte })
            .collect();
        Some(percent_decode(&spaced).collect())
    }
}

/// The field `time` of a MessagePack record, if it is a string.
fn string_time(record: &[u8]) -> Option<&str> {
    #[derive(Deserialize)]
    struct TimeField<'a> {
        time: &'a str,
    }

    let mut decoder = rmp_serde::Deserializer::from_read_ref(record);
    decoder.set_max_depth(DEPTH_MAX);
    Some(TimeField::deserialize(&mut decoder).ok()?.time)
}

fn json_to_msgpack(json: &[u8], budget: &Budget) -> Result<Vec<u8>, FormatError> {
    ensure_fits(protos::json_tree_size(json), budget)?;
    let text = protos::lenient::repair_json(json);
    let text = protos::large_integers::quote_beyond_int64(&text);
    let mut values = Vec::new();
    for value in
        serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter::<Json>()
    {
        let value = value.map_err(|error| format_error(format!("invalid JSON: {error}")))?;
        rmp_serde::encode::write(&mut values, &value).map_err(format_error)?;
    }
    Ok(values)
}

/// Reads seconds and nanoseconds. Like Fluentd, it keeps only the digits that a double holds.
fn event_time(text: &str) -> Option<[u32; 2]> {
    let text = text.parse::<f64>().ok()?.to_string();
    let (seconds, fraction) = text.split_once('.').unwrap_or((&text, ""));
    Some([
        seconds.parse().ok()?,
        format!("{fraction:0<9.9}").parse().ok()?,
    ])
}
