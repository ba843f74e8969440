//! Translates InfluxDB line protocol to OTLP metrics, matching the Collector's receiver.
//!
//! A numeric field becomes a gauge named `<measurement>_<field>`. Prometheus metrics scraped by
//! Telegraf regain their original types, in both of Telegraf's metric versions.

use std::{borrow::Cow, collections::HashMap};

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
    metrics::v1::{
        AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum,
        Summary, SummaryDataPoint, metric::Data, number_data_point,
        summary_data_point::ValueAtQuantile,
    },
    resource::v1::Resource,
};

use crate::{
    Budget, Translated, lenient,
    translate::{ElementCounter, FormatError, RequestBuilder, ScopeId},
};

/// The measurement whose fields are Prometheus metric names (Telegraf's `metric_version = 2`).
const PROMETHEUS: &str = "prometheus";

/// Prefixes of tags that become resource attributes.
const RESOURCE_PREFIXES: [&str; 17] = [
    "service.",
    "telemetry.",
    "container.",
    "process.",
    "host.",
    "os.",
    "cloud.",
    "deployment.",
    "k8s.",
    "aws.",
    "gcp.",
    "azure.",
    "faas.name",
    "faas.id",
    "faas.version",
    "faas.instance",
    "faas.max_memory",
];

/// Options for reading timestamps.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Nanoseconds per timestamp unit.
    pub unit: u64,
    /// Timestamp for lines without one, in Unix nanoseconds.
    pub now: u64,
    /// Parses an RFC 3339 timestamp into Unix nanoseconds.
    pub date: fn(&str) -> Option<u64>,
}

/// Like [`translate`], but returns only the request and the error of the first invalid line.
///
/// # Errors
/// Fails if every line is invalid or `budget` is exceeded.
pub fn to_otlp(
    body: &[u8],
    times: Times,
    budget: &Budget,
) -> Result<(Vec<u8>, Option<FormatError>), FormatError> {
    translate(body, times, budget).map(|translated| (translated.body, translated.reason))
}

/// Translates lines to an OTLP request. Invalid lines are skipped, as in InfluxDB, and counted.
///
/// # Errors
/// Fails if every line is invalid or `budget` is exceeded.
pub fn translate(body: &[u8], times: Times, budget: &Budget) -> Result<Translated, FormatError> {
    let text = &*crate::lenient::decode_utf8(body);
    let mut elements = ElementCounter::new(budget);
    let mut metrics = MetricsBuilder::new(times, budget);
    let mut reader = LineReader { text, at: 0 };
    let mut first_error = None;
    let mut has_lines = false;
    let mut dropped = 0;

    while reader.next_line() {
        let start = reader.at;
        elements.release();
        match reader.line(&mut elements, times.unit) {
            Ok(line) => {
                metrics.add(&line)?;
                has_lines = true;
            }
            Err(LineError::Budget(error)) => return Err(error),
            Err(LineError::Line(problem)) => {
                let number = || text[..start].matches('\n').count() + 1;
                first_error.get_or_insert_with(|| {
                    FormatError::new(format!("line {}: {problem}", number()))
                });
                dropped += 1;
                // Rewind, because an unclosed quote consumes the following lines.
                reader.at = start;
                reader.skip(|byte| byte != b'\n');
            }
        }
    }

    match (first_error, has_lines) {
        (Some(error), false) => Err(error),
        (reason, _) => Ok(Translated {
            body: metrics.finish()?,
            dropped,
            reason,
        }),
    }
}

/// Why a line cannot be parsed.
enum LineError {
    Line(&'static str),
    /// The request exceeds its budget.
    Budget(FormatError),
}

impl From<FormatError> for LineError {
    fn from(error: FormatError) -> Self {
        Self::Budget(error)
    }
}

/// Returns the nanoseconds per unit for a `precision` parameter.
pub fn unit(name: &str) -> Option<u64> {
    Some(match name {
        "" | "ns" | "n" => 1,
        "us" | "u" | "\u{b5}s" | "\u{b5}" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FieldValue<'a> {
    Int(i64),
    Double(f64),
    Text(&'a str),
    Bool,
}

impl FieldValue<'_> {
    fn number(self) -> Option<number_data_point::Value> {
        match self {
            Self::Int(number) => Some(number_data_point::Value::AsInt(number)),
            Self::Double(number) => Some(number_data_point::Value::AsDouble(number)),
            Self::Text(_) | Self::Bool => None,
        }
    }

    fn double(self) -> Option<f64> {
        match self {
            Self::Int(number) => Some(number as f64),
            Self::Double(number) => Some(number),
            Self::Text(_) | Self::Bool => None,
        }
    }
}

#[derive(Debug)]
struct InfluxLine<'a> {
    measurement: Cow<'a, str>,
    tags: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    fields: Vec<(Cow<'a, str>, FieldValue<'a>)>,
    time: Option<u64>,
}

struct LineReader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> LineReader<'a> {
    /// Skips blank lines and comments. Returns whether a line follows.
    fn next_line(&mut self) -> bool {
        loop {
            self.skip(|byte| byte.is_ascii_whitespace() || byte == 0);
            match self.peek() {
                None => return false,
                Some(b'#') => self.skip(|byte| byte != b'\n'),
                Some(_) => return true,
            }
        }
    }

    fn line(
        &mut self,
        elements: &mut ElementCounter,
        unit: u64,
    ) -> Result<InfluxLine<'a>, LineError> {
        let invalid = LineError::Line;
        let mut line = InfluxLine {
            measurement: self.name(b", "),
            tags: Vec::new(),
            fields: Vec::new(),
            time: None,
        };
        if line.measurement.is_empty() {
            return Err(invalid("the measurement has no name"));
        }

        while self.take(b',') {
            elements.count()?;
            let key = self.name(b"=, ");
            if key.is_empty() || !self.take(b'=') {
                return Err(invalid("a tag is not a key=value pair"));
            }
            line.tags.push((key, self.name(b", ")));
        }

        self.skip(|byte| byte == b' ');
        loop {
            elements.count()?;
            let key = self.name(b"=, ");
            if key.is_empty() || !self.take(b'=') {
                return Err(invalid("a field is not a key=value pair"));
            }
            let value = self
                .value()
                .ok_or_else(|| invalid("a field has no value"))?;
            line.fields.push((key, value));
            if !self.take(b',') {
                break;
            }
        }

        self.skip(|byte| matches!(byte, b' ' | b'\r'));
        let time = self.until(|byte| matches!(byte, b'\n' | b'\r' | b' '));
        self.skip(|byte| matches!(byte, b' ' | b'\r'));
        if !time.is_empty() {
            let time = time
                .parse::<u64>()
                .ok()
                .map(|time| lenient::timestamp(time, unit));
            line.time = Some(time.ok_or_else(|| invalid("the timestamp is not a number"))?);
        }
        match self.peek() {
            None | Some(b'\n') => Ok(line),
            Some(_) => Err(invalid("unexpected data after the timestamp")),
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let next_line = self.peek() == Some(byte);
        self.at += usize::from(next_line);
        next_line
    }

    fn until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.bytes().position(is_end).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) {
        self.until(|byte| !is_skipped(byte));
    }

    /// Reads a name up to an unescaped delimiter.
    fn name(&mut self, ends: &[u8]) -> Cow<'a, str> {
        let start = self.at;
        let mut is_escaped = false;
        loop {
            self.until(|byte| matches!(byte, b'\\' | b'\n') || ends.contains(&byte));
            if self.peek() != Some(b'\\') {
                break;
            }
            self.at += 1;
            if self.peek().is_some_and(|byte| b",= ".contains(&byte)) {
                self.at += 1;
                is_escaped = true;
            }
        }
        let name = &self.text[start..self.at];
        if is_escaped {
            name.replace("\\,", ",")
                .replace("\\=", "=")
                .replace("\\ ", " ")
                .into()
        } else {
            name.into()
        }
    }

    fn value(&mut self) -> Option<FieldValue<'a>> {
        if self.take(b'"') {
            let start = self.at;
            loop {
                self.until(|byte| matches!(byte, b'\\' | b'"'));
                match self.peek()? {
                    b'"' => break,
                    _ => self.at += 1,
                }
                // An escaped character never ends the string.
                self.at += self.text[self.at..].chars().next()?.len_utf8();
            }
            let text = &self.text[start..self.at];
            self.at += 1;
            return Some(FieldValue::Text(text));
        }

        let text = self.until(|byte| matches!(byte, b',' | b' ' | b'\n' | b'\r'));
        if let Some(digits) = text.strip_suffix('i') {
            return digits.parse().ok().map(FieldValue::Int);
        }
        if let Some(digits) = text.strip_suffix('u') {
            let number = digits.parse::<u64>().ok()?;
            let int = i64::try_from(number).map(FieldValue::Int);
            return Some(int.unwrap_or(FieldValue::Double(number as f64)));
        }
        match text {
            "t" | "T" | "true" | "True" | "TRUE" | "f" | "F" | "false" | "False" | "FALSE" => {
                Some(FieldValue::Bool)
            }
            _ => text.parse().ok().map(FieldValue::Double),
        }
    }
}

/// The scope and point attributes derived from a line's tags.
#[derive(Clone, Debug)]
struct SeriesContext {
    scope: ScopeId,
    /// The value of the `start_time` field in nanoseconds, or zero.
    start_time: u64,
    attributes: Vec<KeyValue>,
    is_delta: bool,
}

impl SeriesContext {
    fn from_line(
        line: &InfluxLine<'_>,
        times: Times,
        items: &mut RequestBuilder,
    ) -> Result<Self, FormatError> {
        let mut resource = Resource::default();
        let mut scope = InstrumentationScope::default();
        let mut point_attributes = Vec::new();
        let mut is_delta = false;

        for (key, value) in &line.tags {
            let attributes = match &**key {
                "le" | "quantile" if line.measurement == PROMETHEUS => continue,
                "otel.library.name" => {
                    scope.name = value.clone().into_owned();
                    continue;
                }
                "otel.library.version" => {
                    scope.version = value.clone().into_owned();
                    continue;
                }
                "temporality" if value == "delta" => {
                    is_delta = true;
                    continue;
                }
                key if RESOURCE_PREFIXES.iter().any(|start| key.starts_with(start)) => {
                    &mut resource.attributes
                }
                _ => &mut point_attributes,
            };
            let value = Value::StringValue(value.clone().into_owned());
            attributes.push(KeyValue {
                key: key.clone().into_owned(),
                value: Some(AnyValue { value: Some(value) }),
                ..KeyValue::default()
            });
        }

        let start_time = line.fields.iter().find_map(|(name, value)| match value {
            FieldValue::Text(text) if name == "start_time" => (times.date)(text),
            _ => None,
        });
        Ok(Self {
            scope: items.group(&resource, &scope)?,
            start_time: start_time.unwrap_or_default(),
            attributes: point_attributes,
            is_delta,
        })
    }

    fn temporality(&self) -> i32 {
        if self.is_delta {
            AggregationTemporality::Delta.into()
        } else {
            AggregationTemporality::Cumulative.into()
        }
    }
}

/// A histogram or summary, which may be assembled from several lines.
#[derive(Debug)]
struct Distribution {
    name: String,
    context: SeriesContext,
    time: u64,
    count: Option<f64>,
    sum: Option<f64>,
    /// Upper bounds with cumulative counts.
    buckets: Vec<(f64, f64)>,
    quantiles: Vec<(f64, f64)>,
}

#[derive(Debug)]
struct MetricsBuilder {
    times: Times,
    items: RequestBuilder,
    distributions: Vec<Distribution>,
    indexes: HashMap<String, usize>,
    /// Memory held by `wholes` and `places`.
    retained: ElementCounter,
}

impl MetricsBuilder {
    fn new(times: Times, budget: &Budget) -> Self {
        Self {
            times,
            items: RequestBuilder::new(budget),
            retained: ElementCounter::new(budget),
            distributions: Vec::new(),
            indexes: HashMap::new(),
        }
    }

    fn add(&mut self, line: &InfluxLine<'_>) -> Result<(), FormatError> {
        let time = line.time.unwrap_or(self.times.now);
        let context = SeriesContext::from_line(line, self.times, &mut self.items)?;
        let retained = self.distributions.len();
        let is_done = match &*line.measurement {
            PROMETHEUS => self.add_prometheus(line, &context, time)?,
            _ => self.add_telegraf(line, &context, time)?,
        };

        if self.distributions.len() > retained {
            let tags = line.tags.iter();
            let tags = tags.map(|(key, value)| size_of::<KeyValue>() + key.len() + value.len());
            self.retained
                .count_copy(size_of::<Distribution>() + tags.sum::<usize>())?;
        }
        if is_done {
            return Ok(());
        }

        for (name, value) in &line.fields {
            if let Some(value) = value.number() {
                let name = format!("{}_{name}", line.measurement);
                self.add_number(name, &context, (time, value, false))?;
            }
        }
        Ok(())
    }

    /// Adds a Prometheus metric in Telegraf's version 1 layout. Returns false if the line is not
    /// one.
    fn add_telegraf(
        &mut self,
        line: &InfluxLine<'_>,
        context: &SeriesContext,
        time: u64,
    ) -> Result<bool, FormatError> {
        let get = |wanted: &str| {
            let found = line.fields.iter().find(|(name, _)| name == wanted);
            found.map(|(_, value)| *value)
        };
        let is_single = line.fields.len() == 1 + usize::from(get("start_time").is_some());
        for (field, is_sum) in [("gauge", false), ("counter", true)] {
            if is_single && let Some(value) = get(field).and_then(FieldValue::number) {
                let name = line.measurement.clone().into_owned();
                self.add_number(name, context, (time, value, is_sum))?;
                return Ok(true);
            }
        }

        // Telegraf's statsd input reports timings as separate gauges.
        if line
            .tags
            .iter()
            .any(|(key, value)| key == "metric_type" && value == "timing")
        {
            return Ok(false);
        }

        let [count, sum] = ["count", "sum"].map(|name| get(name).and_then(FieldValue::double));
        let bounds = line
            .fields
            .iter()
            .filter_map(|(name, value)| Some((name.parse::<f64>().ok()?, value.double()?)));
        let bounds: Vec<(f64, f64)> = bounds.collect();
        let has_count_and_sum = count.is_some() && sum.is_some();
        let others = line.fields.len() - bounds.len() - 2 * usize::from(has_count_and_sum);
        // Many measurements have a count and a sum among other fields.
        if !has_count_and_sum || others > usize::from(get("start_time").is_some()) {
            return Ok(false);
        }

        let (buckets, quantiles) = if are_quantiles(&bounds) {
            (Vec::new(), bounds)
        } else {
            (bounds, Vec::new())
        };
        self.distributions.push(Distribution {
            name: line.measurement.clone().into_owned(),
            context: context.clone(),
            time,
            count,
            sum,
            buckets,
            quantiles,
        });
        Ok(true)
    }

    /// Adds part of a Prometheus metric in Telegraf's version 2 layout. Returns false if the line
    /// is not one.
    fn add_prometheus(
        &mut self,
        line: &InfluxLine<'_>,
        context: &SeriesContext,
        time: u64,
    ) -> Result<bool, FormatError> {
        let tag = |wanted: &str| {
            let found = line.tags.iter().find(|(name, _)| name == wanted)?;
            found.1.parse::<f64>().ok()
        };
        let single = match &line.fields[..] {
            [(name, value)] => value.double().map(|value| (&**name, value)),
            _ => None,
        };

        if let (Some(bound), Some((name, count))) = (tag("le"), single) {
            let name = name.strip_suffix("_bucket").unwrap_or(name);
            self.distribution(name, line, context, time)
                .buckets
                .push((bound, count));
            return Ok(true);
        }
        if let (Some(quantile), Some((name, value))) = (tag("quantile"), single) {
            self.distribution(name, line, context, time)
                .quantiles
                .push((quantile, value));
            return Ok(true);
        }

        let field_with_suffix = |suffix: &str| {
            let mut fields = line.fields.iter();
            fields.find_map(|(name, value)| Some((name.strip_suffix(suffix)?, value.double()?)))
        };
        if let (Some((name, count)), Some((other, sum))) =
            (field_with_suffix("_count"), field_with_suffix("_sum"))
            && name == other
            && line.fields.len() == 2
        {
            let distribution = self.distribution(name, line, context, time);
            distribution.count = Some(count);
            distribution.sum = Some(sum);
            return Ok(true);
        }

        let [(name, value)] = &line.fields[..] else {
            return Ok(false);
        };
        if let Some(value) = value.number() {
            self.add_number(name.clone().into_owned(), context, (time, value, false))?;
        }
        Ok(true)
    }

    fn distribution(
        &mut self,
        name: &str,
        line: &InfluxLine<'_>,
        context: &SeriesContext,
        time: u64,
    ) -> &mut Distribution {
        let mut key = format!("{name}\n{time}");
        for (name, value) in &line.tags {
            if !matches!(&**name, "le" | "quantile") {
                key.extend(["\n", &**name, "\n", &**value]);
            }
        }
        let next = self.distributions.len();
        let at = *self.indexes.entry(key).or_insert(next);
        if at == next {
            self.distributions.push(Distribution {
                name: name.to_owned(),
                context: context.clone(),
                time,
                count: None,
                sum: None,
                buckets: Vec::new(),
                quantiles: Vec::new(),
            });
        }
        &mut self.distributions[at]
    }

    fn add_number(
        &mut self,
        name: String,
        context: &SeriesContext,
        (time, value, is_sum): (u64, number_data_point::Value, bool),
    ) -> Result<(), FormatError> {
        let data_points = vec![NumberDataPoint {
            attributes: context.attributes.clone(),
            start_time_unix_nano: context.start_time,
            time_unix_nano: time,
            value: Some(value),
            ..NumberDataPoint::default()
        }];
        let data = if is_sum {
            Data::Sum(Sum {
                data_points,
                aggregation_temporality: context.temporality(),
                is_monotonic: true,
            })
        } else {
            Data::Gauge(Gauge { data_points })
        };
        self.push(name, context, data)
    }

    fn push(
        &mut self,
        name: String,
        context: &SeriesContext,
        data: Data,
    ) -> Result<(), FormatError> {
        let metric = Metric {
            name,
            data: Some(data),
            ..Metric::default()
        };
        self.items.push(context.scope, &metric)
    }

    fn finish(mut self) -> Result<Vec<u8>, FormatError> {
        for distribution in std::mem::take(&mut self.distributions) {
            let data = distribution.data();
            self.push(distribution.name, &distribution.context, data)?;
        }
        Ok(self.items.finish())
    }
}

/// Whether numeric field names are the quantiles of a summary rather than the bucket bounds of a histogram.
///
/// Only the names decide, so the type of a series does not change with its values. Quantiles are between 0 and 1, and a
/// summary that reports the maximum (1) also reports the minimum (0).
fn are_quantiles(fields: &[(f64, f64)]) -> bool {
    let has = |wanted: f64| fields.iter().any(|(name, _)| *name == wanted);
    fields.iter().all(|(name, _)| (0.0..=1.0).contains(name)) && (has(0.0) || !has(1.0))
}

impl Distribution {
    fn data(&self) -> Data {
        let attributes = self.context.attributes.clone();
        if !self.quantiles.is_empty() {
            let quantiles = self.quantiles.iter();
            let quantile_values = quantiles.map(|(quantile, value)| ValueAtQuantile {
                quantile: *quantile,
                value: *value,
            });
            let point = SummaryDataPoint {
                attributes,
                time_unix_nano: self.time,
                count: self.count.unwrap_or_default() as u64,
                sum: self.sum.unwrap_or_default(),
                quantile_values: quantile_values.collect(),
                ..SummaryDataPoint::default()
            };
            return Data::Summary(Summary {
                data_points: vec![point],
            });
        }

        let mut buckets = self.buckets.clone();
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        let infinite = buckets.pop_if(|(bound, _)| bound.is_infinite());
        let highest = buckets.last().map_or(0.0, |(_, count)| *count);
        let count = self
            .count
            .or(infinite.map(|(_, count)| count))
            .unwrap_or(highest);

        let mut below = 0;
        let mut bucket_counts = Vec::with_capacity(buckets.len() + 1);
        let all = buckets.iter().map(|(_, count)| *count).chain([count]);
        for count in all {
            bucket_counts.push((count as u64).saturating_sub(below));
            below = below.max(count as u64);
        }

        let point = HistogramDataPoint {
            attributes,
            time_unix_nano: self.time,
            count: below,
            sum: self.sum,
            bucket_counts,
            explicit_bounds: buckets.iter().map(|(bound, _)| *bound).collect(),
            ..HistogramDataPoint::default()
        };
        Data::Histogram(Histogram {
            data_points: vec![point],
            aggregation_temporality: self.context.temporality(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{ExportMetricsServiceRequest, Message as _};

    const NOW: u64 = 7;

    fn convert_lines(lines: &str) -> Result<Vec<String>, FormatError> {
        let times = Times {
            unit: 1_000,
            now: NOW,
            date: |text| (text == "then").then_some(3),
        };
        let (body, _) = to_otlp(lines.as_bytes(), times, &Budget::default())?;
        let request = ExportMetricsServiceRequest::decode(&*body).unwrap();
        let mut rendered = Vec::new();
        let show = |attributes: &[KeyValue]| {
            let pairs = attributes.iter().map(|found| {
                let Some(Value::StringValue(text)) = found.value.clone().unwrap().value else {
                    panic!("expected a string");
                };
                format!("{}={text}", found.key)
            });
            pairs.collect::<Vec<_>>().join(",")
        };

        for resource in request.resource_metrics {
            let context = show(&resource.resource.unwrap().attributes);
            for metric in resource
                .scope_metrics
                .into_iter()
                .flat_map(|scope| scope.metrics)
            {
                let (attributes, rest) = match metric.data.unwrap() {
                    Data::Gauge(Gauge { data_points }) => {
                        let point = &data_points[0];
                        let value = point.value.unwrap();
                        (
                            point.attributes.clone(),
                            format!("{value:?}@{}", point.time_unix_nano),
                        )
                    }
                    Data::Sum(sum) => {
                        let point = &sum.data_points[0];
                        let start = point.start_time_unix_nano;
                        let value = point.value.unwrap();
                        let rest = format!(
                            "sum {value:?} since {start} {}",
                            sum.aggregation_temporality
                        );
                        (point.attributes.clone(), rest)
                    }
                    Data::Histogram(histogram) => {
                        let point = &histogram.data_points[0];
                        let bounds = &point.explicit_bounds;
                        let counts = &point.bucket_counts;
                        let rest = format!("{bounds:?} {counts:?} {} {:?}", point.count, point.sum);
                        (point.attributes.clone(), rest)
                    }
                    Data::Summary(summary) => {
                        let point = &summary.data_points[0];
                        let values = point.quantile_values.iter();
                        let values: Vec<_> =
                            values.map(|point| (point.quantile, point.value)).collect();
                        let rest = format!("{values:?} {} {}", point.count, point.sum);
                        (point.attributes.clone(), rest)
                    }
                    other => panic!("{other:?}"),
                };
                rendered.push(format!(
                    "{context}|{}{{{}}} {rest}",
                    metric.name,
                    show(&attributes)
                ));
            }
        }
        Ok(rendered)
    }

    #[test]
    fn fields_become_gauges() {
        let lines = "# comment\n\ncpu\\ all,host.name=h,a\\=b=c\\,d usage=1.5,n=3i,text=\"a \\\" b,\nc\",ok=t 12\r\n\
                     mem count=5i,free=2u\n";
        assert_eq!(
            convert_lines(lines).unwrap(),
            [
                "host.name=h|cpu all_usage{a=b=c,d} AsDouble(1.5)@12000",
                "host.name=h|cpu all_n{a=b=c,d} AsInt(3)@12000",
                "|mem_count{} AsInt(5)@7",
                "|mem_free{} AsInt(2)@7",
            ]
        );
    }

    #[test]
    fn prometheus_metrics_regain_their_types() {
        let one = "cache,engine=0 gauge=23.9\nrequests,temporality=delta counter=3,start_time=\"then\"\n\
                   took 0.05=24054,0.1=33444,0.2=100392,0.5=129389,1=133988,count=144320,sum=53423\n\
                   rpc 0.01=3102,0.05=3272,0.5=4773,0.9=9001,0.99=76656,count=2693,sum=17560473";
        let histogram = "[0.05, 0.1, 0.2, 0.5, 1.0] [24054, 9390, 66948, 28997, 4599, 10332] 144320 Some(53423.0)";
        let summary = "[(0.01, 3102.0), (0.05, 3272.0), (0.5, 4773.0), (0.9, 9001.0), (0.99, 76656.0)] 2693 17560473";
        assert_eq!(
            convert_lines(one).unwrap(),
            [
                "|cache{engine=0} AsDouble(23.9)@7",
                "|requests{} sum AsDouble(3.0) since 3 1",
                &format!("|took{{}} {histogram}"),
                &format!("|rpc{{}} {summary}"),
            ]
        );
        let two = "prometheus,code=200 took_count=144320,took_sum=53423\n\
                   prometheus,code=200,le=0.05 took_bucket=24054\nprometheus,code=200,le=0.1 took_bucket=33444\n\
                   prometheus,code=200,le=0.2 took_bucket=100392\nprometheus,code=200,le=0.5 took_bucket=129389\n\
                   prometheus,code=200,le=1 took_bucket=133988\nprometheus,code=200,le=+Inf took_bucket=144320\n\
                   prometheus,quantile=0.5 rpc=4.5\nprometheus rpc_count=2,rpc_sum=9\nprometheus,code=200 age=2";
        assert_eq!(
            convert_lines(two).unwrap(),
            [
                "|age{code=200} AsDouble(2.0)@7",
                &format!("|took{{code=200}} {histogram}"),
                "|rpc{} [(0.5, 4.5)] 2 9",
            ]
        );
    }

    #[test]
    fn malformed_line_does_not_affect_others() {
        let lines = b"a b=1\nc d=\"open\ne\nf g=2";
        let times = Times {
            unit: 1,
            now: NOW,
            date: |_| None,
        };
        let (_, error) = to_otlp(lines, times, &Budget::default()).unwrap();
        assert_eq!(error.unwrap().to_string(), "line 2: a field has no value");
        let read = convert_lines(str::from_utf8(lines).unwrap()).unwrap();
        assert_eq!(read, ["|a_b{} AsDouble(1.0)@7", "|f_g{} AsDouble(2.0)@7"]);
        let budget = Budget {
            elements: 1,
            ..Budget::default()
        };
        assert!(to_otlp(b"a b=1\na b=1", times, &budget).is_err());
    }

    #[test]
    fn errors_name_the_line() {
        for (lines, expected) in [
            ("\nc", "line 2: a field is not a key=value pair"),
            (",a=b c=1", "line 1: the measurement has no name"),
            ("a,b c=1", "line 1: a tag is not a key=value pair"),
            ("a b=", "line 1: a field has no value"),
            ("a b=\"open", "line 1: a field has no value"),
            ("a b=x", "line 1: a field has no value"),
            ("a b=1 now", "line 1: the timestamp is not a number"),
            ("a b=1 2 3", "line 1: unexpected data after"),
        ] {
            let error = convert_lines(lines).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{lines}: {error}");
        }
        assert_eq!(unit("n"), Some(1));
        assert_eq!(unit("d"), None);
    }

    #[test]
    fn metric_type_does_not_depend_on_values() {
        let lines = "d 0.5=0,0.9=0,count=0,sum=0\nd 0.5=3,0.9=8,count=100,sum=400\nt,metric_type=timing count=2,sum=3";
        assert_eq!(
            convert_lines(lines).unwrap(),
            [
                "|t_count{metric_type=timing} AsDouble(2.0)@7",
                "|t_sum{metric_type=timing} AsDouble(3.0)@7",
                "|d{} [(0.5, 0.0), (0.9, 0.0)] 0 0",
                "|d{} [(0.5, 3.0), (0.9, 8.0)] 100 400",
            ]
        );
    }

    const SECONDS: Times = Times {
        unit: lenient::SECOND,
        now: NOW,
        date: |_| None,
    };

    #[test]
    fn only_malformed_lines_are_dropped() {
        let lines = b"a,city=K\xf6ln b=1\nbad\nworse\nc d=1 1767225600000";
        let translated = translate(lines, SECONDS, &Budget::default()).unwrap();
        assert_eq!(
            crate::count_items(crate::Signal::Metrics, &translated.body),
            2
        );
        assert_eq!(translated.dropped, 2);
    }

    #[test]
    fn repeated_tags_count_against_the_memory_limit() {
        let line = format!("a,t={} {}", "x".repeat(1000), ["f=1"; 200].join(","));
        let budget = Budget {
            heap: 64 << 10,
            ..Budget::default()
        };
        assert!(
            translate(line.as_bytes(), SECONDS, &budget)
                .unwrap_err()
                .is_memory_limit()
        );
    }
}
