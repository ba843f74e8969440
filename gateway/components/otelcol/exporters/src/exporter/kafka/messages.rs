//! Converts a request to Kafka records, choosing their topics and keys.

use std::collections::{HashMap, HashSet};

use ::kafka::producer::ProducerMessage;
use bytes::Bytes;
use engine::{
    batch::{RequestMetadata, WorkingMemory},
    delivery::{DeliveryVerdict, ExportRequest},
};
use protos::{
    AttributeValue, LogRecord, Resource, Signal, Span, SplitGranularity, resources, split,
};

use super::{resource_key::hash_resource, spans::SpanEncoding};
use crate::value::hex_id;

/// A request is split if partitioning it by trace would add more than this many bytes.
const COPIED_BYTES_MAX: usize = 8 << 20;

/// An encoding cannot be used. The message follows the name of the argument.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncodingError {
    #[error(
        "uses the encoding {0:?}, which is not supported; use \"otlp_proto\" or \
                 \"otlp_json\""
    )]
    Unsupported(String),
    #[error(
        "has an unknown encoding {0:?}; use \"otlp_proto\", \"otlp_json\" or, for \
                 logs, \"raw\""
    )]
    Unknown(String),
}

/// A message encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageEncoding {
    /// OTLP in protobuf.
    Protobuf,
    /// OTLP in JSON.
    Json,
    /// The body of each log record.
    Raw,
    /// Jaeger or Zipkin spans.
    Spans(SpanEncoding),
}

/// What to partition by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartitionKey {
    /// The resource attributes.
    Resource,
    /// The trace ID.
    Trace,
    /// The trace ID, without its upper half if that is zero.
    JaegerTrace,
}

/// The routing settings for one signal.
#[derive(Clone, Debug)]
pub(super) struct SignalRoute {
    pub(super) encoding: MessageEncoding,
    pub(super) topic: String,
    pub(super) topic_from_metadata: String,
    pub(super) topic_from_attribute: String,
    pub(super) key_from_metadata: String,
    /// Client request headers to copy to records.
    pub(super) headers: Vec<String>,
    /// Headers that every record gets.
    pub(super) fixed_headers: Vec<(String, Bytes)>,
    pub(super) partition: Option<PartitionKey>,
}

/// Converts requests to records.
#[derive(Debug)]
pub(super) struct RecordEncoder {
    /// The routes for logs, metrics and traces, in that order.
    pub(super) routes: Vec<SignalRoute>,
    /// Maximum record size.
    pub(super) bytes_max: usize,
}

/// Records grouped by topic.
type Records = Vec<(String, Vec<ProducerMessage>)>;

impl MessageEncoding {
    /// Parses an encoding name. An empty name selects protobuf.
    pub(super) fn named(signal: Signal, name: &str) -> Result<Self, EncodingError> {
        match name {
            "" | "otlp_proto" => Ok(Self::Protobuf),
            "otlp_json" => Ok(Self::Json),
            "raw" if signal == Signal::Logs => Ok(Self::Raw),
            "jaeger_proto" if signal == Signal::Traces => {
                Ok(Self::Spans(SpanEncoding::JaegerProto))
            }
            "zipkin_json" if signal == Signal::Traces => Ok(Self::Spans(SpanEncoding::ZipkinJson)),
            "zipkin_proto" if signal == Signal::Traces => {
                Ok(Self::Spans(SpanEncoding::ZipkinProto))
            }
            "jaeger_proto" | "jaeger_json" | "zipkin_proto" | "zipkin_json" => {
                Err(EncodingError::Unsupported(name.to_owned()))
            }
            _ => Err(EncodingError::Unknown(name.to_owned())),
        }
    }
}

impl SignalRoute {
    /// The client request headers that this route reads.
    pub(super) fn context_keys(&self) -> impl Iterator<Item = String> {
        let keys = [&self.topic_from_metadata, &self.key_from_metadata];
        let keys = keys.into_iter().chain(&self.headers);
        keys.filter(|key| !key.is_empty()).cloned()
    }
}

impl RecordEncoder {
    /// Converts a request to records.
    ///
    /// # Errors
    /// Returns the delivery result if the request is unreadable or a record is too large.
    pub(super) fn record(
        &self,
        request: &ExportRequest,
        memory: &mut WorkingMemory,
    ) -> Result<Records, DeliveryVerdict> {
        let signal = request.otlp()?;
        let route = match signal {
            Signal::Logs => &self.routes[0],
            Signal::Metrics => &self.routes[1],
            Signal::Traces => &self.routes[2],
        };

        let frame = &request.frame;
        let body = frame.codec.decompress(&frame.bytes, frame.plain_length);
        let body =
            body.map_err(|error| DeliveryVerdict::rejected("unreadable", error.to_string()))?;
        if matches!(
            route.partition,
            Some(PartitionKey::Trace | PartitionKey::JaegerTrace)
        ) && copied_bytes(signal, &body) > COPIED_BYTES_MAX
        {
            let message =
                format!("copying resources to each trace needs more than {COPIED_BYTES_MAX} bytes");
            return Err(DeliveryVerdict::too_large(message));
        }

        let headers = route.headers.iter().flat_map(|name| {
            let values = request.metadata.values(name);
            values.map(|value| (name.clone(), Bytes::copy_from_slice(value.as_bytes())))
        });
        let headers: Vec<(String, Bytes)> =
            route.fixed_headers.iter().cloned().chain(headers).collect();

        let mut records = Records::new();
        for (topic, body) in route.by_topic(signal, &request.metadata, body) {
            let mut messages = Vec::new();
            for (key, body) in route.by_key(signal, &request.metadata, body) {
                for value in route.encode(request, body, memory)? {
                    if value.len() > self.bytes_max {
                        let length = value.len();
                        let most = self.bytes_max;
                        let message = format!(
                            "a record of {length} bytes exceeds max_message_bytes ({most})"
                        );
                        return Err(DeliveryVerdict::too_large(message));
                    }
                    messages.push(ProducerMessage {
                        key: key.clone(),
                        partition: None,
                        value,
                        headers: headers.clone(),
                    });
                }
            }
            records.push((topic, messages));
        }
        Ok(records)
    }
}

fn trace_id(signal: Signal, item: &[u8]) -> &[u8] {
    match signal {
        Signal::Logs => LogRecord::new(item).trace_id(),
        _ => Span::new(item).trace_id(),
    }
}

/// An upper bound on the resources and scopes that are repeated if each trace gets its own record.
fn copied_bytes(signal: Signal, body: &[u8]) -> usize {
    let mut copied = 0;
    for resource in resources(body) {
        let mut shared = resource.bytes().len();
        let mut traces = HashSet::new();
        for item in resource.scopes().flat_map(|scope| scope.entries()) {
            // The item, its length and its field number.
            let length_bytes = item.len().max(1).ilog(128) as usize + 1;
            shared = shared.saturating_sub(item.len() + length_bytes + 1);
            traces.insert(trace_id(signal, item));
        }
        copied += shared * traces.len().saturating_sub(1);
    }
    copied
}

impl SignalRoute {
    fn by_topic(
        &self,
        signal: Signal,
        metadata: &RequestMetadata,
        body: Bytes,
    ) -> Vec<(String, Bytes)> {
        let named = metadata.values(&self.topic_from_metadata).next();
        if let Some(topic) = named.filter(|topic| !topic.is_empty()) {
            return vec![(topic.to_owned(), body)];
        }
        if self.topic_from_attribute.is_empty() {
            return vec![(self.topic.clone(), body)];
        }
        let mut topics = ValueInterner::default();
        let parts = split(signal, &body, SplitGranularity::Resource, |resource| {
            let topic = Resource::new(resource).attribute(&self.topic_from_attribute);
            let topic = topic.and_then(|topic| topic.as_str());
            let topic = topic.filter(|topic| !topic.is_empty());
            topics.intern(topic.unwrap_or(&self.topic).to_owned())
        });
        let parts = parts.into_iter();
        parts
            .map(|part| (topics.named(part.bucket), part.body))
            .collect()
    }

    fn by_key(
        &self,
        signal: Signal,
        metadata: &RequestMetadata,
        body: Bytes,
    ) -> Vec<(Option<Bytes>, Bytes)> {
        let Some(partition) = self.partition else {
            let key = metadata.values(&self.key_from_metadata).next();
            let key = key.filter(|key| !key.is_empty());
            let key = key.map(|key| Bytes::copy_from_slice(key.as_bytes()));
            return vec![(key, body)];
        };

        let mut keys = ValueInterner::default();
        let parts = match partition {
            PartitionKey::Resource => {
                split(signal, &body, SplitGranularity::Resource, |resource| {
                    keys.intern(hash_resource(Resource::new(resource)))
                })
            }
            PartitionKey::Trace | PartitionKey::JaegerTrace => {
                split(signal, &body, SplitGranularity::Item, |item| {
                    let trace = trace_id(signal, item);
                    let short_id = trace
                        .strip_prefix(&[0; 8])
                        .filter(|_| partition == PartitionKey::JaegerTrace);
                    keys.intern(hex_id(short_id.unwrap_or(trace)).into_bytes())
                })
            }
        };

        let parts = parts.into_iter().map(|part| {
            let key = keys.named(part.bucket);
            ((!key.is_empty()).then(|| key.into()), part.body)
        });
        parts.collect()
    }

    fn encode(
        &self,
        request: &ExportRequest,
        body: Bytes,
        memory: &mut WorkingMemory,
    ) -> Result<Vec<Bytes>, DeliveryVerdict> {
        let unreadable = |why: String| DeliveryVerdict::rejected("unreadable", why);
        match self.encoding {
            MessageEncoding::Protobuf => Ok(vec![body]),
            MessageEncoding::Json => {
                let json = protos::json::from_protobuf(request.otlp()?, &body);
                Ok(vec![
                    json.map_err(|error| unreadable(error.to_string()))?.into(),
                ])
            }
            MessageEncoding::Spans(encoding) => {
                let mut part = request.clone();
                part.frame.bytes = body;
                encoding.encode_request(&part, memory)
            }
            MessageEncoding::Raw => {
                let records = resources(&body)
                    .flat_map(Resource::scopes)
                    .flat_map(|scope| scope.entries());
                let bodies = records.map(|record| match LogRecord::new(record).body() {
                    AttributeValue::Bytes(bytes) => Bytes::copy_from_slice(bytes),
                    AttributeValue::Empty => Bytes::new(),
                    // String bodies are JSON-encoded too.
                    AttributeValue::Text(text) => gocompat::go_json::write(&text.into()).into(),
                    other => other.to_text().into_owned().into(),
                });
                Ok(bodies.filter(|body| !body.is_empty()).collect())
            }
        }
    }
}

/// Assigns consecutive numbers to values in order of first appearance.
struct ValueInterner<T> {
    known: HashMap<T, u64>,
    all: Vec<T>,
}

impl<T> Default for ValueInterner<T> {
    fn default() -> Self {
        Self {
            known: HashMap::new(),
            all: Vec::new(),
        }
    }
}

impl<T: Clone + Default + Eq + std::hash::Hash> ValueInterner<T> {
    fn intern(&mut self, value: T) -> u64 {
        let next = self.all.len() as u64;
        let number = *self.known.entry(value.clone()).or_insert(next);
        if number == next {
            self.all.push(value);
        }
        number
    }

    fn named(&self, number: u64) -> T {
        let number = usize::try_from(number).unwrap_or(usize::MAX);
        self.all.get(number).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use engine::batch::{Codec, MemoryBudget, OtlpFrame, Tenant};
    use protos::Budget;

    use super::*;

    fn default_route() -> SignalRoute {
        SignalRoute {
            encoding: MessageEncoding::Json,
            topic: "usual".to_owned(),
            topic_from_metadata: String::new(),
            topic_from_attribute: String::new(),
            key_from_metadata: String::new(),
            headers: Vec::new(),
            fixed_headers: Vec::new(),
            partition: None,
        }
    }

    fn encode_records(
        route: SignalRoute,
        metadata: &[(&str, &str)],
        bytes_max: usize,
    ) -> Result<Records, DeliveryVerdict> {
        let log = |trace: u8, body: &str| {
            format!(
                r#"{{"traceId": "{}", "body": {body}}}"#,
                format!("{trace:02x}").repeat(16)
            )
        };
        let resource = |topic: &str, logs: &[String]| {
            format!(
                r#"{{"resource": {{"attributes": [{{"key": "topic", "value": {{"stringValue": "{topic}"}}}}]}},
                "scopeLogs": [{{"logRecords": [{}]}}]}}"#,
                logs.join(",")
            )
        };

        let one = log(1, r#"{"stringValue": "one"}"#);
        let two = log(2, r#"{"bytesValue": "AP8="}"#);
        let json = format!(
            r#"{{"resourceLogs": [{}, {}]}}"#,
            resource("a", &[one.clone(), two]),
            resource("", &[one])
        );
        encode_json(Signal::Logs, &json, route, metadata, bytes_max)
    }

    fn encode_json(
        signal: Signal,
        json: &str,
        route: SignalRoute,
        metadata: &[(&str, &str)],
        bytes_max: usize,
    ) -> Result<Records, DeliveryVerdict> {
        let body = protos::json::to_protobuf(signal, json.as_bytes(), &Budget::default());
        let body = Bytes::from(body.unwrap());

        let pairs = metadata.iter();
        let pairs = pairs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let request = ExportRequest {
            signal: signal.into(),
            frame: OtlpFrame {
                codec: Codec::Identity,
                plain_length: body.len() as u64,
                bytes: body,
            },
            preceding: Vec::new(),
            items: 3,
            tenant: Tenant::default(),
            metadata: RequestMetadata::new(pairs),
            accepted_at: SystemTime::UNIX_EPOCH,
            again: false,
            attempt: 0,
        };
        let routes = vec![route; 3];
        let mut memory = crate::item::working_memory(&MemoryBudget::new(16 << 20), &request);
        RecordEncoder { routes, bytes_max }.record(&request, &mut memory)
    }

    fn topics_and_keys(records: &Records) -> Vec<(&str, Vec<String>)> {
        let shape = records.iter().map(|(topic, messages)| {
            let keys = messages.iter().map(|message| {
                let key = message.key.as_deref().unwrap_or_default();
                String::from_utf8_lossy(&key[..key.len().min(2)]).into_owned()
            });
            (topic.as_str(), keys.collect())
        });
        shape.collect()
    }

    #[test]
    fn selects_topics_and_keys() {
        let none = String::new;
        let default_topic = encode_records(default_route(), &[], 1 << 20).unwrap();
        assert_eq!(topics_and_keys(&default_topic), [("usual", vec![none()])]);

        let by_attribute = SignalRoute {
            topic_from_attribute: "topic".to_owned(),
            partition: Some(PartitionKey::Trace),
            ..default_route()
        };
        let records = encode_records(by_attribute.clone(), &[], 1 << 20).unwrap();
        let keys = vec!["01".to_owned(), "02".to_owned()];
        let expected = [("a", keys), ("usual", vec!["01".to_owned()])];
        assert_eq!(topics_and_keys(&records), expected);

        let by_client = SignalRoute {
            topic_from_metadata: "X-Topic".to_owned(),
            key_from_metadata: "x-key".to_owned(),
            headers: vec!["x-key".to_owned()],
            partition: None,
            ..by_attribute
        };
        let headers = [("x-topic", "theirs"), ("x-key", "me")];
        let records = encode_records(by_client, &headers, 1 << 20).unwrap();
        assert_eq!(
            topics_and_keys(&records),
            [("theirs", vec!["me".to_owned()])]
        );
        assert_eq!(records[0].1[0].headers[0].1, "me");

        let by_resource = SignalRoute {
            partition: Some(PartitionKey::Resource),
            ..default_route()
        };
        assert_eq!(
            encode_records(by_resource, &[], 1 << 20).unwrap()[0]
                .1
                .len(),
            2
        );
    }

    #[test]
    fn raw_encoding_writes_log_bodies() {
        let raw = SignalRoute {
            encoding: MessageEncoding::Raw,
            ..default_route()
        };
        let records = encode_records(raw, &[], 1 << 20).unwrap();
        let values: Vec<_> = records[0]
            .1
            .iter()
            .map(|message| &message.value[..])
            .collect();
        assert_eq!(values, [&b"\"one\""[..], &[0, 0xff], b"\"one\""]);
    }

    #[test]
    fn oversized_record_is_too_large() {
        let large = encode_records(default_route(), &[], 100);
        assert!(
            matches!(large, Err(DeliveryVerdict::TooLarge { .. })),
            "{large:?}"
        );
    }

    #[test]
    fn raw_records_match_those_of_the_collector() {
        let json = r#"{"resourceLogs": [{
            "resource": {"attributes": [
                {"key": "b", "value": {"boolValue": true}},
                {"key": "a", "value": {"stringValue": "x"}}]},
            "scopeLogs": [{"logRecords": [{}, {"body": {"stringValue": "<"}}]}]}]}"#;
        let route = SignalRoute {
            encoding: MessageEncoding::Raw,
            partition: Some(PartitionKey::Resource),
            fixed_headers: vec![("team".to_owned(), "shop".into())],
            ..default_route()
        };

        let records = encode_json(Signal::Logs, json, route, &[], 1 << 20).unwrap();
        let messages = &records[0].1;
        assert_eq!(messages.len(), 1);
        assert_eq!(messages[0].value, r#""\u003c""#);
        assert_eq!(messages[0].headers[0].1, "shop");

        let hash = xxhash_rust::xxh64::xxh64(b"\xf4a\xf7x\xf4b\xf8", 0);
        assert!(
            messages[0]
                .key
                .as_ref()
                .unwrap()
                .starts_with(&hash.to_le_bytes())
        );
    }

    #[test]
    fn jaeger_has_a_record_per_span_and_zipkin_a_list() {
        let span = r#"{"traceId": "0000000000000000ab00000000000001", "spanId": "0000000000000002", "name": "get"}"#;
        let json =
            format!(r#"{{"resourceSpans": [{{"scopeSpans": [{{"spans": [{span}, {span}]}}]}}]}}"#);
        let encode_as = |name: &str, partition| {
            let encoding = MessageEncoding::named(Signal::Traces, name).unwrap();
            let route = SignalRoute {
                encoding,
                partition,
                ..default_route()
            };
            encode_json(Signal::Traces, &json, route, &[], 1 << 20)
                .unwrap()
                .remove(0)
                .1
        };

        let messages = encode_as("jaeger_proto", Some(PartitionKey::JaegerTrace));
        assert_eq!(messages.len(), 2);
        assert_eq!(messages[0].key, Some(Bytes::from("ab00000000000001")));
        // A bare span starts with its trace ID.
        assert!(messages[0].value.starts_with(b"\x0a\x10"));

        let messages = encode_as("zipkin_json", None);
        let spans: serde_json::Value = serde_json::from_slice(&messages[0].value).unwrap();
        assert_eq!(spans[1]["name"], "get");
    }
}
