//! The text format for telemetry in configuration tests: one string per item.
//!
//! ```text
//! {job="a"} a line                                   a log line with its labels
//! 2026-01-01T00:00:00Z {job="a"} {trace="1"} a line  the same with its time and structured metadata
//! up{job="a"} 1                                      a sample
//! {"resourceSpans": [...]}                           an OTLP request
//! {service_name="a"}                                a profile, described only by its labels
//! ```

mod every_field;

use std::{num::NonZeroU64, sync::Arc};

use bytes::Bytes;
use jiff::Timestamp;
use protos::{
    Budget, count_items, json,
    prometheus::{LabelSet, Metadata, SeriesWriter, exposition},
};
use serde_json::{Value, json};
use support::{clock, labels::read as read_labels};

pub(crate) use self::every_field::format_every_field;
use super::TelemetryFamily;
use crate::batch::{
    LabeledProfile, Labels, LokiEntry, LokiPayload, LokiStream, OtlpPayload, Payload,
    ProfileContent, PrometheusPayload, PyroscopePayload,
};
use crate::error::CommandError;

/// Maps the top-level field of an OTLP request to its signal.
const SIGNALS: [(&str, protos::Signal); 6] = [
    ("resourceLogs", protos::Signal::Logs),
    ("resource_logs", protos::Signal::Logs),
    ("resourceMetrics", protos::Signal::Metrics),
    ("resource_metrics", protos::Signal::Metrics),
    ("resourceSpans", protos::Signal::Traces),
    ("resource_spans", protos::Signal::Traces),
];

/// The signal of a JSON value, if it is an OTLP request.
pub(crate) fn detect_signal(value: &Value) -> Option<protos::Signal> {
    let named = SIGNALS.iter().find(|(key, _)| value.get(key).is_some());
    named.map(|(_, signal)| *signal)
}

/// Sentinel for a sample without a timestamp.
const UNTOLD: i64 = i64::MIN;

// === Input ===

/// Parses test input into payloads for a component of this family.
///
/// # Errors
/// Fails if an item is not valid for the family.
pub(crate) fn parse_payloads(
    family: TelemetryFamily,
    texts: &[String],
) -> Result<Vec<Payload>, CommandError> {
    match family {
        TelemetryFamily::Loki => {
            let lines = texts.iter().map(|text| TestLine::read(text).entry());
            let lines = lines.map(|(labels, entry)| (Arc::new(labels), entry));
            Ok(vec![Payload::Loki(LokiPayload::gather(lines))])
        }
        TelemetryFamily::Prometheus => {
            let series = parse_samples(texts, clock::milliseconds())?;
            Ok(vec![Payload::Prometheus(series)])
        }
        TelemetryFamily::Otlp => {
            let mut payloads = Vec::new();
            let mut lines = Vec::new();
            for text in texts {
                match parse_request(text)? {
                    Some((signal, body)) => payloads.push(otlp_payload(signal, body)),
                    None => lines.push(TestLine::read(text).record()),
                }
            }

            if !lines.is_empty() {
                let scope = json!({ "logRecords": lines });
                let resource = json!({ "scopeLogs": [scope] });
                let text = json!({ "resourceLogs": [resource] }).to_string();
                let found = parse_request(&text)?;
                payloads.extend(found.map(|(signal, body)| otlp_payload(signal, body)));
            }
            Ok(payloads)
        }
        TelemetryFamily::Pyroscope => {
            let profiles = texts.iter().map(|text| match split_labels(text) {
                Some((labels, "")) => Ok(LabeledProfile {
                    labels,
                    content: ProfileContent::Pprof {
                        id: String::new(),
                        bytes: Bytes::new(),
                    },
                }),
                _ => Err(format!(
                    "expected a profile's labels, such as {{service_name=\"a\"}}, got {text}"
                )),
            });
            let profiles = profiles.collect::<Result<_, _>>()?;
            Ok(vec![Payload::Pyroscope(PyroscopePayload::new(profiles))])
        }
    }
}

fn otlp_payload(signal: protos::Signal, body: Bytes) -> Payload {
    let items = count_items(signal, &body);
    Payload::Otlp(OtlpPayload::plain(signal, items, body))
}

/// Encodes the text as protobuf, if it is an OTLP JSON request.
fn parse_request(text: &str) -> Result<Option<(protos::Signal, Bytes)>, CommandError> {
    let value = match serde_json::from_str::<Value>(text) {
        Ok(value) => value,
        Err(error) if SIGNALS.iter().any(|(key, _)| text.contains(key)) => {
            return Err(format!("the OTLP request is not valid JSON: {error}").into());
        }
        Err(_) => return Ok(None),
    };
    let Some(signal) = detect_signal(&value) else {
        return Ok(None);
    };
    let budget = Budget::for_bodies(text.len() as u64);
    let body = json::to_protobuf(signal, text.as_bytes(), &budget);
    let body = body.map_err(|error| format!("invalid OTLP {signal} request: {error}"))?;
    Ok(Some((signal, body.into())))
}

/// Parses samples in the exposition format. Samples without a timestamp get `now`.
fn parse_samples(texts: &[String], now: i64) -> Result<PrometheusPayload, CommandError> {
    let options = exposition::Options::default();
    let mut parser = exposition::Parser::new(exposition::Format::Text, options);
    for text in texts {
        parser.feed(text.as_bytes());
        parser.feed(b"\n");
    }
    parser.finish();

    let mut writer = SeriesWriter::new();
    let mut labels = LabelSet::new();
    loop {
        let entry = parser.next();
        let entry = entry.map_err(|error| format!("the samples cannot be read: {error}"))?;
        match entry {
            None => break,
            Some(exposition::Entry::Sample(sample)) => {
                let mut encoded = Vec::new();
                let name = String::from_utf8_lossy(sample.series.raw()).into_owned();
                let found = sample.series.labels(&mut labels).is_ok();
                if !found || labels.encode(&mut encoded).is_err() {
                    return Err(format!("{name} has a duplicate label").into());
                }
                let time = sample.timestamp.unwrap_or(now);
                writer.sample(&encoded, sample.value, time, None);
            }
            Some(exposition::Entry::Kind { family, kind }) => writer.metadata(&Metadata {
                family: &family.plain(),
                kind,
                ..Metadata::default()
            }),
            Some(_) => {}
        }
    }

    let (body, written) = writer.take();
    Ok(PrometheusPayload::new(body.into(), written))
}

/// The streams of a push request.
pub(crate) fn decode_streams(request: &[u8]) -> LokiPayload {
    let streams = protos::loki::streams(request).map(|stream| {
        let entries = stream.entries().map(|entry| LokiEntry {
            timestamp_nanoseconds: entry.timestamp_nanoseconds(),
            line: loki::text(entry.line()),
            metadata: entry
                .metadata()
                .map(|(name, value)| (loki::text(name), loki::text(value)))
                .collect(),
        });
        LokiStream {
            labels: read_labels(&loki::text(stream.labels())).unwrap_or_default(),
            entries: entries.collect(),
        }
    });
    LokiPayload::new(streams.collect())
}

/// A log line with optional timestamp, labels and metadata.
struct TestLine<'t> {
    time: Option<Timestamp>,
    labels: Option<Labels>,
    metadata: Option<Labels>,
    text: &'t str,
}

impl<'t> TestLine<'t> {
    fn read(text: &'t str) -> Self {
        let timed = text.split_once(' ').and_then(|(time, rest)| {
            let time = time.parse::<Timestamp>().ok()?;
            Some((time, split_labels(rest)?))
        });
        let (time, found) = match timed {
            Some((time, found)) => (Some(time), Some(found)),
            None => (None, split_labels(text)),
        };
        let Some((first, rest)) = found else {
            let labels = None;
            let metadata = None;
            return Self {
                time,
                labels,
                metadata,
                text,
            };
        };
        let (metadata, text) = match split_labels(rest) {
            Some((metadata, rest)) => (Some(metadata), rest),
            None => (None, rest),
        };
        Self {
            time,
            labels: Some(first),
            metadata,
            text,
        }
    }

    fn nanoseconds(&self) -> i64 {
        let time = self.time.unwrap_or_else(clock::timestamp);
        i64::try_from(time.as_nanosecond()).unwrap_or_default()
    }

    /// Converts the line to a Loki entry.
    fn entry(self) -> (Labels, LokiEntry) {
        let metadata = self.metadata.iter().flat_map(Labels::iter);
        let metadata = metadata.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let entry = LokiEntry {
            timestamp_nanoseconds: self.nanoseconds(),
            line: self.text.to_owned(),
            metadata: metadata.collect(),
        };
        (self.labels.unwrap_or_default(), entry)
    }

    /// Converts the line to an OTLP log record, with the labels as attributes.
    fn record(self) -> Value {
        let labels = self.labels.iter().flat_map(Labels::iter);
        let attributes =
            labels.map(|(name, value)| json!({ "key": name, "value": { "stringValue": value } }));
        json!({
            "timeUnixNano": self.nanoseconds().to_string(),
            "attributes": attributes.collect::<Vec<_>>(),
            "body": { "stringValue": self.text },
        })
    }
}

/// Splits `{job="a"} text` into its leading labels and the rest. A JSON line has no labels.
fn split_labels(text: &str) -> Option<(Labels, &str)> {
    let mut quote = None;
    let mut is_escaped = false;
    for (at, letter) in text.char_indices() {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(open) if letter == open => quote = None,
            Some(open) => is_escaped = letter == '\\' && open != '`',
            None if at == 0 && letter != '{' => return None,
            None if letter == '}' => {
                let (labels, rest) = text.split_at(at + 1);
                let labels = read_labels(labels).ok()?;
                return Some((labels, rest.strip_prefix(' ').unwrap_or(rest)));
            }
            None if matches!(letter, '"' | '\'' | '`') => quote = Some(letter),
            None => {}
        }
    }
    None
}

// === Output ===

/// Expected and actual output.
#[derive(Debug, PartialEq)]
pub(crate) enum OutputComparison {
    /// Items whose order does not matter.
    Items {
        /// The expected items.
        expected: Vec<String>,
        /// The actual items, reduced to the fields that the expected ones specify.
        came: Vec<String>,
    },
    /// OTLP requests.
    Request {
        signal: protos::Signal,
        expected: Bytes,
        came: Bytes,
    },
}

/// Converts expected and actual output to the same form for comparison.
///
/// # Errors
/// Fails if the expected output cannot be parsed.
pub(crate) fn compare(
    expected: &[String],
    actual: &[Payload],
) -> Result<OutputComparison, CommandError> {
    let mut requests = Vec::new();
    for text in expected {
        requests.extend(parse_request(text)?);
    }
    if let Some((signal, _)) = requests.first() {
        let signal = *signal;
        let bodies = requests.into_iter().filter(|(other, _)| *other == signal);
        let bodies: Vec<Bytes> = bodies.map(|(_, body)| body).collect();
        let actual = actual.iter().filter_map(|payload| payload.otlp().ok());
        let actual = actual.filter(|otlp| otlp.signal() == signal);
        let actual: Result<Vec<Bytes>, _> = actual.map(OtlpPayload::bytes).collect();
        let actual = actual?;
        return Ok(OutputComparison::Request {
            signal,
            expected: protos::merge(&bodies),
            came: protos::merge(&actual),
        });
    }

    let is_series = |payload: &Payload| matches!(payload, Payload::Prometheus(_));
    if actual.iter().any(is_series) {
        let expected = prometheus_pipeline::echo::samples(parse_samples(expected, UNTOLD)?.body());
        let is_timed = expected.iter().any(|(_, time)| *time != UNTOLD);
        let write = |(text, time): (String, i64)| {
            if is_timed && time != UNTOLD {
                format!("{} {time}", round_value(text))
            } else {
                round_value(text)
            }
        };
        let actual = actual
            .iter()
            .filter_map(|payload| payload.prometheus().ok());
        let actual = actual.flat_map(|series| prometheus_pipeline::echo::samples(series.body()));
        return Ok(OutputComparison::Items {
            came: actual.map(write).collect(),
            expected: expected.into_iter().map(write).collect(),
        });
    }

    let is_profile = |payload: &Payload| matches!(payload, Payload::Pyroscope(_));
    if actual.iter().any(is_profile) {
        let write = |text: &String| match split_labels(text) {
            Some((labels, "")) => labels.to_string(),
            _ => text.clone(),
        };
        let actual = actual
            .iter()
            .flat_map(|payload| format_items(payload, DisplayedFields::ALL));
        return Ok(OutputComparison::Items {
            came: actual.collect(),
            expected: expected.iter().map(write).collect(),
        });
    }

    let lines: Vec<TestLine<'_>> = expected.iter().map(|text| TestLine::read(text)).collect();
    let shown = DisplayedFields {
        time: lines.iter().any(|line| line.time.is_some()),
        labels: lines.iter().any(|line| line.labels.is_some()),
        metadata: lines.iter().any(|line| line.metadata.is_some()),
    };
    let actual = actual
        .iter()
        .flat_map(|payload| format_items(payload, shown));
    Ok(OutputComparison::Items {
        came: actual.collect(),
        expected: lines
            .into_iter()
            .map(|line| shown.expected(&line))
            .collect(),
    })
}

/// Rounds a sample's value so that the order of floating-point additions does not affect
/// comparison.
fn round_value(text: String) -> String {
    let Some((series, number)) = text.rsplit_once(' ') else {
        return text;
    };
    match number.parse::<f64>() {
        Ok(value) if value.is_finite() && value.fract() != 0.0 => {
            let value = format!("{value:.11e}").parse().unwrap_or(value);
            format!("{series} {value}")
        }
        _ => text,
    }
}

/// Which fields of a log line to display.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DisplayedFields {
    time: bool,
    labels: bool,
    metadata: bool,
}

impl DisplayedFields {
    /// The fields that distinguish lines.
    pub(crate) const ALL: Self = Self {
        time: false,
        labels: true,
        metadata: true,
    };

    /// All fields of the text format.
    const WHOLE: Self = Self {
        time: true,
        ..Self::ALL
    };

    fn expected(self, line: &TestLine<'_>) -> String {
        let labels = |labels: &Option<Labels>| labels.clone().unwrap_or_default();
        let time = line.time.map(|time| time.to_string());
        let own = labels(&line.labels);
        let metadata = labels(&line.metadata);
        self.write(time, &own, &metadata, line.text)
    }

    fn came(self, labels: &Labels, entry: &LokiEntry) -> String {
        let time = Timestamp::from_nanosecond(entry.timestamp_nanoseconds.into());
        let time = time.ok().map(|time| time.to_string());
        let metadata: Labels = entry.metadata.iter().cloned().collect();
        self.write(time, labels, &metadata, &entry.line)
    }

    fn write(self, time: Option<String>, labels: &Labels, metadata: &Labels, line: &str) -> String {
        let time = time.filter(|_| self.time);
        let labels = self.labels.then(|| labels.to_string());
        // Omit empty metadata.
        let metadata = Some(metadata).filter(|metadata| self.metadata && !metadata.is_empty());
        let line = line.replace('\n', "\\n");
        let parts = [time, labels, metadata.map(ToString::to_string), Some(line)];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

/// Formats the first items of a payload in the form that [`parse_payloads`] parses. Items with no text
/// form are skipped.
pub(crate) fn format_as_input(payload: &Payload, items_max: NonZeroU64) -> Vec<String> {
    let lines = match payload {
        Payload::Loki(_) => format_items(payload, DisplayedFields::WHOLE),
        Payload::Prometheus(series) => {
            let samples = prometheus_pipeline::echo::samples(series.body()).into_iter();
            // This pattern identifies histograms.
            let plain =
                samples.filter(|(text, _)| !(text.contains(" count ") && text.contains(" sum ")));
            plain.map(|(text, time)| format!("{text} {time}")).collect()
        }
        Payload::Otlp(otlp) => {
            let signal = otlp.signal();
            let parts = otlp
                .bytes()
                .map(|body| protos::split_items(signal, &body, items_max));
            let first = parts.into_iter().flatten().next();
            let request = first.and_then(|part| json::from_protobuf(signal, &part.body).ok());
            request.into_iter().collect()
        }
        Payload::OtlpProfiles(_) => Vec::new(),
        Payload::Pyroscope(_) => format_items(payload, DisplayedFields::ALL),
    };
    let count = usize::try_from(items_max.get()).unwrap_or(usize::MAX);
    lines.into_iter().take(count).collect()
}

/// Formats the items of a payload, one per line.
pub(crate) fn format_items(payload: &Payload, shown: DisplayedFields) -> Vec<String> {
    match payload {
        Payload::Loki(loki) => {
            let lines = loki.streams().iter().flat_map(|stream| {
                let entries = stream.entries.iter();
                entries.map(move |entry| shown.came(&stream.labels, entry))
            });
            lines.collect()
        }
        Payload::Prometheus(series) => {
            let samples = prometheus_pipeline::echo::samples(series.body()).into_iter();
            samples.map(|(text, _)| text).collect()
        }
        Payload::Otlp(otlp) => otlp_items(otlp, shown).unwrap_or_default(),
        Payload::OtlpProfiles(profiles) => json::profiles_from_protobuf(&profiles.body)
            .into_iter()
            .collect(),
        Payload::Pyroscope(profiles) => {
            let profiles = profiles.profiles().iter();
            profiles.map(|profile| profile.labels.to_string()).collect()
        }
    }
}

/// The names of the lists of resources, scopes and items in an OTLP JSON request.
fn list_names(signal: protos::Signal) -> [&'static str; 3] {
    match signal {
        protos::Signal::Logs => ["resourceLogs", "scopeLogs", "logRecords"],
        protos::Signal::Metrics => ["resourceMetrics", "scopeMetrics", "metrics"],
        protos::Signal::Traces => ["resourceSpans", "scopeSpans", "spans"],
    }
}

/// Log records as lines, and metrics and spans as JSON.
fn otlp_items(otlp: &OtlpPayload, shown: DisplayedFields) -> Option<Vec<String>> {
    let request = json::from_protobuf(otlp.signal(), &otlp.bytes().ok()?).ok()?;
    let request: Value = serde_json::from_str(&request).ok()?;
    let [resources, scopes, items] = list_names(otlp.signal());

    let list = |value: &Value, name: &str| value[name].as_array().cloned().unwrap_or_default();
    let mut all = Vec::new();
    for resource in list(&request, resources) {
        for item in list(&resource, scopes)
            .iter()
            .flat_map(|scope| list(scope, items))
        {
            all.push(match otlp.signal() {
                protos::Signal::Logs => {
                    let attributes = [&resource["resource"], &item].into_iter();
                    let attributes = attributes.flat_map(|owner| list(owner, "attributes"));
                    let labels = attributes.map(|attribute| {
                        let name = attribute["key"].as_str().unwrap_or_default().to_owned();
                        (name, format_any_value(&attribute["value"]))
                    });
                    let entry = LokiEntry {
                        timestamp_nanoseconds: parse_nanoseconds(&item["timeUnixNano"]),
                        line: format_any_value(&item["body"]),
                        metadata: Vec::new(),
                    };
                    shown.came(&labels.collect::<Labels>(), &entry)
                }
                _ => item.to_string(),
            });
        }
    }
    Some(all)
}

/// Formats an `AnyValue` as text, with arrays and maps as JSON.
fn format_any_value(value: &Value) -> String {
    match untag_value(value) {
        Value::String(text) => text,
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Converts an `AnyValue` to plain JSON without type tags.
fn untag_value(value: &Value) -> Value {
    let held = value.as_object().and_then(|kinds| kinds.iter().next());
    let Some((kind, held)) = held else {
        return Value::Null;
    };
    let values = held["values"].as_array().into_iter().flatten();
    match (&**kind, held) {
        ("arrayValue", _) => values.map(untag_value).collect(),
        ("kvlistValue", _) => {
            let pairs = values.map(|pair| {
                let key = pair["key"].as_str().unwrap_or_default().to_owned();
                (key, untag_value(&pair["value"]))
            });
            Value::Object(pairs.collect())
        }
        ("intValue", Value::String(number)) => {
            let parsed = number.parse::<i64>();
            parsed.map_or_else(|_| held.clone(), Value::from)
        }
        _ => held.clone(),
    }
}

fn parse_nanoseconds(value: &Value) -> i64 {
    let text = value.as_str().unwrap_or_default();
    text.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared_items(
        family: TelemetryFamily,
        input: &[&str],
        expected: &[&str],
    ) -> (Vec<String>, Vec<String>) {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let input: Vec<String> = own(input);
        let actual = parse_payloads(family, &input).unwrap();
        match compare(&own(expected), &actual).unwrap() {
            OutputComparison::Items {
                expected,
                came: actual,
            } => (expected, actual),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_specified_fields_of_a_line_are_compared() {
        let full = r#"2026-01-01T00:00:00Z {job="a"} {trace="1"} {"a": 1}"#;
        for expected in [
            r#"{"a": 1}"#,
            r#"{job="a"} {"a": 1}"#,
            r#"{ job = "a" } {trace="1"} {"a": 1}"#,
            full,
        ] {
            let (expected, actual) = compared_items(TelemetryFamily::Loki, &[full], &[expected]);
            assert_eq!(expected, actual);
        }
        let (expected, actual) =
            compared_items(TelemetryFamily::Loki, &["a line"], &[r#"{job="a"} a line"#]);
        assert_eq!(
            (&*expected[0], &*actual[0]),
            (r#"{job="a"} a line"#, "{} a line")
        );
    }

    #[test]
    fn profiles_are_compared_by_labels() {
        let (expected, actual) = compared_items(
            TelemetryFamily::Pyroscope,
            &["{a=\"b\"}"],
            &["{ a = \"b\" }"],
        );
        assert_eq!((&*actual[0], &expected), ("{a=\"b\"}", &actual));
        assert!(parse_payloads(TelemetryFamily::Pyroscope, &["{a=\"b\"} x".to_owned()]).is_err());
    }

    #[test]
    fn lines_become_log_records_for_otlp_components() {
        let (expected, actual) =
            compared_items(TelemetryFamily::Otlp, &[r#"{a="b"} x"#], &[r#"{a="b"} x"#]);
        assert_eq!(expected, actual);
    }

    #[test]
    fn samples_may_differ_in_their_last_digits() {
        for (input, expected, is_same) in [
            ("a 0.39999999999999991", "a 0.4", true),
            ("a 0.3999", "a 0.4", false),
            ("a 1767312000000123", "a 1767312000000124", false),
        ] {
            let (expected, actual) =
                compared_items(TelemetryFamily::Prometheus, &[input], &[expected]);
            assert_eq!(expected == actual, is_same, "{input}");
        }
    }

    #[test]
    fn non_string_body_is_formatted_as_json() {
        let body = r#"{"kvlistValue": {"values": [
            {"key": "a", "value": {"arrayValue": {"values": [{"intValue": "1"}, {"stringValue": "b"}]}}}]}}"#;
        let request = format!(
            r#"{{"resourceLogs": [{{"scopeLogs": [{{"logRecords": [{{"body": {body}}}]}}]}}]}}"#
        );
        let (expected, actual) =
            compared_items(TelemetryFamily::Otlp, &[&request], &[r#"{"a":[1,"b"]}"#]);
        assert_eq!(expected, actual);
    }

    #[test]
    fn text_format_round_trips() {
        let request =
            r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{"name":"a"},{"name":"b"}]}]}]}"#;
        for (family, text) in [
            (
                TelemetryFamily::Loki,
                r#"2026-01-01T00:00:00Z {job="a"} {trace="1"} {"a": 1}"#,
            ),
            (TelemetryFamily::Prometheus, "up{a=\"2\"} 1 1500"),
            (TelemetryFamily::Otlp, request),
        ] {
            let payload = parse_payloads(family, &[text.to_owned()])
                .unwrap()
                .remove(0);
            let all = |payload| format_as_input(payload, NonZeroU64::new(10).unwrap());
            let first = all(&payload);
            assert_eq!(first.len(), 1);
            assert_eq!(all(&parse_payloads(family, &first).unwrap()[0]), first);
        }
        let both = parse_payloads(TelemetryFamily::Otlp, &[request.to_owned()]).unwrap();
        let one = format_as_input(&both[0], NonZeroU64::MIN);
        assert!(
            one[0].contains("\"a\"") && !one[0].contains("\"b\""),
            "{one:?}"
        );
    }

    #[test]
    fn sample_comparison_ignores_formatting() {
        let (expected, actual) = compared_items(
            TelemetryFamily::Prometheus,
            &["# TYPE up gauge", "up{b=\"1\",a=\"2\"} 1"],
            &["up{ a = \"2\", b = \"1\" } 1.0"],
        );
        assert_eq!(expected, actual);
        let (expected, actual) =
            compared_items(TelemetryFamily::Prometheus, &["up 1 1500"], &["up 1 2500"]);
        assert_eq!((&*expected[0], &*actual[0]), ("up 1 2500", "up 1 1500"));
    }

    #[test]
    fn otlp_requests_are_compared_as_requests() {
        let request = r#"{"resourceSpans": [{"scopeSpans": [{"spans": [{"name": "a"}]}]}]}"#;
        let texts = [request.to_owned()];
        let actual = parse_payloads(TelemetryFamily::Otlp, &texts).unwrap();
        let OutputComparison::Request {
            expected,
            came: actual,
            ..
        } = compare(&texts, &actual).unwrap()
        else {
            panic!("not a request");
        };
        assert_eq!(expected, actual);
        assert!(parse_payloads(TelemetryFamily::Otlp, &[request.replace("]}]}", "")]).is_err());
    }
}
