//! Chooses where to halve a sub-request that has bad items. Every choice keeps each origin in order.

use std::collections::HashSet;

use protos::{Metric, otlp::metrics::v1::AggregationTemporality};

use super::{progress::RequestProgress, sub_request::SubRequest};
use crate::delivery::consumer::window::merged_request::MergedRequest;

/// The second half of a sub-request, by item number.
pub(super) struct SecondHalf(pub(super) HashSet<u64>);

impl SecondHalf {
    /// Groups items by a key, and takes the groups that appear last. Returns `None` for one group.
    pub(super) fn by_key(items: &[u64], key: impl Fn(u64) -> u64) -> Option<Self> {
        let mut seen = HashSet::new();
        let keys = items.iter().map(|item| key(*item));
        let keys: Vec<u64> = keys.filter(|key| seen.insert(*key)).collect();
        (keys.len() > 1).then(|| {
            let later: HashSet<&u64> = keys[keys.len() / 2..].iter().collect();
            Self::matching(items, |item| later.contains(&key(item)))
        })
    }

    /// Takes the later records.
    pub(super) fn by_record(request: &MergedRequest, items: &[u64]) -> Option<Self> {
        let ends: Vec<u64> = request.spans().map(|(_, span)| span.end).collect();
        Self::by_key(items, |item| {
            ends.partition_point(|end| *end <= item) as u64
        })
    }

    /// Takes the samples with the newer timestamps. Returns `None` if all have the same.
    pub(super) fn by_time(request: &MergedRequest, items: &[u64]) -> Option<Self> {
        let samples = request.samples();
        let time = |item: u64| Some(samples.get(item as usize)?.time);
        let mut times: Vec<Option<i64>> = items.iter().map(|item| time(*item)).collect();
        times.sort_unstable();
        times.dedup();
        (times.len() > 1)
            .then(|| Self::matching(items, |item| time(item) >= times[times.len() / 2]))
    }

    /// Takes the points of OTLP metrics whose type or temporality differs from the first. The items
    /// must be of one record. Returns `None` if all have the same.
    pub(super) fn by_metric_type(request: &MergedRequest, items: &[u64]) -> Option<Self> {
        let (record, span) = request.spans_with(items.get(..1)?).next()?;
        let body = record.plain().unwrap_or_default();
        let scopes = protos::resources(&body).flat_map(|resource| resource.scopes());
        let mut types = Vec::new();
        for metric in scopes.flat_map(|scope| scope.entries()).map(Metric::new) {
            let is_cumulative = metric.temporality() == AggregationTemporality::Cumulative as i32;
            let key = (metric.kind(), is_cumulative);
            types.extend(metric.points().map(|_| key));
        }

        let type_of = |item: u64| types.get((item - span.start) as usize);
        Self::by_key(items, |item| (type_of(item) == type_of(items[0])).into())
    }

    fn matching(items: &[u64], is_match: impl Fn(u64) -> bool) -> Self {
        let items = items.iter().copied();
        Self(items.filter(|item| is_match(*item)).collect())
    }

    /// Makes both halves pending. The request must have an item order.
    pub(crate) fn split(self, progress: &mut RequestProgress, mut sub: SubRequest) {
        sub.is_half = true;
        progress.split_by(sub, |item, _| self.0.contains(&item));
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use protos::{
        Signal,
        otlp::{
            ExportMetricsServiceRequest,
            metrics::v1::{
                self as metrics, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, metric::Data,
            },
        },
    };

    use super::*;
    use crate::{
        batch::{BatchContext, OtlpPayload, RequestMetadata},
        delivery::{PayloadFormat, record},
    };

    fn sums(temporalities: &[i32]) -> MergedRequest {
        let entry = record_of_sums(temporalities);
        MergedRequest::new(PayloadFormat::Otlp(Signal::Metrics), u64::MAX, &entry).unwrap()
    }

    /// A record with a sum of two points for each temporality.
    fn record_of_sums(temporalities: &[i32]) -> wal::Entry {
        let sum = |temporality: &i32| metrics::Metric {
            data: Some(Data::Sum(Sum {
                data_points: vec![NumberDataPoint::default(); 2],
                aggregation_temporality: *temporality,
                is_monotonic: true,
            })),
            ..metrics::Metric::default()
        };
        let scope_metrics = vec![ScopeMetrics {
            metrics: temporalities.iter().map(sum).collect(),
            ..ScopeMetrics::default()
        }];
        let resource_metrics = vec![ResourceMetrics {
            scope_metrics,
            ..ResourceMetrics::default()
        }];
        let body = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();

        let items = 2 * temporalities.len() as u64;
        let payload = OtlpPayload::plain(Signal::Metrics, items, body.into());
        let (metadata, context) = (RequestMetadata::default(), BatchContext::default());
        wal::Entry {
            position: wal::Position::default(),
            record: record::encode(payload.frame(), items, &metadata, &context),
            replayed: false,
        }
    }

    #[test]
    fn samples_are_read_once_for_all_halvings_unless_a_record_is_added() {
        let mut request = sums(&[2]);
        let samples = request.samples();
        assert_eq!(samples.len(), 2);
        assert!(std::ptr::eq(samples, request.samples()));

        request.append(&record_of_sums(&[2])).unwrap();
        assert_eq!(request.samples().len(), 4);
    }

    #[test]
    fn deltas_are_separated_from_other_metrics_but_not_from_each_other() {
        let items = [0, 1, 2, 3, 4, 5];
        let half = SecondHalf::by_metric_type(&sums(&[1, 2, 1]), &items).unwrap();
        assert_eq!(half.0, [2, 3].into());
        assert!(SecondHalf::by_metric_type(&sums(&[1, 1, 1]), &items).is_none());
    }

    #[test]
    fn part_of_a_request_needs_only_its_own_records() {
        let mut request = sums(&[1, 1]);
        request.append(&record_of_sums(&[1, 2])).unwrap();
        request.append(&record_of_sums(&[2])).unwrap();

        let spans = request.spans_with(&[3, 8]).map(|(_, span)| span);
        assert_eq!(spans.collect::<Vec<_>>(), [0..4, 8..10]);
        let half = SecondHalf::by_metric_type(&request, &[5, 6, 7]).unwrap();
        assert_eq!(half.0, [6, 7].into());
    }

    #[test]
    fn items_with_one_key_stay_together() {
        let items = [0, 1, 2, 3, 4, 5];
        let half = SecondHalf::by_key(&items, |item| item % 3).unwrap();
        assert_eq!(half.0, [1, 2, 4, 5].into());
        assert!(SecondHalf::by_key(&items, |_| 7).is_none());
    }
}
