//! Translates Splunk HTTP Event Collector (HEC) events to OTLP, matching the Collector's receiver.

use std::fmt;

use opentelemetry_proto::tonic::{
    common::v1::{
        AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value,
    },
    logs::v1::LogRecord,
    metrics::v1::{Gauge, Metric, NumberDataPoint, metric::Data, number_data_point},
    resource::v1::Resource,
};

use crate::{
    Budget, Signal,
    json::{JsonError, JsonParser},
    large_integers::exceeds_int64,
    lenient::{self, SECOND},
    translate::{ElementCounter, FormatError, RequestBuilder, attribute, limit_nesting},
};

/// Prefix of the fields that hold metric values.
const METRIC: &str = "metric_name:";

/// Maximum nesting depth of an event.
const LEVELS: u32 = 50;

/// Translation options.
#[derive(Clone, Debug)]
pub struct Options {
    /// Attribute names for host, source, sourcetype and index.
    pub names: [String; 4],
    /// Attributes added to every resource.
    pub added: Vec<(String, String)>,
    /// The time of metrics that have none, in Unix nanoseconds.
    pub now: u64,
    /// Returns the observed time of the next log record, in Unix nanoseconds.
    pub observed_time: fn() -> u64,
}

/// The translated events of one signal.
#[derive(Clone, Debug, Default)]
pub struct Events {
    /// The encoded OTLP request.
    pub body: Vec<u8>,
    /// Whether the body also has events of the other signal.
    pub has_others: bool,
    /// Number of events of the other signal.
    pub others: u64,
    /// Number of invalid events of either signal that were skipped.
    pub invalid: u64,
    /// Number of metric values that were skipped because they are missing or not numeric.
    pub dropped: u64,
    /// Why the first value or event was skipped.
    pub reason: Option<FormatError>,
}

/// A rejected request, with Splunk's status code and message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HecError {
    reason: HecErrorKind,
    /// Index of the invalid event, starting at 0.
    event: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum HecErrorKind {
    NoData,
    Format(FormatError),
    EventMissing,
    EventBlank,
    Fields,
}

impl HecError {
    /// Whether translation stopped at [`Budget::heap`]. It may succeed with a larger budget.
    pub fn is_memory_limit(&self) -> bool {
        matches!(&self.reason, HecErrorKind::Format(error) if error.is_memory_limit())
    }

    /// The HEC status code.
    pub fn code(&self) -> u32 {
        match self.reason {
            HecErrorKind::NoData => 5,
            HecErrorKind::Format(_) => 6,
            HecErrorKind::EventMissing => 12,
            HecErrorKind::EventBlank => 13,
            HecErrorKind::Fields => 15,
        }
    }

    /// The HEC status message.
    pub fn text(&self) -> &'static str {
        match self.reason {
            HecErrorKind::NoData => "No data",
            HecErrorKind::Format(_) => "Invalid data format",
            HecErrorKind::EventMissing => "Event field is required",
            HecErrorKind::EventBlank => "Event field cannot be blank",
            HecErrorKind::Fields => "Error in handling indexed fields",
        }
    }

    /// Index of the invalid event, starting at 0.
    pub fn event(&self) -> usize {
        self.event
    }
}

impl fmt::Display for HecError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} in event {}", self.text(), self.event)?;
        match &self.reason {
            HecErrorKind::Format(cause) => write!(formatter, ": {cause}"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for HecError {}

impl From<HecError> for FormatError {
    fn from(failure: HecError) -> Self {
        Self::new(failure.to_string()).memory_limit_if(failure.is_memory_limit())
    }
}

impl From<FormatError> for HecErrorKind {
    fn from(error: FormatError) -> Self {
        Self::Format(error)
    }
}

impl From<JsonError> for HecErrorKind {
    fn from(error: JsonError) -> Self {
        Self::Format(error.into())
    }
}

/// An event.
#[derive(Debug, Default)]
struct HecEvent {
    /// Host, source, sourcetype and index.
    origin: [String; 4],
    /// Unix nanoseconds.
    time: Option<u64>,
    event: Option<Value>,
    fields: Vec<(String, Value)>,
}

/// Translates the events of one signal. Events are either concatenated or in an array.
///
/// # Errors
/// Fails if the body is not JSON, every event is invalid, or `budget` is exceeded.
pub fn events(
    signal: Signal,
    body: &[u8],
    options: &Options,
    budget: &Budget,
) -> Result<Events, HecError> {
    let fail = |event| move |reason| HecError { reason, event };
    let body = crate::lenient::decode_utf8(body);
    let mut parser = JsonParser::new(body.as_bytes()).map_err(|error| fail(0)(error.into()))?;
    let mut elements = ElementCounter::new(budget);
    let mut items = RequestBuilder::new(budget);
    let mut others = 0;
    let mut count = 0;
    let mut invalid = 0;
    let mut first_error = None;

    let is_list = parser.peek() == Some(b'[');
    if is_list {
        let opened = parser.open(b'[', "an array");
        opened.map_err(|error| fail(0)(error.into()))?;
    }
    loop {
        let has_more = if is_list {
            parser.element(count == 0)
        } else {
            Ok(parser.peek().is_some())
        };
        if !has_more.map_err(|error| fail(count)(error.into()))? {
            break;
        }

        elements.release();
        let mut start = parser.clone();
        let added = match HecEvent::read(&mut parser, &mut elements) {
            Ok(event) if event.is_metric() != (signal == Signal::Metrics) => {
                others += 1;
                Ok(())
            }
            Ok(event) if signal == Signal::Metrics => event.add_metrics(&mut items, options),
            Ok(event) => event.add_record(&mut items, options),
            Err(HecErrorKind::Format(error)) if error.is_limit() => Err(error),
            Err(reason) => {
                if start.skip().is_err() {
                    return Err(fail(count)(reason));
                }
                parser = start;
                invalid += 1;
                first_error.get_or_insert(fail(count)(reason));
                Ok(())
            }
        };
        added.map_err(|error| fail(count)(error.into()))?;
        count += 1;
    }

    parser.end().map_err(|error| fail(count)(error.into()))?;
    if count == invalid {
        return Err(first_error.unwrap_or(fail(0)(HecErrorKind::NoData)));
    }
    let translated = items.into_translated();
    Ok(Events {
        body: translated.body,
        has_others: others > 0,
        others,
        invalid: invalid as u64,
        dropped: translated.dropped,
        reason: translated.reason.or(first_error.map(Into::into)),
    })
}

/// Translates a raw body into one log record, or one per non-empty line. `origin` holds host,
/// source, sourcetype and index, and `time` is in Unix nanoseconds.
///
/// # Errors
/// Fails if the body is empty or exceeds `budget`.
pub fn raw(
    body: &[u8],
    by_line: bool,
    (origin, time): ([String; 4], Option<u64>),
    options: &Options,
    budget: &Budget,
) -> Result<Vec<u8>, HecError> {
    let fail = |reason| HecError { reason, event: 0 };
    let text = crate::lenient::decode_utf8(body);
    let lines = by_line.then(|| text.lines()).into_iter().flatten();
    let lines = lines.chain((!by_line).then_some(&*text));
    let mut lines = lines.filter(|line| !line.is_empty()).peekable();
    if lines.peek().is_none() {
        return Err(fail(HecErrorKind::NoData));
    }

    let event = HecEvent {
        origin,
        time,
        ..HecEvent::default()
    };
    let translate = || {
        let mut elements = ElementCounter::new(budget);
        let mut items = RequestBuilder::new(budget);
        let scope = items.group(&event.resource(options), &InstrumentationScope::default())?;
        for line in lines {
            elements.release();
            elements.count()?;
            let record = event.record(
                Some(Value::StringValue(line.to_owned())),
                Vec::new(),
                options,
            );
            items.push(scope, &record)?;
        }
        Ok(items.finish())
    };
    translate().map_err(|error: FormatError| fail(error.into()))
}

impl HecEvent {
    fn read(
        parser: &mut JsonParser<'_>,
        elements: &mut ElementCounter,
    ) -> Result<Self, HecErrorKind> {
        elements.count()?;
        let mut event = Self::default();
        parser.open(b'{', "an object")?;
        let mut first = true;
        while let Some(key) = parser.key(first)? {
            first = false;
            let origin_keys = ["host", "source", "sourcetype", "index"];
            if let Some(index) = origin_keys.iter().position(|name| *name == key) {
                if !parser.null()? {
                    event.origin[index] = parser.string()?.into_owned();
                }
                continue;
            }
            match &*key {
                "time" => event.time = read_time(parser)?,
                "event" => event.event = read_value(parser, elements, LEVELS)?,
                "fields" if !parser.null()? => {
                    event.fields = read_object(parser, elements, LEVELS)?;
                }
                "fields" => {}
                _ => parser.skip()?,
            }
        }

        if event.fields.iter().any(|(_, value)| is_nested(value)) {
            return Err(HecErrorKind::Fields);
        }
        match &event.event {
            _ if event.is_metric() => Ok(event),
            None => Err(HecErrorKind::EventMissing),
            Some(Value::StringValue(text)) if text.is_empty() => Err(HecErrorKind::EventBlank),
            Some(_) => Ok(event),
        }
    }

    fn is_metric(&self) -> bool {
        matches!(&self.event, Some(Value::StringValue(text)) if text == "metric")
            || self
                .fields
                .iter()
                .any(|(name, _)| name == "metric_name" || name.starts_with(METRIC))
    }

    fn resource(&self, options: &Options) -> Resource {
        let origin = options.names.iter().zip(&self.origin);
        let origin = origin.filter(|(_, value)| !value.is_empty());
        let added = options.added.iter().map(|(name, value)| (name, value));
        let attributes = origin
            .chain(added)
            .map(|(name, value)| attribute(name.clone(), Value::StringValue(value.clone())));
        Resource {
            attributes: attributes.collect(),
            ..Resource::default()
        }
    }

    fn record(
        &self,
        body: Option<Value>,
        attributes: Vec<KeyValue>,
        options: &Options,
    ) -> LogRecord {
        LogRecord {
            time_unix_nano: self.time.unwrap_or_default(),
            observed_time_unix_nano: (options.observed_time)(),
            body: Some(AnyValue { value: body }),
            attributes,
            ..LogRecord::default()
        }
    }

    fn add_record(
        mut self,
        items: &mut RequestBuilder,
        options: &Options,
    ) -> Result<(), FormatError> {
        let body = self.event.take();
        let fields = std::mem::take(&mut self.fields).into_iter();
        let fields = fields.map(|(name, value)| attribute(name, value));
        let record = self.record(body, fields.collect(), options);
        items.add(
            &self.resource(options),
            &InstrumentationScope::default(),
            &record,
        )?;
        Ok(())
    }

    /// Adds a gauge for each value. Missing and non-numeric values are counted as dropped.
    fn add_metrics(
        &self,
        items: &mut RequestBuilder,
        options: &Options,
    ) -> Result<(), FormatError> {
        let get = |wanted: &str| {
            let found = self.fields.iter().find(|(name, _)| name == wanted);
            found.map(|(_, value)| value)
        };
        let single = match get("metric_name") {
            Some(Value::StringValue(name)) => get("_value").map(|value| (&**name, value)),
            _ => None,
        };
        let several = self.fields.iter().filter_map(|(name, value)| {
            let name = name.strip_prefix(METRIC)?;
            Some((name, value))
        });

        let is_dimension = |name: &str| {
            !name.is_empty()
                && name != "_value"
                && name != "metric_name"
                && !name.starts_with(METRIC)
        };
        let dimensions = self.fields.iter().filter(|(name, _)| is_dimension(name));
        let attributes = dimensions
            .map(|(name, value)| attribute(name.clone(), Value::StringValue(text_of(value))));
        let attributes: Vec<KeyValue> = attributes.collect();

        let mut values = single.into_iter().chain(several).peekable();
        if values.peek().is_none() {
            return items.drop_item(FormatError::new(
                "metric event has no value: set the field metric_name:<name>, or metric_name and _value",
            ));
        }
        let scope = items.group(&self.resource(options), &InstrumentationScope::default())?;
        for (name, value) in values {
            let Some(value) = number_of(value) else {
                items.drop_item(FormatError::new(format!(
                    "value of metric {name:?} is not a number"
                )))?;
                continue;
            };
            let point = NumberDataPoint {
                attributes: attributes.clone(),
                time_unix_nano: self.time.unwrap_or(options.now),
                value: Some(value),
                ..NumberDataPoint::default()
            };
            let metric = Metric {
                name: name.to_owned(),
                data: Some(Data::Gauge(Gauge {
                    data_points: vec![point],
                })),
                ..Metric::default()
            };
            items.push(scope, &metric)?;
        }
        Ok(())
    }
}

/// Whether a value is a map or contains maps or arrays.
fn is_nested(value: &Value) -> bool {
    match value {
        Value::KvlistValue(_) => true,
        Value::ArrayValue(list) => list.values.iter().any(|value| {
            matches!(
                value.value,
                Some(Value::KvlistValue(_) | Value::ArrayValue(_))
            )
        }),
        _ => false,
    }
}

fn text_of(value: &Value) -> String {
    match value {
        Value::StringValue(text) => text.clone(),
        Value::BoolValue(value) => value.to_string(),
        Value::IntValue(number) => number.to_string(),
        Value::DoubleValue(number) => number.to_string(),
        Value::ArrayValue(list) => {
            let texts = list.values.iter().filter_map(|value| value.value.as_ref());
            let texts: Vec<String> = texts.map(text_of).collect();
            format!("[{}]", texts.join(" "))
        }
        _ => String::new(),
    }
}

fn number_of(value: &Value) -> Option<number_data_point::Value> {
    use number_data_point::Value::{AsDouble, AsInt};
    match value {
        Value::IntValue(number) => Some(AsInt(*number)),
        Value::DoubleValue(number) => Some(AsDouble(*number)),
        Value::StringValue(text) => {
            let int = text.parse().ok().map(AsInt);
            int.or_else(|| text.parse().ok().map(AsDouble))
        }
        _ => None,
    }
}

/// Reads a Unix timestamp from a number or string, as nanoseconds.
fn read_time(parser: &mut JsonParser<'_>) -> Result<Option<u64>, HecErrorKind> {
    if parser.null()? {
        return Ok(None);
    }
    let text = match parser.peek() {
        Some(b'"') => parser.string()?,
        _ => parser.number()?.into(),
    };
    match nanoseconds(&text) {
        Some(0) => Ok(None),
        Some(time) => Ok(Some(time)),
        None => Err(FormatError::new(format!("invalid time {text:?}")).into()),
    }
}

/// Converts a decimal Unix timestamp to nanoseconds without rounding. The unit is seconds, unless the magnitude implies
/// milliseconds, microseconds or nanoseconds.
pub fn nanoseconds(text: &str) -> Option<u64> {
    let (seconds, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if seconds.is_empty() || !is_digits(seconds) || !is_digits(fraction) {
        // Exponent notation, such as 1.6e9.
        return lenient::float_timestamp(text.trim().parse().ok()?);
    }
    let fraction: String = fraction
        .chars()
        .chain("000000000".chars())
        .take(9)
        .collect();
    let seconds: u64 = seconds.parse().ok()?;
    let unit = lenient::timestamp_unit(seconds, SECOND);
    (seconds * unit).checked_add(fraction.parse::<u64>().ok()? * unit / SECOND)
}

/// Reads any value. Returns `None` for `null`.
fn read_value(
    parser: &mut JsonParser<'_>,
    elements: &mut ElementCounter,
    levels: u32,
) -> Result<Option<Value>, HecErrorKind> {
    elements.count()?;
    if parser.null()? {
        return Ok(None);
    }
    if let Some(value) = parser.bool()? {
        return Ok(Some(Value::BoolValue(value)));
    }

    let depth = LEVELS - levels;
    let deeper = || {
        let too_deep = || FormatError::new(format!("more than {LEVELS} levels of nesting"));
        levels.checked_sub(1).ok_or_else(too_deep)
    };
    Ok(Some(match parser.peek() {
        Some(b'"') => Value::StringValue(parser.string()?.into_owned()),
        Some(b'{') => {
            let values = read_object(parser, elements, deeper()?)?.into_iter();
            let values = values.map(|(key, value)| attribute(key, value)).collect();
            limit_nesting(Value::KvlistValue(KeyValueList { values }), depth)
        }
        Some(b'[') => {
            let levels = deeper()?;
            parser.open(b'[', "an array")?;
            let mut values = Vec::new();
            while parser.element(values.is_empty())? {
                let value = read_value(parser, elements, levels)?;
                values.push(AnyValue { value });
            }
            limit_nesting(Value::ArrayValue(ArrayValue { values }), depth)
        }
        _ => {
            let text = parser.number()?;
            match text.parse() {
                Ok(number) => Value::IntValue(number),
                Err(_) if exceeds_int64(text) => Value::StringValue(text.to_owned()),
                Err(_) => Value::DoubleValue(text.parse().unwrap_or(f64::NAN)),
            }
        }
    }))
}

/// Reads the non-null members of an object.
fn read_object(
    parser: &mut JsonParser<'_>,
    elements: &mut ElementCounter,
    levels: u32,
) -> Result<Vec<(String, Value)>, HecErrorKind> {
    parser.open(b'{', "an object")?;
    let mut members = Vec::new();
    let mut first = true;
    while let Some(key) = parser.key(first)? {
        first = false;
        if let Some(value) = read_value(parser, elements, levels)? {
            members.push((key.into_owned(), value));
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{ExportLogsServiceRequest, ExportMetricsServiceRequest, Message as _};

    fn options() -> Options {
        let names = [
            "host.name",
            "com.splunk.source",
            "com.splunk.sourcetype",
            "com.splunk.index",
        ];
        Options {
            names: names.map(str::to_owned),
            added: Vec::new(),
            now: 9,
            observed_time: || 9,
        }
    }

    fn render(attributes: &[KeyValue]) -> String {
        let rendered = attributes.iter().map(|found| {
            let value = found.value.as_ref().and_then(|value| value.value.as_ref());
            format!("{}={}", found.key, value.map(text_of).unwrap_or_default())
        });
        rendered.collect::<Vec<_>>().join(" ")
    }

    /// Resource, time, body and attributes of each record.
    fn records(body: &[u8]) -> Vec<String> {
        let request = ExportLogsServiceRequest::decode(body).unwrap();
        let mut lines = Vec::new();
        for resource in request.resource_logs {
            let origin = render(&resource.resource.unwrap().attributes);
            for record in resource
                .scope_logs
                .into_iter()
                .flat_map(|scope| scope.log_records)
            {
                let body = record.body.unwrap().value.unwrap();
                let time = record.time_unix_nano;
                let fields = render(&record.attributes);
                assert_eq!(record.observed_time_unix_nano, 9);
                lines.push(format!("{origin}|{time}|{}|{fields}", text_of(&body)));
            }
        }
        lines
    }

    #[test]
    fn events_are_grouped_by_source() {
        let body = br#"
            {"time": 1626886217.296001, "host": "h", "source": "s", "sourcetype": "t", "index": "i",
             "event": "one", "fields": {"a": 1, "b": [true, 2.5], "c": null}}
            {"time": "12", "event": "two", "unknown": {}}{"host": "h", "source": "s", "sourcetype": "t",
             "index": "i", "event": "three"}
        "#;
        let found = events(Signal::Logs, body, &options(), &Budget::default()).unwrap();
        assert!(!found.has_others);
        let origin = "host.name=h com.splunk.source=s com.splunk.sourcetype=t com.splunk.index=i";
        assert_eq!(
            records(&found.body),
            [
                format!("{origin}|1626886217296001000|one|a=1 b=[true 2.5]"),
                format!("{origin}|0|three|"),
                "|12000000000|two|".to_owned(),
            ]
        );
    }

    #[test]
    fn events_in_an_array() {
        let read = |body: &[u8]| events(Signal::Logs, body, &options(), &Budget::default());
        let found = read(br#" [{"event": "a"}, {"event": "b"}] "#).unwrap();
        assert_eq!(records(&found.body), ["|0|a|", "|0|b|"]);
        for (body, code) in [("[]", 5), ("[{\"event\": \"a\"}]{}", 6), ("[1]", 6)] {
            assert_eq!(read(body.as_bytes()).unwrap_err().code(), code, "{body}");
        }
    }

    #[test]
    fn metrics_are_separated_from_logs() {
        let body = br#"
            {"event": "metric", "time": 2, "fields": {"metric_name:cpu": 1.5, "metric_name:n": "3", "core": 0}}
            {"event": "metric", "fields": {"metric_name": "old", "_value": 7, "core": "1"}}
            {"event": "log"}
        "#;
        let found = events(Signal::Metrics, body, &options(), &Budget::default()).unwrap();
        assert!(found.has_others);
        let request = ExportMetricsServiceRequest::decode(&*found.body).unwrap();
        let metrics = &request.resource_metrics[0].scope_metrics[0].metrics;
        let rendered = metrics.iter().map(|metric| {
            let Some(Data::Gauge(gauge)) = &metric.data else {
                panic!("{metric:?}");
            };
            let point = &gauge.data_points[0];
            let value = point.value.unwrap();
            let time = point.time_unix_nano;
            format!(
                "{}{{{}}}={value:?}@{time}",
                metric.name,
                render(&point.attributes)
            )
        });
        assert_eq!(
            rendered.collect::<Vec<_>>(),
            [
                "cpu{core=0}=AsDouble(1.5)@2000000000",
                "n{core=0}=AsInt(3)@2000000000",
                "old{core=1}=AsInt(7)@9",
            ]
        );

        let found = events(Signal::Logs, body, &options(), &Budget::default()).unwrap();
        assert_eq!(records(&found.body), ["|0|log|"]);
    }

    #[test]
    fn error_codes_match_splunk() {
        for (body, code, event) in [
            ("", 5, 0),
            (" \n", 5, 0),
            ("nonsense", 6, 0),
            (r#"{"event": "a"} {"event""#, 6, 1),
            (r#"{"event": "a", "time": "now"}"#, 6, 0),
            ("{}", 12, 0),
            (r#"{"event": null}"#, 12, 0),
            (r#"{"event": ""}{}"#, 13, 0),
            (r#"{"event": "a", "fields": {"b": {"c": 1}}}"#, 15, 0),
            (r#"{"event": "a", "fields": {"b": [[1]]}}"#, 15, 0),
        ] {
            let found = events(
                Signal::Logs,
                body.as_bytes(),
                &options(),
                &Budget::default(),
            );
            let failure = found.unwrap_err();
            assert_eq!((failure.code(), failure.event()), (code, event), "{body}");
        }

        let deep = format!("{{\"event\": {}", "[".repeat(10_000));
        let found = events(
            Signal::Logs,
            deep.as_bytes(),
            &options(),
            &Budget::default(),
        );
        assert_eq!(found.unwrap_err().code(), 6);
    }

    #[test]
    fn raw_body_is_optionally_split_into_lines() {
        let origin = || {
            (
                ["h".to_owned(), String::new(), String::new(), String::new()],
                Some(5),
            )
        };
        let read = |by_line| {
            let body = raw(
                b"a\r\n\nb",
                by_line,
                origin(),
                &options(),
                &Budget::default(),
            );
            records(&body.unwrap())
        };
        assert_eq!(read(true), ["host.name=h|5|a|", "host.name=h|5|b|"]);
        assert_eq!(read(false), ["host.name=h|5|a\r\n\nb|"]);
        let empty = raw(b"\n", true, origin(), &options(), &Budget::default());
        assert_eq!(empty.unwrap_err().code(), 5);
        assert_eq!(nanoseconds("1.5e1"), Some(15_000_000_000));
        assert_eq!(nanoseconds("-1"), None);
    }

    #[test]
    fn time_unit_is_inferred() {
        for time in [
            "1767225600.5",
            "1767225600500",
            "1767225600500000.0",
            "1767225600500000000",
        ] {
            assert_eq!(nanoseconds(time), Some(1_767_225_600_500_000_000), "{time}");
        }
        assert_eq!(
            nanoseconds("1767225600000.25"),
            Some(1_767_225_600_000_250_000)
        );
    }

    #[test]
    fn invalid_utf8_is_replaced() {
        let budget = Budget::default();
        let expected = ["|0|a|", "|0|K\u{fffd}ln|"];
        let body = b"{\"event\":\"a\"}{\"event\":\"K\xf6ln\"}";
        assert_eq!(
            records(
                &events(Signal::Logs, body, &options(), &budget)
                    .unwrap()
                    .body
            ),
            expected
        );
        let body = raw(b"a\nK\xf6ln", true, Default::default(), &options(), &budget);
        assert_eq!(records(&body.unwrap()), expected);
    }

    #[test]
    fn metrics_without_a_numeric_value_are_counted() {
        let body = br#"{"event": "x", "fields": {"metric_name": "cpu"}}
            {"fields": {"metric_name:a": "high", "metric_name:b": 1}}"#;
        let found = events(Signal::Metrics, body, &options(), &Budget::default()).unwrap();
        assert_eq!(
            (
                crate::count_items(Signal::Metrics, &found.body),
                found.dropped
            ),
            (1, 2)
        );
    }

    #[test]
    fn repeated_dimensions_count_against_the_memory_limit() {
        let values: Vec<_> = (0..200)
            .map(|n| format!("\"metric_name:m{n}\": 1"))
            .collect();
        let body = format!(
            r#"{{"fields": {{"d": "{}", {}}}}}"#,
            "x".repeat(1000),
            values.join(",")
        );
        let budget = Budget {
            heap: 64 << 10,
            ..Budget::default()
        };
        let failure = events(Signal::Metrics, body.as_bytes(), &options(), &budget).unwrap_err();
        assert!(FormatError::from(failure).is_memory_limit());
    }

    #[test]
    fn large_integers_keep_their_digits() {
        let body =
            br#"{"event": "a", "fields": {"b": 9007199254740993, "c": 18446744073709551617}}"#;
        let found = events(Signal::Logs, body, &options(), &Budget::default()).unwrap();
        let record = &records(&found.body)[0];
        assert!(
            record.ends_with("b=9007199254740993 c=18446744073709551617"),
            "{record}"
        );
    }
}
