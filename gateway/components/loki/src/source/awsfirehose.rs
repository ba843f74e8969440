//! Receives logs from Amazon Data Firehose over HTTP, and acknowledges them once they are on disk.
//!
//! Records from CloudWatch Logs subscriptions are expanded into one entry per log event. Any other
//! record becomes one entry, after decompression if it is gzipped. Relabeling rules can read a
//! record's origin from labels such as `__aws_cw_log_group`.
//!
//! ```alloy
//! loki.source.awsfirehose "aws" {
//!     forward_to = [loki.write.default.receiver]
//!     access_key = sys.env("PASSWORD")
//!
//!     http {
//!         listen_port = 9999
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, CodecError, Labels, LokiEntry, LokiPayload, Payload, Refusal,
        RefusalCause, Signal,
    },
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{
        ListenAddress,
        credential::is_right,
        reservation::RequestReservation,
        response::{HttpResponse, only_post, plain, refuse, set_retry_after},
    },
    relabel::RelabelRules,
};
use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode, header::CONTENT_TYPE, request::Parts,
};
use http_body_util::Full;
use hyper::body::Incoming;
use parking_lot::Mutex;
use protos::lenient;
use serde::Deserialize;
use support::{
    blocks::http_server::{GrpcServer, HttpRequestHandler, HttpServer},
    json_size::parsed_size,
    push_ingest::PushIngest,
    tenant::TenantBlock,
    time::{log_time, now},
};
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    gcplog::or_default,
    labeler::{EntryLabeler, added_labels_size},
};
use crate::fanout;

/// Maximum request size, also after decompression. Firehose sends at most 64 MiB.
const BODY_BYTES_MAX: u64 = 100 << 20;

/// The header that carries labels for all entries of a delivery stream.
const COMMON_ATTRIBUTES: &str = "x-amz-firehose-common-attributes";

/// Arguments of `loki.source.awsfirehose`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Access key that Firehose must send. If empty, no key is required.
    #[attr(default)]
    access_key: Secret,
    /// Relabeling rules to apply to each entry.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Whether to use the CloudWatch event's timestamp, or otherwise the request's, instead of the
    /// time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Configures the HTTP server.
    #[block(default)]
    http: HttpServer,
    /// Configures Alloy's gRPC server.
    #[block(unused = "this component has no gRPC services")]
    grpc: Option<GrpcServer>,
}

/// The `loki.source.awsfirehose` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that invalid ones fail the reload.
        arguments.http.server()?;
        arguments.http.address()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsUnderPolicy
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.arguments.http.address().into_iter().collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let http = &self.arguments.http;
        let outputs = fanout(&self.arguments.forward_to).for_component(&self.ctx);
        let tenant = TenantBlock {
            header: "X-Scope-OrgID".to_owned(),
        };
        let push_ingest = PushIngest::new(&self.ctx, Signal::Logs, http, Some(&tenant), outputs)?;
        let rules = self.arguments.relabel_rules.clone();
        let service = FirehoseService {
            access_key: self.arguments.access_key.clone(),
            keeps_time: self.arguments.use_incoming_timestamp,
            labeler: Mutex::new(EntryLabeler::new(BTreeMap::new(), rules)),
            push_ingest,
        };
        http.serve(&self.ctx, service, stop).await
    }
}

type Line = (Arc<Labels>, LokiEntry);

/// The request handler.
struct FirehoseService {
    access_key: Secret,
    keeps_time: bool,
    labeler: Mutex<EntryLabeler>,
    push_ingest: PushIngest,
}

/// A Firehose delivery request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FirehoseRequest<'a> {
    #[serde(default)]
    request_id: String,
    /// Unix time in milliseconds.
    #[serde(default)]
    timestamp: i64,
    #[serde(borrow)]
    records: Option<Vec<FirehoseRecord<'a>>>,
}

#[derive(Deserialize)]
struct FirehoseRecord<'a> {
    #[serde(borrow)]
    data: Option<RecordData<'a>>,
}

/// Base64. Serde borrows a `Cow` only if it is a field of its own.
#[derive(Deserialize)]
struct RecordData<'a>(#[serde(borrow)] Cow<'a, str>);

/// A record after decompression.
enum RecordContent {
    Subscription(CloudWatchPayload),
    Text(Bytes),
}

/// The payload of a CloudWatch Logs subscription.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct CloudWatchPayload {
    message_type: String,
    owner: String,
    log_group: String,
    log_stream: String,
    #[serde(deserialize_with = "or_default")]
    subscription_filters: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    log_events: Vec<CloudWatchEvent>,
}

impl CloudWatchPayload {
    /// All fields are optional, so most other JSON objects parse too.
    fn is_from_cloudwatch(&self) -> bool {
        ["DATA_MESSAGE", "CONTROL_MESSAGE"].contains(&self.message_type.as_str())
            || self
                .log_events
                .iter()
                .any(|event| !event.message.is_empty())
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CloudWatchEvent {
    #[serde(deserialize_with = "or_default")]
    message: String,
    /// Unix time in milliseconds.
    #[serde(deserialize_with = "or_default")]
    timestamp: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CommonAttributes {
    common_attributes: BTreeMap<String, String>,
}

impl HttpRequestHandler for FirehoseService {
    async fn respond(&self, head: &Parts, body: Incoming) -> HttpResponse {
        match head.uri.path() {
            "/awsfirehose/api/v1/push" if head.method != Method::POST => return only_post(),
            "/awsfirehose/api/v1/push" => {}
            _ => return plain(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
        let sent = header_text(&head.headers, "x-amz-firehose-access-key");
        if !is_right(&self.access_key, sent.as_bytes()) {
            let text = "access key not provided or incorrect\n";
            return plain(StatusCode::UNAUTHORIZED, text);
        }
        // Firehose retries the request unless the response echoes its ID.
        let id = header_text(&head.headers, "x-amz-firehose-request-id");
        match self.ingest(head, body).await {
            Ok(in_body) => build_response(if in_body.is_empty() { id } else { &in_body }, None),
            Err(refusal) => build_response(id, Some(&refusal)),
        }
    }
}

fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

fn build_response(id: &str, refusal: Option<&Refusal>) -> HttpResponse {
    let mut response = refusal.map_or_else(|| Response::new(Full::default()), refuse);
    let mut body = serde_json::json!({ "requestId": id, "timestamp": now() / 1_000_000 });
    if let Some(refusal) = refusal {
        body["errorMessage"] = refusal.message.as_ref().into();
        set_retry_after(&mut response, refusal);
        if refusal.has_cause(RefusalCause::OverLimit) {
            // Firehose retries every other error, which would duplicate the stored records.
            *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
        }
    }
    *response.body_mut() = Full::new(Bytes::from(body.to_string()));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

impl FirehoseService {
    /// Ingests a request and returns its ID.
    async fn ingest(&self, head: &Parts, body: Incoming) -> Result<String, Refusal> {
        let sender = self.push_ingest.identify(head).await?;
        let tenant = sender.tenant.clone();
        let headers = &head.headers;
        let refused = |refusal| self.push_ingest.refused(&tenant, refusal);
        let read = self
            .push_ingest
            .read_gzip(&tenant, headers, body, BODY_BYTES_MAX);
        let (body, mut reservation) = read.await.map_err(refused)?;
        reservation.reserve(parsed_size(&body)).map_err(refused)?;

        let body = lenient::repair_json(&body);
        if let Cow::Owned(copy) = &body {
            reservation
                .reserve(2 * copy.len() as u64)
                .map_err(refused)?;
        }
        let request: FirehoseRequest<'_> = serde_json::from_str(&body)
            .map_err(|error| refused(Refusal::malformed(error.to_string())))?;

        let (lines, undecoded) = self
            .lines(headers, &request, &mut reservation)
            .map_err(refused)?;
        // A retry would not fix these records.
        self.push_ingest.rejected(&tenant, "malformed", undecoded);
        let lines = LokiPayload::gather(lines);
        if lines.entries() > 0 {
            let context = BatchContext {
                tenant,
                reservation: reservation.keep(),
                ..BatchContext::default()
            };
            let payload = Payload::Loki(lines);
            self.push_ingest
                .submit(&sender, Batch { context, payload })
                .await?
                .within_limits()?;
        }
        Ok(request.request_id)
    }

    /// Returns a request's entries and the number of undecodable records.
    fn lines(
        &self,
        headers: &HeaderMap,
        request: &FirehoseRequest<'_>,
        reservation: &mut RequestReservation,
    ) -> Result<(Vec<Line>, u64), Refusal> {
        // A retry has the same request time, so Loki can deduplicate its entries.
        let mut last = to_nanoseconds(request.timestamp);
        let mut next_time = || {
            if !self.keeps_time || last <= 0 {
                return log_time();
            }
            last = last.saturating_add(1);
            last
        };

        let common = common_labels(headers);
        let mut labeler = self.labeler.lock();
        let mut lines = Vec::new();
        let mut undecoded = 0;
        for record in request.records.iter().flatten() {
            let Some(Ok(data)) = record.data.as_ref().map(|data| STANDARD.decode(&*data.0)) else {
                undecoded += 1;
                continue;
            };
            let held = reservation.bytes();
            let Some(content) = read_record(Bytes::from(data), reservation)? else {
                undecoded += 1;
                continue;
            };

            let set = labeler.begin();
            common
                .iter()
                .for_each(|(name, value)| set.push(name, value));
            if let RecordContent::Subscription(subscription) = &content {
                set.push("__aws_owner", &subscription.owner);
                set.push("__aws_cw_log_group", &subscription.log_group);
                set.push("__aws_cw_log_stream", &subscription.log_stream);
                let filters = subscription.subscription_filters.join(",");
                set.push("__aws_cw_matched_filters", &filters);
                set.push("__aws_cw_msg_type", &subscription.message_type);
            }
            let Some(labels) = labeler.finish() else {
                reservation.shrink_to(held);
                continue;
            };

            let entries = match content {
                RecordContent::Subscription(subscription) => {
                    event_entries(subscription, self.keeps_time, &mut next_time)
                }
                RecordContent::Text(data) => vec![new_entry(
                    String::from_utf8_lossy(&data).into(),
                    next_time(),
                )],
            };
            let bytes: usize = entries.iter().map(LokiEntry::memory_size).sum();
            reservation.shrink_to(held);
            // The entries are copied when they are grouped by stream.
            reservation.reserve((2 * bytes + added_labels_size(&lines, &labels)) as u64)?;
            lines.extend(entries.into_iter().map(|entry| (labels.clone(), entry)));
        }
        Ok((lines, undecoded))
    }
}

/// Converts a subscription's events to entries. `next_time` supplies timestamps where an event's own is
/// missing or unused.
fn event_entries(
    subscription: CloudWatchPayload,
    keeps_time: bool,
    mut next_time: impl FnMut() -> i64,
) -> Vec<LokiEntry> {
    let events = subscription.log_events.into_iter().map(|event| {
        let has_time = keeps_time && event.timestamp > 0;
        let time = if has_time {
            to_nanoseconds(event.timestamp)
        } else {
            next_time()
        };
        new_entry(event.message, time)
    });
    events.collect()
}

fn new_entry(line: String, timestamp_nanoseconds: i64) -> LokiEntry {
    LokiEntry {
        timestamp_nanoseconds,
        line,
        metadata: Vec::new(),
    }
}

fn to_nanoseconds(milliseconds: i64) -> i64 {
    let unit = lenient::timestamp_unit(milliseconds.unsigned_abs(), lenient::MILLISECOND);
    milliseconds.saturating_mul(unit.cast_signed())
}

/// Decodes a record. Returns `None` if its compression is corrupt.
fn read_record(
    record: Bytes,
    reservation: &mut RequestReservation,
) -> Result<Option<RecordContent>, Refusal> {
    if !record.starts_with(&[0x1f, 0x8b, 8]) {
        return Ok(Some(RecordContent::Text(record)));
    }
    let inflated = Codec::Gzip.inflate(&record, BODY_BYTES_MAX, &mut |bytes| {
        reservation.try_grow(bytes)
    });
    let plain = match inflated {
        Ok(inflated) => inflated.bytes,
        Err(CodecError::Corrupt { .. }) => return Ok(None),
        Err(error) => return Err(reservation.decompression_refusal(&error)),
    };

    reservation.reserve(parsed_size(&plain))?;
    let json = lenient::repair_json(&plain);
    if let Cow::Owned(copy) = &json {
        reservation.reserve(2 * copy.len() as u64)?;
    }
    let subscription = serde_json::from_str(&json)
        .ok()
        .filter(CloudWatchPayload::is_from_cloudwatch);
    Ok(Some(subscription.map_or_else(
        || RecordContent::Text(plain.clone()),
        RecordContent::Subscription,
    )))
}

/// Returns the labels shared by all entries of a request.
fn common_labels(headers: &HeaderMap) -> Vec<(String, String)> {
    let mut labels = vec![
        ("__aws_firehose_request_id", "x-amz-firehose-request-id"),
        ("__aws_firehose_source_arn", "x-amz-firehose-source-arn"),
    ]
    .into_iter()
    .map(|(name, of)| (name.to_owned(), header_text(headers, of).to_owned()))
    .collect::<Vec<_>>();
    let text = header_text(headers, COMMON_ATTRIBUTES);
    match serde_json::from_str::<CommonAttributes>(text) {
        Ok(attributes) => labels.extend(
            attributes
                .common_attributes
                .into_iter()
                .filter_map(|(name, value)| Some((name.strip_prefix("lbl_")?.to_owned(), value))),
        ),
        Err(error) if !text.is_empty() => {
            tracing::warn!("invalid {COMMON_ATTRIBUTES} header: {error}");
        }
        Err(_) => {}
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_attributes_become_labels() {
        let mut headers = HeaderMap::new();
        let attributes = r#"{"commonAttributes": {"lbl_team": "a", "other": "b"}}"#;
        headers.insert(COMMON_ATTRIBUTES, HeaderValue::from_static(attributes));
        headers.insert("x-amz-firehose-request-id", HeaderValue::from_static("1"));
        let expected = [
            ("__aws_firehose_request_id", "1"),
            ("__aws_firehose_source_arn", ""),
            ("team", "a"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(common_labels(&headers), expected);
    }

    #[test]
    fn events_get_incoming_or_unique_timestamps() {
        let text = r#"{"logEvents": [
            {"timestamp": 5, "message": "a"}, {"timestamp": 5, "message": "b"}, {"message": "c"}
        ]}"#;
        let found = |keeps_time| {
            let subscription = serde_json::from_str(text).unwrap();
            let mut times = 7_000_001..;
            let next_time = || times.next().unwrap();
            let entries = event_entries(subscription, keeps_time, next_time).into_iter();
            entries
                .map(|entry| entry.timestamp_nanoseconds)
                .collect::<Vec<_>>()
        };
        assert_eq!(found(true), [5_000_000, 5_000_000, 7_000_001]);
        // Loki deduplicates identical lines with the same timestamp.
        assert_eq!(found(false), [7_000_001, 7_000_002, 7_000_003]);
    }

    #[test]
    fn record_data_may_contain_json_escapes() {
        let request: FirehoseRequest<'_> =
            serde_json::from_str(r#"{"records": [{"data": "\/w=="}]}"#).unwrap();
        assert_eq!(request.records.unwrap()[0].data.as_ref().unwrap().0, "/w==");
    }
}
