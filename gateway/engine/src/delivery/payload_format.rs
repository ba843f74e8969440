//! The operations of delivery that depend on the payload format: merging, splitting and ordering.
//!
//! Items are numbered from 0, in the order of the request.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroU64,
    time::Duration,
};

use bytes::Bytes;
use protos::{MetricKind, Signal, SplitGranularity, loki, profiles, prometheus};
use xxhash_rust::xxh64::xxh64;

use super::{bisect::item_order::ItemRun, origin_name::profile_service};
use crate::{
    batch::{self, RequestMetadata, otlp_series},
    cluster::LOGS_BEHIND_MAX,
};

/// A family of payload formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PayloadFamily {
    /// OTLP.
    #[default]
    Otlp,
    /// Prometheus series.
    Prometheus,
    /// Loki streams.
    Loki,
    /// Pyroscope profiles.
    Pyroscope,
}

/// The format of a queue's payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadFormat {
    /// Encoded OTLP requests of a signal.
    Otlp(Signal),
    /// Encoded OTLP profiles requests.
    OtlpProfiles,
    /// Write requests in Corten's internal encoding.
    Prometheus,
    /// Encoded Loki push requests.
    Loki,
    /// Profiles, one per request, which are sent unchanged.
    Profile,
}

/// Whether new data may be sent ahead of a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OvertakePolicy {
    /// No, because backends reject data that is older than what they have.
    Never,
    /// Only while the backlog is younger than this.
    Before(Duration),
    /// Yes.
    Always,
}

/// Half of the hour after which Pyroscope rejects a profile by default.
const PROFILES_BEHIND_MAX: Duration = Duration::from_secs(30 * 60);

impl PayloadFormat {
    /// The format of a queue for this signal.
    pub(super) fn for_signal(family: PayloadFamily, signal: batch::Signal) -> Self {
        match (family, signal.otlp()) {
            (PayloadFamily::Otlp, Some(signal)) => Self::Otlp(signal),
            (PayloadFamily::Prometheus, _) => Self::Prometheus,
            (PayloadFamily::Loki, _) => Self::Loki,
            (PayloadFamily::Otlp, None) => Self::OtlpProfiles,
            (PayloadFamily::Pyroscope, _) => Self::Profile,
        }
    }

    /// Whether new data may be sent ahead of a backlog. OTLP metrics become series, which Mimir by
    /// default accepts only in order.
    pub(super) fn passing(self) -> OvertakePolicy {
        match self {
            Self::Otlp(Signal::Metrics) | Self::Prometheus | Self::Loki => OvertakePolicy::Never,
            Self::Otlp(Signal::Logs) => OvertakePolicy::Before(LOGS_BEHIND_MAX),
            Self::Otlp(Signal::Traces) => OvertakePolicy::Always,
            Self::OtlpProfiles | Self::Profile => OvertakePolicy::Before(PROFILES_BEHIND_MAX),
        }
    }

    /// The keys of a request's series or streams. Requests that share a key are not sent
    /// concurrently. Empty if order does not matter.
    pub(super) fn order(self, body: &Bytes) -> Vec<u64> {
        match self {
            Self::Otlp(Signal::Metrics) => otlp_series::order_keys(body),
            Self::Otlp(_) | Self::Profile | Self::OtlpProfiles => Vec::new(),
            Self::Prometheus => prometheus::series_hashes(body).collect(),
            Self::Loki => loki::streams(body)
                .map(|stream| xxh64(stream.labels(), 0))
                .collect(),
        }
    }

    /// The key under which [`PayloadFormat::order`] lists the origin with this identity.
    pub(super) fn order_key(self, origin: u64) -> u64 {
        match self {
            Self::Otlp(Signal::Metrics) => otlp_series::order_key(origin),
            _ => origin,
        }
    }

    /// Whether order matters.
    pub(super) fn is_ordered(self) -> bool {
        self.has_series() || self == Self::Loki
    }

    /// Whether newer items of an origin must wait while older ones are delayed. OTLP logs are sent
    /// concurrently, but Loki rejects lines that are an hour behind their stream.
    pub(super) fn needs_order(self) -> bool {
        self.is_ordered() || self == Self::Otlp(Signal::Logs)
    }

    /// Whether a request may hold several records. Each OTLP profiles request has its own dictionary.
    pub(super) fn is_mergeable(self) -> bool {
        self != Self::OtlpProfiles
    }

    /// Whether a failed request may be partly stored, and the backend adds a repeated item to the
    /// stored one.
    pub(super) fn adds_duplicates(self) -> bool {
        self == Self::OtlpProfiles
    }

    /// Whether concatenated requests form a valid request.
    pub(super) fn is_concatenable(self) -> bool {
        matches!(self, Self::Otlp(_) | Self::Prometheus)
    }

    /// Merges requests, keeping their order.
    pub(super) fn merge(self, bodies: &[Bytes]) -> Bytes {
        match self {
            Self::Otlp(_) | Self::Prometheus | Self::Profile | Self::OtlpProfiles => {
                protos::merge(bodies)
            }
            Self::Loki => loki::merge(bodies).into(),
        }
    }

    /// Whether backends reject samples that are older than the newest of their series. The rest of
    /// a rejected request must then arrive before anything newer, and duplicates are rejected.
    pub(super) fn has_series(self) -> bool {
        matches!(self, Self::Prometheus | Self::Otlp(Signal::Metrics))
    }

    /// The signal by which error messages are looked up.
    pub(super) fn signal(self) -> Signal {
        match self {
            Self::Otlp(signal) => signal,
            Self::Prometheus => Signal::Metrics,
            Self::Loki => Signal::Logs,
            Self::OtlpProfiles | Self::Profile => Signal::Traces,
        }
    }

    /// Copies the wanted items of a request, with their resources, scopes or labels.
    pub(super) fn select(self, body: &Bytes, wanted: impl Fn(u64) -> bool) -> Bytes {
        match self {
            Self::Otlp(signal) => {
                let mut item = 0;
                let parts = protos::split(signal, body, SplitGranularity::Item, |_| {
                    item += 1;
                    u64::from(wanted(item - 1))
                });
                let wanted = parts.into_iter().find(|part| part.bucket == 1);
                wanted.map_or_else(Bytes::new, |part| part.body)
            }
            Self::Prometheus => prometheus::select(body, wanted).into(),
            Self::Loki => loki::select(body, wanted).into(),
            Self::OtlpProfiles => profiles::select(body, wanted).into(),
            Self::Profile => body.clone(),
        }
    }

    /// Removes the OTLP metrics that have no points.
    pub(super) fn without_empty_metrics(self, body: Bytes) -> Bytes {
        if self != Self::Otlp(Signal::Metrics) {
            return body;
        }
        // A request above the limit is reassembled from its points.
        let parts = protos::split_bytes(Signal::Metrics, &body, body.len().saturating_sub(1));
        self.merge(&Vec::from_iter(parts.into_iter().map(|part| part.body)))
    }

    /// Splits a request into parts of this many items in one pass. Empty if the format cannot.
    pub(super) fn chunks(self, body: &Bytes, items: u64) -> Vec<Bytes> {
        let Self::Otlp(signal) = self else {
            return Vec::new();
        };

        let mut item = 0;
        let parts = protos::split(signal, body, SplitGranularity::Item, |_| {
            item += 1;
            (item - 1) / items
        });
        parts.into_iter().map(|part| part.body).collect()
    }

    /// The samples of a request, in item order. Empty for formats without series.
    pub(super) fn samples(self, body: &Bytes) -> Vec<Sample> {
        let mut samples = Vec::new();
        let mut push = |series, time, value, is_histogram| {
            samples.push(Sample {
                series,
                time,
                value,
                is_histogram,
            })
        };

        match self {
            Self::Prometheus => {
                for series in prometheus::series(body) {
                    let identity = xxh64(series.labels().encoded(), 0);
                    for sample in series.samples() {
                        push(identity, sample.timestamp, sample.value.to_bits(), false);
                    }
                    for histogram in series.histograms() {
                        push(
                            identity,
                            histogram.timestamp(),
                            xxh64(histogram.encoded(), 0),
                            true,
                        );
                    }
                }
            }
            Self::Otlp(Signal::Metrics) => {
                for (series, point) in otlp_series::points(body) {
                    let milliseconds = (point.time_unix_nano() / 1_000_000) as i64;
                    let is_histogram = point.kind() == MetricKind::ExponentialHistogram;
                    push(series, milliseconds, xxh64(point.bytes(), 0), is_histogram);
                }
            }
            Self::Otlp(_) | Self::Loki | Self::Profile | Self::OtlpProfiles => {}
        }
        samples
    }

    /// The items of a request, as runs of one origin.
    pub(super) fn runs(self, metadata: &RequestMetadata, body: &Bytes) -> Vec<ItemRun> {
        let run = |identity: &[u8], items| ItemRun {
            identity: origin_identity(identity),
            items,
        };

        match self {
            Self::Otlp(Signal::Metrics) => otlp_series::points(body)
                .map(|(identity, _)| ItemRun { identity, items: 1 })
                .collect(),
            Self::Otlp(_) | Self::OtlpProfiles => protos::resources(body)
                .map(|resource| {
                    let entries = resource.scopes().flat_map(|scope| scope.entries());
                    run(resource.identity(), entries.count() as u64)
                })
                .collect(),
            Self::Prometheus => prometheus::series(body)
                .map(|series| run(series.labels().encoded(), series.items()))
                .collect(),
            Self::Loki => loki::streams(body)
                .map(|stream| run(stream.labels(), stream.entries().count() as u64))
                .collect(),
            Self::Profile => {
                let service = profile_service(metadata, body).unwrap_or_default();
                vec![run(service.as_bytes(), 1)]
            }
        }
    }

    /// The origin and the encoded size of each stream or resource in a request of logs.
    pub(super) fn stream_sizes(self, body: &Bytes) -> Vec<(u64, u64)> {
        let size = |identity, encoded: &[u8]| (origin_identity(identity), encoded.len() as u64);
        if self == Self::Loki {
            let streams = loki::streams(body);
            streams
                .map(|stream| size(stream.labels(), stream.bytes()))
                .collect()
        } else {
            let resources = protos::resources(body);
            resources
                .map(|resource| size(resource.identity(), resource.bytes()))
                .collect()
        }
    }

    /// The item numbers at which to split a request into parts of at most `bytes_max`, as far as
    /// possible.
    pub(super) fn split_points(self, body: &Bytes, bytes_max: NonZeroU64) -> Vec<u64> {
        let bytes_max = usize::try_from(bytes_max.get()).unwrap_or(usize::MAX);
        let parts = match self {
            Self::Otlp(signal) => protos::split_bytes(signal, body, bytes_max),
            Self::Prometheus => return prometheus::split_points(body, bytes_max),
            Self::Loki => return loki::split_points(body, bytes_max),
            // The size of a part depends on its dictionary, so it is only known after a split.
            Self::OtlpProfiles => {
                return match profiles::count(body) / 2 {
                    0 => Vec::new(),
                    half => vec![half],
                };
            }
            Self::Profile => return Vec::new(),
        };
        let mut ends = running_totals(parts.iter().map(|part| part.items));
        ends.pop();
        ends
    }
}

/// The identity of the origin with these encoded labels or attributes.
pub(super) fn origin_identity(encoded: &[u8]) -> u64 {
    xxh64(encoded, 0)
}

/// A sample, histogram or data point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) series: u64,
    /// Milliseconds since the Unix epoch.
    pub(crate) time: i64,
    /// The bits of the value, or a hash of it.
    value: u64,
    /// Whether it is a native or an exponential histogram.
    pub(crate) is_histogram: bool,
}

/// The numbers of the samples that are older than an earlier one of their series, or have the same
/// timestamp and another value. Most backends reject these.
pub(super) fn late_samples(samples: &[Sample]) -> HashSet<u64> {
    let mut late = HashSet::new();
    let mut newest = HashMap::new();
    for (item, sample) in (0..).zip(samples) {
        let last = newest.entry(sample.series).or_insert(sample);
        if sample.time < last.time || sample.time == last.time && sample.value != last.value {
            late.insert(item);
        } else {
            *last = sample;
        }
    }
    late
}

/// The running totals of the numbers.
fn running_totals(numbers: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut sum = 0;
    let add = |number| {
        sum += number;
        sum
    };
    numbers.map(add).collect()
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportLogsServiceRequest, ExportMetricsServiceRequest, Message,
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
        metrics::v1::{Gauge, Metric, metric::Data},
    };

    use super::*;

    const FORM: PayloadFormat = PayloadFormat::Otlp(Signal::Logs);

    /// A request with this many records in each scope of each resource.
    fn logs_request(resources: &[&[u64]]) -> Bytes {
        let mut number = 0;
        let mut scope = |records: &u64| ScopeLogs {
            log_records: (0..*records)
                .map(|_| {
                    number += 1;
                    LogRecord {
                        time_unix_nano: number - 1,
                        ..LogRecord::default()
                    }
                })
                .collect(),
            ..ScopeLogs::default()
        };
        let resource_logs = resources
            .iter()
            .map(|scopes| ResourceLogs {
                scope_logs: scopes.iter().map(&mut scope).collect(),
                ..ResourceLogs::default()
            })
            .collect();
        let request = ExportLogsServiceRequest { resource_logs };
        request.encode_to_vec().into()
    }

    fn record_numbers(body: &Bytes) -> Vec<u64> {
        let request = ExportLogsServiceRequest::decode(body.clone()).unwrap();
        let resources = request.resource_logs.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_logs);
        let records = scopes.flat_map(|scope| scope.log_records);
        records.map(|record| record.time_unix_nano).collect()
    }

    #[test]
    fn only_unordered_formats_let_new_data_pass() {
        for (family, signal, expected) in [
            (PayloadFamily::Otlp, Signal::Traces, OvertakePolicy::Always),
            (
                PayloadFamily::Otlp,
                Signal::Logs,
                OvertakePolicy::Before(LOGS_BEHIND_MAX),
            ),
            (PayloadFamily::Otlp, Signal::Metrics, OvertakePolicy::Never),
            (
                PayloadFamily::Prometheus,
                Signal::Metrics,
                OvertakePolicy::Never,
            ),
        ] {
            let payload_format = PayloadFormat::for_signal(family, signal.into());
            assert_eq!(payload_format.passing(), expected, "{payload_format:?}");
            assert!(!payload_format.is_ordered() || expected == OvertakePolicy::Never);
        }
    }

    #[test]
    fn select_copies_exactly_the_wanted_items() {
        let body = logs_request(&[&[3, 1], &[2]]);
        for start in 0..6 {
            for end in start + 1..=6 {
                let cut = FORM.select(&body, |item| (start..end).contains(&item));
                assert_eq!(record_numbers(&cut), (start..end).collect::<Vec<_>>());
            }
        }
        let odd = FORM.select(&body, |item| item % 2 == 1);
        assert_eq!(record_numbers(&odd), [1, 3, 5]);
    }

    #[test]
    fn metrics_without_points_are_removed() {
        let body = Bytes::from_iter(otlp_series::tests::gauge(&[], &[("a", "b")], 1, 1.0));
        let valid = ExportMetricsServiceRequest::decode(body).unwrap();
        let mut request = valid.clone();
        request.resource_metrics[0].scope_metrics[0]
            .metrics
            .push(Metric {
                data: Some(Data::Gauge(Gauge::default())),
                ..Metric::default()
            });

        let body = PayloadFormat::Otlp(Signal::Metrics)
            .without_empty_metrics(request.encode_to_vec().into());
        assert_eq!(ExportMetricsServiceRequest::decode(body).unwrap(), valid);
    }

    #[test]
    fn each_resource_is_a_run() {
        let runs = FORM.runs(&RequestMetadata::default(), &logs_request(&[&[3, 1], &[2]]));
        let items: Vec<u64> = runs.iter().map(|run| run.items).collect();
        assert_eq!(items, [4, 2]);
    }

    #[test]
    fn splits_by_bytes() {
        let body = logs_request(&[&[100]]);
        let half = NonZeroU64::new(body.len() as u64 / 2).unwrap();
        let split_points = FORM.split_points(&body, half);
        assert!(
            matches!(split_points[..], [at] | [at, _] if (30..70).contains(&at)),
            "{split_points:?}"
        );
        let singly = FORM.split_points(&logs_request(&[&[3]]), NonZeroU64::MIN);
        assert_eq!(singly, [1, 2]);
    }
}
