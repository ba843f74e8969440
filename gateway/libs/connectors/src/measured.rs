//! Metrics that are made of each request by itself: how many items there are, and what expressions say of them.
//!
//! Nothing is remembered from one request to the next, so sums are differences (delta).

use hashbrown::HashMap;
use ottl::{Around, Client, ErrorMode, Failure, Item, Measure, Number, Report};
use protos::{
    Attribute, AttributeValue, Signal,
    otlp::{
        ExportMetricsServiceRequest, Message,
        common::v1::{InstrumentationScope, KeyValue},
        metrics::v1::{
            AggregationTemporality, Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
            Sum, metric::Data, number_data_point,
        },
        resource::v1::Resource,
    },
};

use crate::{
    Buckets,
    histogram::{self, Histogram},
    labels::Labels,
    series::{Interval, Series},
};

/// A metric to make.
#[derive(Clone, Debug)]
pub struct Definition {
    /// Its name.
    pub name: String,
    /// What it says.
    pub description: String,
    /// Its unit.
    pub unit: String,
    /// Which items count, and the numbers that `kind` wants of them.
    pub measure: Measure,
    /// What becomes of them.
    pub kind: Kind,
    /// Attributes by which points are told apart.
    pub attributes: Vec<Wanted>,
    /// Attributes that its resource keeps; all if there are none.
    pub resource: Vec<Wanted>,
}

/// What becomes of numbers.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// Items are counted.
    Count,
    /// The first number is added.
    Sum,
    /// The first number is the value, until there is another.
    Gauge,
    /// The first number is a value, the second how often it was; once if there is none.
    Histogram(Buckets),
}

/// An attribute that is looked for.
#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    /// Its key.
    pub key: String,
    /// Its value where there is none.
    pub default: Option<Value>,
    /// Whether items without it count, too.
    pub is_optional: bool,
}

/// The value of an attribute where there is none.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A text.
    Text(String),
    /// A whole number.
    Int(i64),
    /// A number.
    Double(f64),
    /// Yes or no.
    Bool(bool),
}

impl Value {
    fn lend(&self) -> AttributeValue<'_> {
        match self {
            Self::Text(text) => AttributeValue::Text(text),
            Self::Int(number) => AttributeValue::Int(*number),
            Self::Double(number) => AttributeValue::Double(*number),
            Self::Bool(value) => AttributeValue::Bool(*value),
        }
    }
}

/// How metrics are made.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What there is to make.
    pub definitions: Vec<Definition>,
    /// The scope of the metrics.
    pub scope: &'static str,
    /// Whether an attribute that an item does not have is looked for in its scope and its resource.
    pub looks_around: bool,
    /// Whether points have the times of the items, and not that of the request.
    pub keeps_times: bool,
    /// Attributes that every resource gets.
    pub added: Vec<(String, String)>,
    /// What happens when an expression fails.
    pub mode: ErrorMode,
}

/// What was found of one series.
struct Point {
    series: Series<Histogram>,
    number: Option<Number>,
    times: Option<[u64; 2]>,
}

/// Points by what tells them apart, in the order in which they came.
#[derive(Default)]
struct Points {
    places: HashMap<Vec<u8>, usize>,
    points: Vec<Point>,
}

/// The metrics of one resource.
struct Group {
    attributes: Vec<KeyValue>,
    metrics: Vec<Points>,
}

/// Makes metrics of an encoded request, which has passed [`protos::check()`]: an encoded request, and how many points it
/// has.
///
/// # Errors
/// With [`ErrorMode::Propagate`], the first failure.
pub fn derive(
    settings: &Settings,
    signal: Signal,
    body: &[u8],
    client: &Client,
    now: u64,
    report: Report<'_>,
) -> Result<(Vec<u8>, u64), Failure> {
    let measures = settings.definitions.iter().map(|one| one.measure.clone());
    let measures: Vec<Measure> = measures.collect();
    // Definitions of the same metric add to the same points.
    let places = settings.definitions.iter().map(|one| {
        let mut all = settings.definitions.iter();
        all.position(|other| other.is_metric_of(one))
            .unwrap_or_default()
    });
    let places: Vec<usize> = places.collect();
    let mut groups: HashMap<Vec<u8>, usize> = HashMap::new();
    let mut made: Vec<Group> = Vec::new();
    let mut key = Vec::new();
    let mut take = |place: usize, item: Item<'_>, numbers: &[Number]| {
        let definition = &settings.definitions[place];
        let Some(labels) = labels(&definition.attributes, item, settings.looks_around) else {
            return;
        };
        let resource = resource(settings, definition, item);
        resource.write_typed_key(&mut key);
        let group = *groups.entry_ref(key.as_slice()).or_insert_with(|| {
            made.push(Group {
                attributes: resource.to_attributes(),
                metrics: settings
                    .definitions
                    .iter()
                    .map(|_| Points::default())
                    .collect(),
            });
            made.len() - 1
        });
        labels.write_typed_key(&mut key);
        let points = &mut made[group].metrics[places[place]];
        let at = *points.places.entry_ref(key.as_slice()).or_insert_with(|| {
            points.points.push(Point {
                series: Series::new(
                    labels.to_attributes(),
                    now,
                    Histogram::new(definition.buckets()),
                ),
                number: None,
                times: None,
            });
            points.points.len() - 1
        });
        points.points[at].take(definition, item, numbers);
    };
    ottl::measure(
        signal,
        body,
        client,
        &measures,
        settings.mode,
        report,
        &mut take,
    )?;
    let mut count = 0;
    let resource_metrics = made.into_iter().map(|group| {
        let metrics = settings.definitions.iter().zip(group.metrics);
        let metrics = metrics.filter(|(_, points)| !points.points.is_empty());
        let metrics = metrics.map(|(definition, points)| {
            count += points.points.len() as u64;
            definition.metric(points.points, settings.keeps_times, now)
        });
        ResourceMetrics {
            resource: Some(Resource {
                attributes: group.attributes,
                ..Resource::default()
            }),
            scope_metrics: vec![ScopeMetrics {
                scope: Some(InstrumentationScope {
                    name: settings.scope.to_owned(),
                    ..InstrumentationScope::default()
                }),
                metrics: metrics.collect(),
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }
    });
    let request = ExportMetricsServiceRequest {
        resource_metrics: resource_metrics.collect(),
    };
    Ok((request.encode_to_vec(), count))
}

/// The attributes of a point; nothing if one is missing.
fn labels<'a>(wanted: &'a [Wanted], item: Item<'a>, looks_around: bool) -> Option<Labels<'a>> {
    let mut labels = Labels::default();
    for wanted in wanted {
        let around: &[Around] = match looks_around {
            true => &[Around::Item, Around::Scope, Around::Resource],
            false => &[Around::Item],
        };
        let mut found = around
            .iter()
            .filter_map(|around| item.attribute(*around, &wanted.key));
        match found
            .next()
            .or_else(|| wanted.default.as_ref().map(Value::lend))
        {
            Some(value) => labels.add(&wanted.key, value),
            None if wanted.is_optional => {}
            None => return None,
        }
    }
    Some(labels)
}

fn resource<'a>(settings: &'a Settings, definition: &'a Definition, item: Item<'a>) -> Labels<'a> {
    let mut labels = Labels::default();
    if definition.resource.is_empty() {
        for Attribute { key, value } in item.attributes(Around::Resource) {
            labels.add(key, value);
        }
    }
    for wanted in &definition.resource {
        let found = item.attribute(Around::Resource, &wanted.key);
        if let Some(value) = found.or_else(|| wanted.default.as_ref().map(Value::lend)) {
            labels.add(&wanted.key, value);
        }
    }
    for (key, value) in &settings.added {
        labels.add_text(key, value);
    }
    labels
}

impl Point {
    fn take(&mut self, definition: &Definition, item: Item<'_>, numbers: &[Number]) {
        let times = item.times();
        if times[1] > 0 {
            let [start, end] = self.times.unwrap_or(times);
            self.times = Some([start.min(times[0]), end.max(times[1])]);
        }
        let first = numbers.first().copied();
        match &definition.kind {
            Kind::Count => self.add(Number::Int(1)),
            Kind::Sum => first.into_iter().for_each(|number| self.add(number)),
            Kind::Gauge => self.number = first,
            Kind::Histogram(buckets) => {
                let times = numbers.get(1).map_or(1.0, |number| number.to_f64());
                let value = first.map_or(0.0, Number::to_f64);
                if times >= 1.0 {
                    self.series.value.observe(buckets, value, times as u64);
                }
            }
        }
    }

    fn add(&mut self, number: Number) {
        self.number = Some(match (self.number, number) {
            (None, number) => number,
            (Some(Number::Int(sum)), Number::Int(number)) => Number::Int(sum.wrapping_add(number)),
            (Some(sum), number) => Number::Double(sum.to_f64() + number.to_f64()),
        });
    }
}

impl Definition {
    fn is_metric_of(&self, other: &Self) -> bool {
        let names = |one: &Self| [&one.name, &one.unit, &one.description].map(String::clone);
        names(self) == names(other) && self.kind == other.kind
    }

    fn buckets(&self) -> &Buckets {
        const NONE: &Buckets = &Buckets::Explicit(Vec::new());
        match &self.kind {
            Kind::Histogram(buckets) => buckets,
            _ => NONE,
        }
    }

    fn metric(&self, mut points: Vec<Point>, keeps_times: bool, now: u64) -> Metric {
        let temporality = AggregationTemporality::Delta;
        let data = match &self.kind {
            Kind::Histogram(buckets) => {
                let series = points.iter_mut().map(|point| &mut point.series);
                let series = series.filter(|series| series.value.count() > 0);
                let interval = Interval {
                    now,
                    since: Some(now),
                };
                histogram::data(buckets, temporality, series, interval)
            }
            kind => {
                let points = points.into_iter().filter_map(|point| {
                    let [start, end] = match point.times.filter(|_| keeps_times) {
                        Some(times) => times,
                        None if keeps_times => [now; 2],
                        None => [0, now],
                    };
                    Some(NumberDataPoint {
                        attributes: point.series.attributes,
                        start_time_unix_nano: start,
                        time_unix_nano: end,
                        value: Some(match point.number? {
                            Number::Int(number) => number_data_point::Value::AsInt(number),
                            Number::Double(number) => number_data_point::Value::AsDouble(number),
                        }),
                        ..NumberDataPoint::default()
                    })
                });
                let data_points = points.collect();
                match kind {
                    Kind::Gauge => Data::Gauge(Gauge { data_points }),
                    _ => Data::Sum(Sum {
                        data_points,
                        aggregation_temporality: temporality.into(),
                        is_monotonic: *kind == Kind::Count,
                    }),
                }
            }
        };
        Metric {
            name: self.name.clone(),
            description: self.description.clone(),
            unit: self.unit.clone(),
            data: Some(data),
            ..Metric::default()
        }
    }
}

#[cfg(test)]
mod tests;
