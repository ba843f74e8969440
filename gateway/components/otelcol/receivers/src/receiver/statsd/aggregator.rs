//! Aggregates the lines of one interval.

use std::{collections::HashMap, hash::BuildHasher, mem, net::SocketAddr};

use decoders::statsd::receiver::{LineError, StatsdSample, StatsdSeries, StatsdType, parse_line};
use engine::batch::{OtlpPayload, Payload};
use indexmap::IndexMap;
use otelcol_shared::string_value::string_attribute;
use protos::{
    Signal, StateCharge,
    otlp::{
        ExportMetricsServiceRequest, Message,
        metrics::v1::{
            AggregationTemporality, Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
            Sum, metric::Data, number_data_point::Value,
        },
    },
};
use support::{ArgumentError, clock, source_output::Drops};

use super::{
    Arguments, CounterRounding,
    distribution::{DistributionEncoder, ObserverType},
};

/// Estimates of the memory of a point, one of its tags and a distinct value, while they are encoded.
const POINT_BYTES: usize = 1024;
const TAG_BYTES: usize = 256;
const VALUE_BYTES: usize = 64;

#[derive(Default)]
struct SeriesValues {
    /// The values of a counter or gauge, with their times.
    points: Vec<(f64, Option<u64>)>,
    /// The weight of each value of a distribution, by the bits of the value.
    weights: HashMap<u64, f64>,
}

pub(super) struct StatsdAggregator {
    arguments: Arguments,
    encoders: Vec<DistributionEncoder>,
    series: IndexMap<(Option<SocketAddr>, StatsdSeries), SeriesValues>,
    drops: Drops,
    interval_start: u64,
    charge: StateCharge,
}

impl StatsdAggregator {
    pub(super) fn new(arguments: &Arguments, charge: StateCharge) -> Result<Self, ArgumentError> {
        Ok(Self {
            encoders: arguments
                .timer_histogram_mapping
                .iter()
                .map(DistributionEncoder::new)
                .collect::<Result<_, _>>()?,
            arguments: arguments.clone(),
            series: IndexMap::new(),
            drops: Drops::new(),
            interval_start: clock::nanoseconds(),
            charge,
        })
    }

    pub(super) fn count_drop(&mut self, reason: &'static str) {
        *self.drops.entry(reason).or_default() += 1;
    }

    fn find_encoder(&self, kind: StatsdType) -> Option<&DistributionEncoder> {
        self.encoders
            .iter()
            .rfind(|encoder| encoder.mapping.statsd_type.is_timer() == kind.is_timer())
    }

    pub(super) fn add_line(
        &mut self,
        line: &str,
        client: Option<SocketAddr>,
    ) -> Result<(), LineError> {
        let (mut series, sample) = parse_line(line, self.arguments.enable_simple_tags)?;
        let kind = series.kind;
        if self.arguments.enable_metric_type {
            series
                .tags
                .insert("metric_type".to_owned(), kind.attribute_value().to_owned());
        }
        let mut client = client.filter(|_| !self.arguments.ignore_host);
        if self.arguments.enable_ip_only_aggregation
            && let Some(address) = &mut client
        {
            address.set_port(0);
        }

        let observer = match (kind, self.find_encoder(kind)) {
            (StatsdType::Counter | StatsdType::Gauge, _) => None,
            (_, Some(encoder)) => Some(encoder.mapping.observer_type),
            _ if self.encoders.is_empty() => Some(ObserverType::Gauge),
            _ => {
                self.count_drop("filtered");
                return Ok(());
            }
        };

        let point_bytes = POINT_BYTES + TAG_BYTES * series.tags.len() + 3 * line.len();
        let key = (client, series);
        let growth = match (self.series.get(&key), observer) {
            (None, _) | (_, Some(ObserverType::Gauge)) => point_bytes,
            (Some(values), Some(_)) if !values.weights.contains_key(&sample.value.to_bits()) => {
                VALUE_BYTES
            }
            _ => 0,
        };
        if growth > 0 && !self.charge.grow(growth) {
            self.count_drop("memory");
            return Ok(());
        }

        let values = self.series.entry(key).or_default();
        match observer {
            Some(observer) => values.observe(&sample, observer),
            None if kind == StatsdType::Counter => {
                values.increment_counter(&sample, self.arguments.counter_type)
            }
            None => values.update_gauge(&sample),
        }
        Ok(())
    }

    /// Ends the interval.
    pub(super) fn take_metrics(&mut self) -> (Payload, Drops) {
        let now = clock::nanoseconds();
        let mut metrics = Vec::new();
        let mut items = 0;
        let all = mem::take(&mut self.series);
        let hasher = all.hasher().clone();
        let mut clients = HashMap::<u64, u64>::new();
        for ((_, series), values) in all {
            // Equal deltas of two clients would be taken for a retry, so their start times differ.
            let earlier_clients = clients.entry(hasher.hash_one(&series)).or_default();
            let start = self.interval_start + *earlier_clients;
            *earlier_clients += 1;

            items += values.points.len().max(1) as u64;
            metrics.push(Metric {
                data: self.encode_series(&series, values, (start, now)),
                name: series.name,
                ..Metric::default()
            });
        }

        let scope = ScopeMetrics {
            scope: Some(self.arguments.scope.to_otlp()),
            metrics,
            ..ScopeMetrics::default()
        };
        let request = ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics {
                scope_metrics: vec![scope],
                ..ResourceMetrics::default()
            }],
        };
        let payload = OtlpPayload::plain(Signal::Metrics, items, request.encode_to_vec().into());

        self.interval_start = now;
        self.charge.set(0);
        (Payload::Otlp(payload), mem::take(&mut self.drops))
    }

    fn encode_series(
        &self,
        series: &StatsdSeries,
        values: SeriesValues,
        (start, now): (u64, u64),
    ) -> Option<Data> {
        let base = NumberDataPoint {
            attributes: series
                .tags
                .iter()
                .map(|(key, value)| string_attribute(key.as_str(), value.as_str()))
                .collect(),
            start_time_unix_nano: start,
            time_unix_nano: now,
            ..NumberDataPoint::default()
        };
        if values.points.is_empty() {
            let weighted = values
                .weights
                .into_iter()
                .map(|(bits, weight)| (f64::from_bits(bits), weight));
            return Some(self.find_encoder(series.kind)?.encode(
                &series.name,
                weighted.collect(),
                base,
            ));
        }

        let is_counter = series.kind == StatsdType::Counter;
        let is_integer = is_counter && self.arguments.counter_type != CounterRounding::Float;
        let data_points = values
            .points
            .into_iter()
            .map(|(value, time)| NumberDataPoint {
                value: Some(if is_integer {
                    Value::AsInt(value as i64)
                } else {
                    Value::AsDouble(value)
                }),
                start_time_unix_nano: if is_counter { start } else { 0 },
                time_unix_nano: time.unwrap_or(now),
                ..base.clone()
            })
            .collect();
        Some(if is_counter {
            Data::Sum(Sum {
                data_points,
                aggregation_temporality: AggregationTemporality::Delta.into(),
                is_monotonic: self.arguments.is_monotonic_counter,
            })
        } else {
            Data::Gauge(Gauge { data_points })
        })
    }
}

impl SeriesValues {
    fn increment_counter(&mut self, sample: &StatsdSample, rounding: CounterRounding) {
        let exact = sample.value / sample.rate;
        let increment = match rounding {
            CounterRounding::Int => exact.trunc(),
            CounterRounding::Float => exact,
            CounterRounding::StochasticInt => (exact + rand::random::<f64>()).floor(),
        };
        match self.points.first_mut() {
            Some((total, _)) => *total += increment,
            None => self.points.push((increment, sample.unix_nanoseconds)),
        }
    }

    fn update_gauge(&mut self, sample: &StatsdSample) {
        match self.points.first_mut() {
            Some((value, _)) if sample.is_relative => *value += sample.value,
            _ => self.points = vec![(sample.value, Some(clock::nanoseconds()))],
        }
    }

    fn observe(&mut self, sample: &StatsdSample, observer: ObserverType) {
        let weight = match observer {
            ObserverType::Gauge => {
                return self.points.push((sample.value, Some(clock::nanoseconds())));
            }
            ObserverType::Summary => sample.rate.recip(),
            ObserverType::Histogram => sample.rate.recip().trunc(),
        };
        *self.weights.entry(sample.value.to_bits()).or_default() += weight;
    }
}

#[cfg(test)]
mod tests {
    use protos::{RunningTotals, resources};
    use support::testing::decode;

    use super::*;

    #[test]
    fn equal_counts_of_two_clients_are_both_added() {
        let arguments: Arguments = decode("output { }").unwrap();
        let mut aggregator = StatsdAggregator::new(&arguments, StateCharge::default()).unwrap();
        aggregator.interval_start = 1;
        for port in [1, 2] {
            let client = SocketAddr::from(([127, 0, 0, 1], port));
            assert!(aggregator.add_line("hits:3|c", Some(client)).is_ok());
        }

        let body = aggregator.take_metrics().0.otlp_body().unwrap();
        let (totals, _) = RunningTotals::default().convert(&body, usize::MAX, u64::MAX);
        let totals = totals.body.unwrap();
        let scopes = resources(&totals).flat_map(|resource| resource.scopes());
        let metrics = scopes.flat_map(|scope| scope.entries());
        let points = metrics.flat_map(|metric| protos::Metric::new(metric).points());
        let values: Vec<_> = points.filter_map(|point| point.number()).collect();
        assert_eq!(values, [3.0, 6.0]);
    }
}
