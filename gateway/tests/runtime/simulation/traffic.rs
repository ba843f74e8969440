//! Encodes the clients' requests. Each item has its own trace, series or multiline record.

use std::{net::SocketAddr, ops::Range};

use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use protos::prometheus::{LabelSet, SeriesWriter};
use serde_json::{Value, json};
use test_support::http_request;

use super::pipeline::{Component, UNMARKED};

/// Which of an item's two parts a request has.
///
/// | Component | First part | Second part |
/// |---|---|---|
/// | Tail sampling | An error span, or one that no policy samples | The other one |
/// | Service graph | The client span | The server span |
/// | Aggregation | A counter's baseline | An increase by one |
#[derive(Clone, Copy)]
pub(super) enum Part {
    First,
    Second,
    Whole,
}

impl Part {
    fn indexes(self) -> Range<u64> {
        match self {
            Self::First => 0..1,
            Self::Second => 1..2,
            Self::Whole => 0..2,
        }
    }
}

pub(super) struct ItemBatch {
    pub(super) component: Component,
    pub(super) tenant: &'static str,
    pub(super) numbers: Range<u64>,
}

pub(super) struct ClientRequest {
    tenant: &'static str,
    path: &'static str,
    content_type: &'static str,
    body: Bytes,
}

impl ItemBatch {
    /// The names of the items in a request.
    pub(super) fn items(&self, part: Part) -> impl Iterator<Item = String> {
        self.parts(part)
            .map(|(number, index)| self.item(number, index))
    }

    /// A sampler forwards both spans, so each is an item.
    fn item(&self, number: u64, index: u64) -> String {
        match self.component {
            Component::TailSampling => format!("{number}-{index}"),
            _ => number.to_string(),
        }
    }

    fn parts(&self, part: Part) -> impl Iterator<Item = (u64, u64)> + use<> {
        let numbers = self.numbers.clone();
        numbers.flat_map(move |number| part.indexes().map(move |index| (number, index)))
    }

    pub(super) fn request(&self, part: Part) -> ClientRequest {
        let json = |path, body: Value| (path, "application/json", body.to_string().into_bytes());
        let (path, content_type, body) = match self.component {
            Component::TailSampling | Component::ServiceGraph => {
                json("/v1/traces", self.spans(part))
            }
            Component::SpanMetrics => json("/v1/traces", self.spans(Part::First)),
            Component::Interval => json("/v1/metrics", self.gauges()),
            Component::Multiline => json("/loki/api/v1/push", self.lines()),
            Component::Aggregate => (
                "/api/v1/metrics/write",
                "application/x-protobuf",
                self.counters(part),
            ),
        };
        ClientRequest {
            tenant: self.tenant,
            path,
            content_type,
            body: body.into(),
        }
    }

    fn spans(&self, part: Part) -> Value {
        let span = |(number, index): (u64, u64)| {
            let (kind, parent) = match index {
                0 => ("SPAN_KIND_CLIENT", ""),
                _ => ("SPAN_KIND_SERVER", "0000000000000001"),
            };
            // A stop samples a trace that starts with its error, so the other span needs the decision.
            let status = if index == number % 2 {
                "STATUS_CODE_ERROR"
            } else {
                "STATUS_CODE_UNSET"
            };
            let span = json!({
                "traceId": format!("{number:032x}"),
                "spanId": format!("{:016x}", index + 1),
                "parentSpanId": parent,
                "name": "call",
                "kind": kind,
                "status": {"code": status},
                "attributes": item_attributes(&self.item(number, index)),
            });
            json!({"resource": service(index), "scopeSpans": [{"spans": [span]}]})
        };
        json!({"resourceSpans": self.parts(part).map(span).collect::<Value>()})
    }

    fn gauges(&self) -> Value {
        let gauge = |number: u64| {
            let point = json!({
                "asInt": "1",
                "timeUnixNano": Timestamp::now().as_nanosecond().to_string(),
                "attributes": item_attributes(&number.to_string()),
            });
            let metric = json!({"name": "load", "gauge": {"dataPoints": [point]}});
            json!({"resource": service(number % 5), "scopeMetrics": [{"metrics": [metric]}]})
        };
        json!({"resourceMetrics": self.numbers.clone().map(gauge).collect::<Value>()})
    }

    /// Records share streams, so that some end with a line of a later configuration.
    fn lines(&self) -> Value {
        let record = |number: u64| {
            let now = Timestamp::now().as_nanosecond().to_string();
            json!({
                "stream": {"app": (number % 5).to_string()},
                "values": [[now, format!("first {number} {UNMARKED};")], [now, format!("second {number}")]],
            })
        };
        json!({"streams": self.numbers.clone().map(record).collect::<Value>()})
    }

    fn counters(&self, part: Part) -> Vec<u8> {
        let mut writer = SeriesWriter::new();
        let now = Timestamp::now().as_millisecond();
        for (number, index) in self.parts(part) {
            let mut set = LabelSet::new();
            set.push("__name__", "requests_total");
            set.push("item", &number.to_string());
            set.push("marks", UNMARKED);
            set.push("pod", "web");
            let mut labels = Vec::new();
            set.encode(&mut labels).unwrap();
            let (value, time) = [(1000.0, now - 1), (1001.0, now)][index as usize];
            writer.sample(&labels, value, time, None);
        }
        let mut encoder = snap::raw::Encoder::new();
        encoder.compress_vec(writer.bytes()).unwrap()
    }
}

impl ClientRequest {
    /// Returns whether the request was acknowledged, and panics if it must not be retried.
    pub(super) async fn post(&self, node: SocketAddr) -> bool {
        let headers = [
            ("content-type", self.content_type),
            ("x-scope-orgid", self.tenant),
        ];
        let node = node.to_string();
        let response = http_request(&node, Method::POST, self.path, &headers, self.body.clone());
        let (status, text) = response.await.unwrap();
        assert!(matches!(status, 200 | 204 | 429 | 503), "{status}: {text}");
        status < 300
    }
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn item_attributes(item: &str) -> Value {
    json!([attribute("item", item), attribute("marks", UNMARKED)])
}

fn service(number: u64) -> Value {
    json!({"attributes": [attribute("service.name", &format!("service-{number}"))]})
}
