//! Finds the items that a backend's error message names, or that break a rule it cites. Those need
//! no bisection.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use protos::{LogRecord, Signal, Span, loki};

use super::loki_line::{LokiLine, NamedStream};
use crate::delivery::{
    classify::{ERROR_BYTES_MAX, rejections::look_up},
    payload_format::PayloadFormat,
};

/// The conditions that an error message states about the rejected items.
#[derive(Debug, Default, PartialEq)]
pub struct RejectionRules<'w> {
    rules: Vec<RejectionRule<'w>>,
}

/// A condition that holds for a rejected item.
#[derive(Debug, PartialEq)]
enum RejectionRule<'w> {
    /// Tempo: the trace ID is not 16 bytes long, or is zero.
    TraceId,
    /// Tempo: the span ID is not 8 bytes long, or is zero.
    SpanId,
    /// Loki: the line is longer than this many bytes.
    Longer(u64),
    /// Loki: the line is older than this Unix second.
    Before(u64),
    /// Loki: the line is newer than this Unix second.
    After(u64),
    /// Loki: the line is in this stream and this second.
    At(NamedStream<'w>, u64),
    /// Loki: the line is in this stream and older than this second.
    Behind(NamedStream<'w>, u64),
    /// Loki: the line is in this stream.
    Stream(NamedStream<'w>),
    /// Loki: the line is in this stream, and has more bytes of structured metadata than this.
    MetadataBytes(NamedStream<'w>, usize),
    /// Loki: the line is in this stream, and has more pairs of structured metadata than this.
    MetadataPairs(NamedStream<'w>, usize),
}

impl<'w> RejectionRules<'w> {
    /// Parses an error message.
    pub fn read(payload_format: PayloadFormat, message: &'w str) -> Self {
        let mut rules = Vec::new();
        match payload_format.signal() {
            Signal::Traces => {
                let known = [
                    ("trace ids must be 128 bit", RejectionRule::TraceId),
                    ("span ids must be 64 bit", RejectionRule::SpanId),
                ];
                let mentioned = known.into_iter().filter(|(text, _)| message.contains(text));
                rules.extend(mentioned.map(|(_, rule)| rule));
            }
            Signal::Logs => parse_loki_rules(message, &mut rules),
            // These backends name only the first of the samples that they reject.
            Signal::Metrics => {}
        }

        rules.dedup();
        Self { rules }
    }

    /// Whether the message identifies no items.
    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The numbers of the items in a request that match a rule.
    pub fn matching_items(&self, payload_format: PayloadFormat, body: &Bytes) -> Vec<u64> {
        let any = |is_match: &dyn Fn(&RejectionRule<'w>) -> bool| self.rules.iter().any(is_match);
        let mut items = Vec::new();
        let mut item = 0;
        let mut record_match = |is_match: bool| {
            if is_match {
                items.push(item);
            }
            item += 1;
        };

        match payload_format {
            PayloadFormat::Otlp(Signal::Traces) => {
                let resources = protos::resources(body);
                let scopes = resources.flat_map(|resource| resource.scopes());
                for span in scopes.flat_map(|scope| scope.entries()).map(Span::new) {
                    record_match(any(&|rule| match rule {
                        RejectionRule::TraceId => is_invalid_id(span.trace_id(), 16),
                        RejectionRule::SpanId => is_invalid_id(span.span_id(), 8),
                        _ => false,
                    }));
                }
            }
            PayloadFormat::Loki => {
                for stream in loki::streams(body) {
                    for entry in stream.entries() {
                        record_match(self.matches_line(LokiLine::Push(stream, entry)));
                    }
                }
            }
            PayloadFormat::Otlp(Signal::Logs) => {
                for resource in protos::resources(body) {
                    for scope in resource.scopes() {
                        for record in scope.entries().map(LogRecord::new) {
                            record_match(
                                self.matches_line(LokiLine::Otlp(resource, scope, record)),
                            );
                        }
                    }
                }
            }
            PayloadFormat::Otlp(_)
            | PayloadFormat::Prometheus
            | PayloadFormat::OtlpProfiles
            | PayloadFormat::Profile => {}
        }

        items
    }

    /// Whether each error about a stream matches some record of these OTLP logs. The streams of
    /// records are only inferred, so surplus matches of one error could hide that another has none.
    pub(crate) fn finds_every_stream(self, bodies: &[Bytes]) -> bool {
        let format = PayloadFormat::Otlp(Signal::Logs);
        self.rules.into_iter().all(|rule| {
            let is_bound = matches!(rule, RejectionRule::Before(_) | RejectionRule::After(_));
            let single = Self { rules: vec![rule] };
            is_bound
                || bodies
                    .iter()
                    .any(|body| !single.matching_items(format, body).is_empty())
        })
    }

    fn matches_line(&self, line: LokiLine<'_>) -> bool {
        let second = line.second();
        let is_before = |bound: u64| second.is_some_and(|second| second < bound);
        self.rules.iter().any(|rule| match rule {
            RejectionRule::Longer(bytes) => line.length() > *bytes,
            RejectionRule::Before(bound) => is_before(*bound),
            RejectionRule::After(bound) => second > Some(*bound),
            RejectionRule::At(stream, at) => second == Some(*at) && line.may_be_in(stream),
            RejectionRule::Behind(stream, bound) => is_before(*bound) && line.may_be_in(stream),
            RejectionRule::Stream(stream) => line.may_be_in(stream),
            RejectionRule::MetadataBytes(stream, bytes) => {
                line.may_be_in(stream) && line.metadata_sizes(stream).iter().sum::<usize>() > *bytes
            }
            RejectionRule::MetadataPairs(stream, pairs) => {
                line.may_be_in(stream) && line.metadata_sizes(stream).len() > *pairs
            }
            RejectionRule::TraceId | RejectionRule::SpanId => false,
        })
    }
}

/// Separates a count from its error when Loki reports several:
/// `1 errors like: ...; 2 errors like: ...`.
const LIKE: &str = " errors like: ";

/// Splits an error message by cause, and returns the reason and the text of each.
pub fn split_by_reason(signal: Signal, message: &str) -> Vec<(Option<&'static str>, String)> {
    let Some((_, mut rest)) = message.split_once(LIKE) else {
        return vec![(look_up(signal, message).reason, message.to_owned())];
    };
    let mut found: Vec<(Option<&'static str>, String)> = Vec::new();
    let mut add = |one: &str| {
        let reason = look_up(signal, one).reason;
        match found.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, all)) => {
                all.push_str("; ");
                all.push_str(one);
            }
            None => found.push((reason, one.to_owned())),
        }
    };
    while let Some((one, after)) = rest.split_once(LIKE) {
        let one = one.trim_end_matches(|digit: char| digit.is_ascii_digit());
        add(one.trim_end_matches("; "));
        rest = after;
    }
    add(rest);
    found
}

/// The least number of lines that a message of Loki rejects, if it accounts for all `lines` of the
/// request. The distributor lists all its errors, but an ingester's error replaces them and is about
/// one stream. A long message may be truncated.
pub(crate) fn count_named_lines(message: &str, lines: u64) -> Option<u64> {
    if message.len() >= ERROR_BYTES_MAX {
        return None;
    }
    if message.contains("entry too far behind") {
        let (_, totals) = message.split_once("total ignored: ")?;
        let (ignored, _) = totals.split_once(&format!(" out of {lines} for stream"))?;
        return ignored.parse().ok();
    }
    let counts = split_at_matches(message, LIKE).filter_map(|(before, _)| {
        before
            .rsplit(|character: char| !character.is_ascii_digit())
            .next()?
            .parse::<u64>()
            .ok()
    });
    Some(counts.fold(0, u64::saturating_add))
}

/// Whether an ID has the wrong length or is zero.
fn is_invalid_id(id: &[u8], bytes: usize) -> bool {
    id.len() != bytes || id.iter().all(|byte| *byte == 0)
}

/// Parses Loki's errors (`pkg/validation/validate.go`, `pkg/ingester/stream.go`). They name every
/// line that the distributor rejects, and some that the ingester rejects.
fn parse_loki_rules<'w>(message: &'w str, rules: &mut Vec<RejectionRule<'w>>) {
    // The quoted labels of a stream precede its error.
    let stream_labels = |before: &'w str| {
        let (_, labels) = before.trim_end().rsplit_once("stream '")?;
        labels.strip_suffix('\'').map(NamedStream::new)
    };
    let oldest_acceptable = |after: &'w str| {
        let (_, time) = after.split_once("oldest acceptable timestamp is: ")?;
        parse_unix_seconds(time)
    };

    for (before, after) in split_at_matches(message, "has timestamp too old: ") {
        rules.extend(oldest_acceptable(after).map(RejectionRule::Before));
        let at = stream_labels(before).zip(parse_unix_seconds(after));
        rules.extend(at.map(|(labels, time)| RejectionRule::At(labels, time)));
    }
    for (before, after) in split_at_matches(message, "has timestamp too new: ") {
        rules.extend(parse_unix_seconds(after).map(RejectionRule::After));
        let at = stream_labels(before).zip(parse_unix_seconds(after));
        rules.extend(at.map(|(labels, time)| RejectionRule::At(labels, time)));
    }
    for (_, after) in split_at_matches(message, "entry too far behind, ") {
        let labels = after.split_once("for stream: ").map(|(_, labels)| labels);
        let behind = labels.zip(oldest_acceptable(after));
        rules
            .extend(behind.map(|(labels, time)| {
                RejectionRule::Behind(NamedStream::new(labels.trim()), time)
            }));
    }

    for text in ["max entry size '", "Max entry size '"] {
        for (_, after) in split_at_matches(message, text) {
            let bytes = after
                .split('\'')
                .next()
                .and_then(|bytes| bytes.parse().ok());
            rules.extend(bytes.map(RejectionRule::Longer));
        }
    }

    let metadata_limits = |text| {
        split_at_matches(message, text).filter_map(move |(before, after)| {
            let (_, limit) = after.split_once("limit: '")?;
            stream_labels(before).zip(limit.split('\'').next()?.parse::<usize>().ok())
        })
    };
    for (stream, bytes) in metadata_limits("has structured metadata too large") {
        rules.push(RejectionRule::MetadataBytes(stream, bytes));
    }
    for (stream, pairs) in metadata_limits("has too many structured metadata labels") {
        rules.push(RejectionRule::MetadataPairs(stream, pairs));
    }
    for (before, _) in split_at_matches(message, "includes structured metadata, but") {
        rules.extend(stream_labels(before).map(|stream| RejectionRule::MetadataPairs(stream, 0)));
    }

    for text in [
        "has label value too long",
        "has label name too long",
        "has duplicate label name",
    ] {
        let streams =
            split_at_matches(message, text).filter_map(|(before, _)| stream_labels(before));
        rules.extend(streams.map(RejectionRule::Stream));
    }
    for (before, _) in split_at_matches(message, " label names; limit ") {
        let before = before.trim_end_matches(|digit: char| digit.is_ascii_digit());
        let labels = before.strip_suffix("has ").and_then(stream_labels);
        rules.extend(labels.map(RejectionRule::Stream));
    }
}

/// The text before and after each occurrence of `text`.
fn split_at_matches<'w>(
    message: &'w str,
    text: &'static str,
) -> impl Iterator<Item = (&'w str, &'w str)> {
    let indexes = message.match_indices(text);
    indexes.map(move |(index, _)| (&message[..index], &message[index + text.len()..]))
}

/// Parses the RFC 3339 timestamp at the start of a string.
fn parse_timestamp(text: &str) -> Option<SystemTime> {
    let end = text.find('Z')?;
    humantime::parse_rfc3339(text.get(..=end)?).ok()
}

fn parse_unix_seconds(text: &str) -> Option<u64> {
    Some(
        parse_timestamp(text)?
            .duration_since(UNIX_EPOCH)
            .ok()?
            .as_secs(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_lines_named_by_loki() {
        const DAY: i64 = 86_400_000_000_000;
        let mut writer = loki::Writer::default();
        for (labels, days) in [(r#"{job="a"}"#, [1, 9]), (r#"{job="b"}"#, [2, 5])] {
            for day in days {
                let line = "x".repeat(usize::try_from(day).unwrap());
                writer.entry(day * DAY, &line, std::iter::empty());
            }
            writer.end_stream(labels);
        }
        let body = writer.finish().0.into();

        for (message, expected) in [
            (
                "entry for stream '{job=\"a\"}' has timestamp too old: 1970-01-02T00:00:00Z, oldest \
                 acceptable timestamp is: 1970-01-04T00:00:00Z",
                &[0, 2][..],
            ),
            (
                "2 errors like: entry for stream '{job=\"a\"}' has timestamp too new: 1970-01-10T00:00:00Z",
                &[1],
            ),
            (
                "Max entry size '4' bytes exceeded for stream '{job=\"b\"}'",
                &[1, 3],
            ),
            (
                "entry for stream '{job=\"b\"}' has 16 label names; limit 15",
                &[2, 3],
            ),
            (
                "stream '{job=\"b\"}' has label value too long: 'xxx'",
                &[2, 3],
            ),
            (
                "entry with timestamp 1970-01-03 00:00:00 +0000 UTC ignored, reason: 'entry too far \
                 behind, entry timestamp is: 1970-01-03T00:00:00Z, oldest acceptable timestamp is: \
                 1970-01-04T00:00:00Z',\nuser 'a', total ignored: 1 out of 2 for stream: {job=\"b\"}",
                &[2],
            ),
            ("entry too far behind, oldest is\nnow", &[]),
        ] {
            let rules = RejectionRules::read(PayloadFormat::Loki, message);
            assert_eq!(
                rules.matching_items(PayloadFormat::Loki, &body),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn splits_combined_loki_errors_by_reason() {
        let message = "1 errors like: stream '{a=\"b\"}' has label value too long: 'x'; 12 errors like: entry for \
                    stream '{a=\"c\"}' has timestamp too new: 1970-01-03T00:00:00Z; 1 errors like: stream \
                    '{a=\"d\"}' has label value too long: 'y'\n";
        let too_long = "stream '{a=\"b\"}' has label value too long: 'x'; stream '{a=\"d\"}' has label value too \
                    long: 'y'\n";
        let too_new = "entry for stream '{a=\"c\"}' has timestamp too new: 1970-01-03T00:00:00Z";
        let expected = vec![
            (Some("label_value_too_long"), too_long.to_owned()),
            (Some("too_far_in_future"), too_new.to_owned()),
        ];
        assert_eq!(split_by_reason(Signal::Logs, message), expected);
        let other: Vec<(Option<&'static str>, String)> = vec![(None, "no".to_owned())];
        assert_eq!(split_by_reason(Signal::Logs, "no"), other);
    }

    #[test]
    fn finds_spans_with_ids_that_tempo_rejects() {
        use protos::otlp::{
            ExportTraceServiceRequest, Message,
            trace::v1::{ResourceSpans, ScopeSpans, Span},
        };
        let span = |trace_id: &[u8], span_id: &[u8]| Span {
            trace_id: trace_id.to_vec(),
            span_id: span_id.to_vec(),
            ..Span::default()
        };
        let spans = vec![
            span(&[1; 16], &[1; 8]),
            span(&[1; 8], &[1; 8]),
            span(&[1; 16], &[0; 8]),
            span(&[1; 16], &[1; 4]),
            span(&[0; 16], &[1; 8]),
        ];
        let scope_spans = vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }];
        let resource_spans = vec![ResourceSpans {
            scope_spans,
            ..ResourceSpans::default()
        }];
        let body: Bytes = ExportTraceServiceRequest { resource_spans }
            .encode_to_vec()
            .into();

        let payload_format = PayloadFormat::Otlp(Signal::Traces);
        for (message, expected) in [
            ("trace ids must be 128 bit, received 64 bits", &[1, 4][..]),
            (
                "span ids must be 64 bit and not all zero, received 32 bits",
                &[2, 3],
            ),
            ("no", &[]),
        ] {
            assert_eq!(
                RejectionRules::read(payload_format, message).matching_items(payload_format, &body),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn finds_otlp_records_named_by_loki() {
        use serde_json::json;

        let text = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
        let day = |day: u64| (day * 86_400_000_000_000).to_string();
        let request = json!({"resourceLogs": [
            {
                "resource": {"attributes": [text("service.name", "a")]},
                "scopeLogs": [{"logRecords": [
                    {"timeUnixNano": day(1), "body": {"stringValue": "four"}},
                    {"timeUnixNano": day(9), "body": {"stringValue": "longer"}},
                    {"attributes": [text("stack", "12345")], "severityText": "x"},
                ]}],
            },
            {
                "resource": {"attributes": [text("k8s.pod.name", "p")]},
                "scopeLogs": [{"logRecords": [
                    {"observedTimeUnixNano": day(2)},
                    {"body": {"kvlistValue": {"values": [text("a", "b")]}}},
                ]}],
            },
        ]});
        let budget = protos::Budget::for_bodies(1 << 20);
        let translated =
            protos::json::translate(Signal::Logs, request.to_string().as_bytes(), &budget);
        let body = Bytes::copy_from_slice(&translated.unwrap().body);

        let service = r#"stream '{service_name="a"}'"#;
        let pod = r#"stream '{k8s_pod_name="p", service_name="unknown_service"}'"#;
        let oldest = "oldest acceptable timestamp is: 1970-01-04T00:00:00Z";
        for (stream, error, expected) in [
            (service, "max entry size '4' bytes exceeded", &[1, 4][..]),
            (
                service,
                &format!("has timestamp too old: 1970-01-02T00:00:00Z, {oldest}"),
                &[0, 3],
            ),
            (service, "has timestamp too new: 1970-01-10T00:00:00Z", &[1]),
            (
                service,
                "has structured metadata too large: '24' bytes, limit: '23' bytes.",
                &[2],
            ),
            (
                service,
                "has too many structured metadata labels: '2', limit: '1'.",
                &[2],
            ),
            (pod, "has label value too long: 'p'", &[3, 4]),
        ] {
            let format = PayloadFormat::Otlp(Signal::Logs);
            let message = format!("{stream} {error}");
            assert_eq!(
                RejectionRules::read(format, &message).matching_items(format, &body),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn counts_lines_only_if_the_message_covers_the_request() {
        let behind = "entry too far behind, total ignored: 2 out of 50 for stream: {}";
        assert_eq!(count_named_lines(behind, 50), Some(2));
        assert_eq!(count_named_lines(behind, 51), None);
        assert_eq!(
            count_named_lines("12 errors like: a; 3 errors like: b", 50),
            Some(15)
        );
        assert_eq!(count_named_lines(&"x".repeat(ERROR_BYTES_MAX), 50), None);
    }
}
