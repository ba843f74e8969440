//! Translates series, service checks and distributions.

use opentelemetry_proto::tonic::{
    common::v1::{InstrumentationScope, KeyValue, any_value::Value},
    metrics::v1::{
        AggregationTemporality, ExponentialHistogram, Gauge, Metric, NumberDataPoint, Sum,
        number_data_point,
    },
    resource::v1::Resource,
};
use prost::Message;

use super::{SCOPE, names::split_tags, sketch::to_point, tree::ValueTree};
use crate::{
    lenient::{self, SECOND},
    translate::{AttributeMap, ElementCounter, FormatError, RequestBuilder},
};

// Field numbers of the metric types in `Metric`.
const GAUGE: u32 = 5;
const SUM: u32 = 7;
const EXPONENTIAL_HISTOGRAM: u32 = 10;

type Result<T> = std::result::Result<T, FormatError>;

/// The resource and attributes of a series.
struct SeriesIdentity {
    resource: Resource,
    attributes: Vec<KeyValue>,
}

impl SeriesIdentity {
    fn new(
        host: &str,
        tags: &ValueTree<'_>,
        more: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let tags = tags.elements().iter().map(ValueTree::text);
        let (mut resource, attributes) = split_tags(host, tags);
        for (name, value) in more {
            resource.put_text(&name, value);
        }
        Self {
            resource: resource_of(resource),
            attributes: attributes.into_inner(),
        }
    }

    /// Adds a metric unless it has no points. `data` is an empty message of the metric's type, and `number` its field
    /// number. Every point repeats the tags, so points are encoded one by one and checked against the budget.
    fn add(
        &self,
        name: &str,
        (number, data): (u32, impl Message),
        points: impl Iterator<Item = Result<impl Message>>,
        items: &mut RequestBuilder,
    ) -> Result<()> {
        let mut content = Vec::new();
        for point in points {
            let point = match point {
                Ok(point) => point,
                Err(error) => {
                    items.drop_item(error)?;
                    continue;
                }
            };
            items.ensure_capacity(content.len() + point.encoded_len())?;
            prost::encoding::message::encode(1, &point, &mut content);
        }
        if content.is_empty() {
            return Ok(());
        }

        content.extend(data.encode_to_vec());
        let metric = Metric {
            name: name.to_owned(),
            ..Metric::default()
        };
        let mut metric = metric.encode_to_vec();
        crate::field::write_bytes(&mut metric, number, &content);
        drop(content);

        let scope = InstrumentationScope {
            name: SCOPE.to_owned(),
            ..InstrumentationScope::default()
        };
        let scope = items.group(&self.resource, &scope)?;
        items.push_encoded(scope, &metric)
    }
}

pub(super) fn resource_of(attributes: AttributeMap) -> Resource {
    Resource {
        attributes: attributes.into_inner(),
        ..Resource::default()
    }
}

/// Datadog metric types.
#[derive(Clone, Copy, PartialEq)]
enum MetricType {
    Gauge,
    Count,
    /// A per-second average over the interval.
    Rate,
}

/// Adds a v1 series.
pub(super) fn add_series(
    series: &ValueTree<'_>,
    elements: &mut ElementCounter,
    items: &mut RequestBuilder,
) -> Result<()> {
    let kind = match series.get("type").text() {
        "count" => MetricType::Count,
        "rate" => MetricType::Rate,
        // A series without a type is a gauge.
        _ => MetricType::Gauge,
    };
    let index = SeriesIdentity::new(series.get("host").text(), series.get("tags"), None);
    let points = series.get("points").elements().iter();
    let points = points.map(|point| match point.elements() {
        [time, value] => Some((time.uint(), value.double()?)),
        _ => None,
    });
    add_points(series, (kind, &index), points, elements, items)
}

/// Adds a v2 series.
pub(super) fn add_series_2(
    series: &ValueTree<'_>,
    elements: &mut ElementCounter,
    items: &mut RequestBuilder,
) -> Result<()> {
    let kind = match series.get("type").uint() {
        1 => MetricType::Count,
        2 => MetricType::Rate,
        _ => MetricType::Gauge,
    };

    let mut host = "";
    let mut more = Vec::new();
    for resource in series.get("resources").elements() {
        let [kind, name] = ["type", "name"].map(|part| resource.get(part).text());
        match kind {
            "host" => host = name,
            _ => more.push((kind.to_owned(), name.to_owned())),
        }
    }
    let source = series.get("source_type_name").text();
    if !source.is_empty() {
        more.push(("source".to_owned(), source.to_owned()));
    }

    let identity = SeriesIdentity::new(host, series.get("tags"), more);
    let points = series.get("points").elements().iter();
    // Protobuf omits zero values.
    let points = points.map(|point| {
        let value = point.get("value").double().unwrap_or_default();
        Some((point.get("timestamp").uint(), value))
    });
    add_points(series, (kind, &identity), points, elements, items)
}

fn add_points(
    series: &ValueTree<'_>,
    (kind, identity): (MetricType, &SeriesIdentity),
    points: impl Iterator<Item = Option<(u64, f64)>>,
    elements: &mut ElementCounter,
    items: &mut RequestBuilder,
) -> Result<()> {
    let interval = series.get("interval").uint();
    let points = points.map(|point| {
        elements.count()?;
        let (time, value) =
            point.ok_or_else(|| FormatError::new("a point must be a timestamp and a number"))?;
        let time = lenient::timestamp(time, SECOND);
        let value = match (kind, interval) {
            (MetricType::Rate, 1..) => value * interval as f64,
            _ => value,
        };
        Ok(NumberDataPoint {
            attributes: identity.attributes.clone(),
            start_time_unix_nano: match (kind, interval) {
                (MetricType::Gauge, _) | (_, 0) => 0,
                _ => time.saturating_sub(interval.saturating_mul(SECOND)),
            },
            time_unix_nano: time,
            value: Some(number_data_point::Value::AsDouble(value)),
            ..NumberDataPoint::default()
        })
    });

    let name = series.get("metric").text();
    if kind == MetricType::Gauge {
        return identity.add(name, (GAUGE, Gauge::default()), points, items);
    }
    let sum = Sum {
        aggregation_temporality: AggregationTemporality::Delta.into(),
        // A Datadog count can be negative.
        is_monotonic: false,
        ..Sum::default()
    };
    identity.add(name, (SUM, sum), points, items)
}

/// Adds a service check as a gauge: 0 is OK, 1 warning, 2 critical, 3 unknown.
pub(super) fn add_check(check: &ValueTree<'_>, now: u64, items: &mut RequestBuilder) -> Result<()> {
    let mut index = SeriesIdentity::new(check.get("host_name").text(), check.get("tags"), None);
    let name = check.get("check").text();
    if !name.is_empty() {
        let mut attributes = AttributeMap::default();
        attributes.put("check", Value::StringValue(name.to_owned()));
        index.attributes.extend(attributes.into_inner());
    }
    let time = match check.get("timestamp").uint() {
        0 => now,
        time => lenient::timestamp(time, SECOND),
    };
    let point = NumberDataPoint {
        attributes: index.attributes.clone(),
        time_unix_nano: time,
        value: Some(number_data_point::Value::AsInt(check.get("status").int())),
        ..NumberDataPoint::default()
    };
    index.add(
        "service_check",
        (GAUGE, Gauge::default()),
        [Ok(point)].into_iter(),
        items,
    )
}

/// Adds the sketches of a series as exponential histograms.
pub(super) fn add_sketches(
    series: &ValueTree<'_>,
    elements: &mut ElementCounter,
    items: &mut RequestBuilder,
) -> Result<()> {
    let index = SeriesIdentity::new(series.get("host").text(), series.get("tags"), None);
    let sketches = series.get("dogsketches").elements().iter();
    let points = sketches.map(|sketch| {
        let mut point = to_point(sketch, elements)?
            .ok_or_else(|| FormatError::new("a sketch bucket is out of range"))?;
        point.attributes = index.attributes.clone();
        point.time_unix_nano = lenient::timestamp(sketch.get("ts").uint(), SECOND);
        Ok(point)
    });
    let histogram = ExponentialHistogram {
        aggregation_temporality: AggregationTemporality::Delta.into(),
        ..ExponentialHistogram::default()
    };
    index.add(
        series.get("metric").text(),
        (EXPONENTIAL_HISTOGRAM, histogram),
        points,
        items,
    )
}
