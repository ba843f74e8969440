//! Tests for the conversion between cumulative and delta temporality.

use proptest::prelude::*;

use super::*;
use crate::otlp::metrics::v1::exponential_histogram_data_point::Buckets;
use crate::otlp::metrics::v1::metric::Data;
use crate::otlp::metrics::v1::{
    ExponentialHistogram, ExponentialHistogramDataPoint, Histogram, HistogramDataPoint,
    Metric as OtlpMetric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, Summary,
    SummaryDataPoint, number_data_point,
};
use crate::otlp::{ExportMetricsServiceRequest, Message as _};
use crate::{Budget, arbitrary, check};

fn request(data: Data) -> Vec<u8> {
    let metric = OtlpMetric {
        name: "m".to_owned(),
        data: Some(data),
        ..OtlpMetric::default()
    };
    let request = ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            scope_metrics: vec![ScopeMetrics {
                metrics: vec![metric],
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }],
    };
    request.encode_to_vec()
}

/// Returns the data of the only remaining metric.
fn left(converted: &Converted) -> Option<Data> {
    let request = ExportMetricsServiceRequest::decode(&converted.body.as_ref()?[..]).unwrap();
    let metric = &request.resource_metrics.first()?.scope_metrics[0].metrics[0];
    metric.data.clone()
}

fn sum(value: i64, start: u64, time: u64) -> Vec<u8> {
    sum_of(CUMULATIVE, value, start, time)
}

fn sum_of(temporality: i32, value: i64, start: u64, time: u64) -> Vec<u8> {
    let point = NumberDataPoint {
        start_time_unix_nano: start,
        time_unix_nano: time,
        value: Some(number_data_point::Value::AsInt(value)),
        ..NumberDataPoint::default()
    };
    request(Data::Sum(Sum {
        data_points: vec![point],
        aggregation_temporality: temporality,
        is_monotonic: true,
    }))
}

/// Returns the value and start time of a sum, or why it was dropped.
fn found(converted: &Converted, temporality: i32) -> Result<(i64, u64), &'static str> {
    match left(converted) {
        Some(Data::Sum(sum)) => {
            assert_eq!(sum.aggregation_temporality, temporality);
            let point = &sum.data_points[0];
            let Some(number_data_point::Value::AsInt(value)) = point.value else {
                panic!("{point:?}");
            };
            Ok((value, point.start_time_unix_nano))
        }
        _ => Err(converted.dropped.keys().next().copied().unwrap()),
    }
}

fn added(converted: &Converted) -> Result<(i64, u64), &'static str> {
    found(converted, DELTA)
}

#[test]
fn first_point_follows_configured_policy() {
    for (first, start, time, expected) in [
        (FirstPointPolicy::Since(5), 5, 9, Ok((7, 5))),
        (FirstPointPolicy::Since(5), 4, 9, Err("initial")),
        (FirstPointPolicy::Since(5), 9, 9, Err("initial")),
        (FirstPointPolicy::Kept, 4, 9, Ok((7, 0))),
        (FirstPointPolicy::Dropped, 5, 9, Err("initial")),
    ] {
        let mut deltas = DeltaState::default();
        let (converted, _) = deltas.convert(&sum(7, start, time), first, |_| true);
        assert_eq!(added(&converted), expected, "{first:?}");
        // The first point is always the baseline for the next.
        let (converted, _) = deltas.convert(&sum(10, start, 12), first, |_| true);
        assert_eq!(added(&converted), Ok((3, time)));
    }
}

#[test]
fn cumulative_sums_become_deltas() {
    let mut deltas = DeltaState::default();
    for (value, time, expected) in [
        (5, 1, Err("initial")),
        (8, 2, Ok((3, 1))),
        (8, 3, Ok((0, 2))),
        (7, 2, Err("older")),
        (3, 4, Err("reset")),
        (10, 5, Ok((7, 4))),
    ] {
        let (converted, _) =
            deltas.convert(&sum(value, 0, time), FirstPointPolicy::Dropped, |_| true);
        assert_eq!(added(&converted), expected, "{value}@{time}");
    }
    let body = sum(20, 0, 6);
    let (converted, _) = deltas.convert(&body, FirstPointPolicy::Dropped, |_| false);
    assert_eq!(converted.body, None, "the metric was not selected");
    deltas.forget(6);
    assert!(deltas.is_empty());
}

#[test]
fn series_continue_after_a_point_from_the_future() {
    const NOW: u64 = 1 << 60;
    const FUTURE: u64 = NOW + 86_400_000_000_000;

    let mut deltas = DeltaState::default();
    deltas.set_time(NOW);
    for (value, time, expected) in [
        (5, NOW - 9, Err("initial")),
        (8, FUTURE, Ok((3, NOW - 9))),
        (5, NOW - 9, Err("older")),
        (10, NOW, Ok((2, NOW - 1))),
        (11, NOW + 5, Ok((1, NOW))),
    ] {
        let (converted, _) =
            deltas.convert(&sum(value, 1, time), FirstPointPolicy::Dropped, |_| true);
        assert_eq!(added(&converted), expected, "{value}@{time}");
    }

    let mut latest = crate::LatestPoints::default();
    latest.set_time(NOW);
    latest.take(0, &sum(8, 1, FUTURE), |_| {});
    let mut replaced = Vec::new();
    latest.take(1, &sum(10, 1, NOW), |request| replaced.push(request));
    assert_eq!(replaced, [0]);

    for requires_order in [false, true] {
        let mut totals = RunningTotals::default();
        totals.require_order(requires_order);
        totals.convert(&sum_of(DELTA, 3, FUTURE - 1, FUTURE), 1, FUTURE);
        let (converted, _) = totals.convert(&sum_of(DELTA, 4, NOW - 1, NOW), 1, NOW);
        assert_eq!(found(&converted, CUMULATIVE), Ok((7, NOW - 1)));
    }

    let mut starts = StartTimes::default();
    starts.convert(&sum(3, 0, FUTURE), StartTimePolicy::BehindFirst, FUTURE);
    let converted = starts.convert(&sum(7, 0, NOW), StartTimePolicy::BehindFirst, NOW);
    assert_eq!(found(&converted, CUMULATIVE).map(|(value, _)| value), Ok(4));
}

#[test]
fn refused_delta_is_added_to_next_point() {
    let mut deltas = DeltaState::default();
    let convert = |deltas: &mut DeltaState, value, time| {
        let (converted, parts) =
            deltas.convert(&sum(value, 1, time), FirstPointPolicy::Kept, |_| true);
        (added(&converted), parts)
    };
    let (first, parts) = convert(&mut deltas, 10, 2);
    assert_eq!(first, Ok((10, 0)));
    deltas.take_back(parts);
    // The retry is refused again while a later point is in flight.
    let (again, parts) = convert(&mut deltas, 10, 2);
    assert_eq!(again, first);
    assert_eq!(convert(&mut deltas, 15, 3).0, Ok((5, 2)));
    deltas.take_back(parts);
    assert_eq!(convert(&mut deltas, 10, 2).0, Err("older"));
    assert_eq!(convert(&mut deltas, 16, 4).0, Ok((11, 3)));
}

#[test]
fn histograms_are_subtracted_per_bucket() {
    let histogram = |bucket_counts: &[u64], bounds: &[f64], sum, time| {
        let point = HistogramDataPoint {
            time_unix_nano: time,
            count: bucket_counts.iter().sum(),
            sum: Some(sum),
            bucket_counts: bucket_counts.to_vec(),
            explicit_bounds: bounds.to_vec(),
            min: Some(1.0),
            max: Some(9.0),
            ..HistogramDataPoint::default()
        };
        request(Data::Histogram(Histogram {
            data_points: vec![point],
            aggregation_temporality: CUMULATIVE,
        }))
    };
    let mut deltas = DeltaState::default();
    for (body, expected) in [
        (histogram(&[1, 2], &[5.0], 9.0, 1), None),
        (
            histogram(&[1, 5], &[5.0], 30.0, 2),
            Some((vec![0, 3], 3, 21.0, 1)),
        ),
        // A reset.
        (histogram(&[1, 1], &[5.0], 8.0, 3), None),
        (
            histogram(&[2, 1], &[5.0], 9.0, 4),
            Some((vec![1, 0], 1, 1.0, 3)),
        ),
        // The same count in different buckets is also a reset.
        (histogram(&[1, 2], &[5.0], 12.0, 5), None),
        (histogram(&[1, 1], &[6.0], 8.0, 6), None),
        (
            histogram(&[2, 1], &[6.0], 9.0, 7),
            Some((vec![1, 0], 1, 1.0, 6)),
        ),
    ] {
        let (converted, _) = deltas.convert(&body, FirstPointPolicy::Dropped, |_| true);
        let found = left(&converted).map(|data| {
            let Data::Histogram(histogram) = data else {
                panic!("{data:?}");
            };
            let point = histogram.data_points[0].clone();
            // The minimum and maximum of a delta are unknown.
            assert_eq!((point.min, point.max), (None, None));
            (
                point.bucket_counts,
                point.count,
                point.sum.unwrap(),
                point.start_time_unix_nano,
            )
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn exponential_histograms_may_become_coarser() {
    let histogram = |scale, offset, counts: &[u64], zeros: (u64, f64), time| {
        let point = ExponentialHistogramDataPoint {
            time_unix_nano: time,
            count: counts.iter().sum::<u64>() + zeros.0,
            scale,
            zero_count: zeros.0,
            zero_threshold: zeros.1,
            positive: Some(Buckets {
                offset,
                bucket_counts: counts.to_vec(),
            }),
            ..ExponentialHistogramDataPoint::default()
        };
        request(Data::ExponentialHistogram(ExponentialHistogram {
            data_points: vec![point],
            aggregation_temporality: CUMULATIVE,
        }))
    };
    let mut deltas = DeltaState::default();
    for (body, expected) in [
        (histogram(1, 2, &[1, 2, 3], (0, 0.0), 1), None),
        // Buckets 2 and 3 are merged, and 4 is the first half of the next.
        (
            histogram(0, 1, &[4, 3, 2], (0, 0.0), 2),
            Some((1, vec![1, 0, 2], 0, 3)),
        ),
        // The zero threshold rises to 4.
        (
            histogram(0, 2, &[3, 5], (6, 4.0), 3),
            Some((3, vec![3], 2, 5)),
        ),
        (histogram(0, 2, &[3, 4], (7, 4.0), 4), None),
        (
            histogram(0, -3, &[1, 0, 0, 0, 0, 3, 4], (7, 4.0), 5),
            Some((-3, vec![1], 0, 1)),
        ),
    ] {
        let (converted, _) = deltas.convert(&body, FirstPointPolicy::Dropped, |_| true);
        let found = left(&converted).map(|data| {
            let Data::ExponentialHistogram(histogram) = data else {
                panic!("{data:?}");
            };
            let point = histogram.data_points[0].clone();
            let positive = point.positive.unwrap();
            (
                positive.offset,
                positive.bucket_counts,
                point.zero_count,
                point.count,
            )
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn duplicate_deltas_are_counted_once() {
    let mut totals = RunningTotals::default();
    for (value, time, expected) in [
        (5, 10, Ok((5, 9))),
        (2, 20, Ok((7, 9))),
        // A retry after a lost acknowledgement.
        (2, 20, Ok((7, 9))),
        (4, 15, Err("late")),
        (4, 15, Err("repeated")),
        (1, 30, Ok((12, 9))),
    ] {
        let body = sum_of(DELTA, value, time - 1, time);
        let (converted, _) = totals.convert(&body, 1, 100);
        assert_eq!(found(&converted, CUMULATIVE), expected, "{value}@{time}");
    }
    for time in 31..49 {
        totals.convert(&sum_of(DELTA, 0, 30, time), 1, 100);
    }
    let (converted, _) = totals.convert(&sum_of(DELTA, 4, 1, 12), 1, 100);
    assert_eq!(found(&converted, CUMULATIVE), Err("late"));
    let (converted, _) = totals.convert(&sum_of(DELTA, 1, 49, 50), 1, 100);
    assert_eq!(found(&converted, CUMULATIVE), Ok((17, 9)));
    let total = sum(1, 1, 1);
    assert_eq!(
        totals.convert(&total, 1, 100).0.body,
        None,
        "the metric is already cumulative"
    );
    let other = request(Data::Sum(Sum {
        data_points: vec![NumberDataPoint {
            value: Some(number_data_point::Value::AsInt(1)),
            ..NumberDataPoint::default()
        }],
        aggregation_temporality: DELTA,
        is_monotonic: false,
    }));
    let (converted, _) = totals.convert(&other, 1, 100);
    assert_eq!(found(&converted, CUMULATIVE), Err("too_many_series"));
    totals.forget(100);
    assert!(!totals.is_empty());
    totals.forget(101);
    assert!(totals.is_empty());
}

#[test]
fn required_order_drops_late_points_but_not_retries() {
    let mut totals = RunningTotals::default();
    totals.require_order(true);
    for (value, start, time, is_refused, expected) in [
        (1, 10, 20, false, Ok((1, 10))),
        (2, 10, 20, false, Err("out_of_order")),
        (2, 10, 15, false, Err("out_of_order")),
        (2, 5, 30, false, Err("out_of_order")),
        (4, 20, 30, true, Ok((5, 10))),
        (8, 30, 40, false, Ok((9, 10))),
        (4, 20, 30, false, Ok((13, 10))),
        (2, 20, 25, false, Err("out_of_order")),
    ] {
        let (converted, applied) = totals.convert(&sum_of(DELTA, value, start, time), 1, u64::MAX);
        assert_eq!(found(&converted, CUMULATIVE), expected, "{value}@{time}");
        if is_refused {
            totals.take_back(applied);
        }
    }
}

#[test]
fn first_exponential_histogram_keeps_empty_buckets() {
    let histogram = |aggregation_temporality, min| {
        Data::ExponentialHistogram(ExponentialHistogram {
            data_points: vec![ExponentialHistogramDataPoint {
                time_unix_nano: 1,
                count: 1,
                min,
                positive: Some(Buckets {
                    offset: 2,
                    bucket_counts: vec![0, 1, 0],
                }),
                ..ExponentialHistogramDataPoint::default()
            }],
            aggregation_temporality,
        })
    };
    let total = histogram(CUMULATIVE, Some(9.0));
    let (converted, _) =
        RunningTotals::default().convert(&request(histogram(DELTA, Some(9.0))), 1, 0);
    assert_eq!(left(&converted).as_ref(), Some(&total));
    let (converted, _) =
        DeltaState::default().convert(&request(total), FirstPointPolicy::Kept, |_| true);
    assert_eq!(left(&converted), Some(histogram(DELTA, None)));
}

/// Value and time of each point.
fn values(converted: &Converted) -> Vec<(i64, u64)> {
    let Some(Data::Sum(sum)) = left(converted) else {
        return Vec::new();
    };
    let points = sum.data_points.into_iter().map(|point| {
        let Some(number_data_point::Value::AsInt(value)) = point.value else {
            panic!("{point:?}");
        };
        (value, point.time_unix_nano)
    });
    points.collect()
}

#[test]
fn identical_instant_points_are_all_counted() {
    const MS: u64 = 1_000_000;
    let mut totals = RunningTotals::default();
    let one = sum_of(DELTA, 1, 5 * MS, 5 * MS);
    for number in 0..3 {
        let (converted, _) = totals.convert(&one, 1, 9 * MS);
        let expected = (number + 1, (5 + number as u64) * MS);
        assert_eq!(values(&converted), [expected]);
    }
    for (time, expected) in [
        (6, vec![(4, 8 * MS)]),
        (4, vec![(5, 9 * MS)]),
        // Timestamps are never moved into the future.
        (4, vec![]),
        (20, vec![(7, 20 * MS)]),
    ] {
        let body = sum_of(DELTA, 1, time * MS, time * MS);
        let (converted, _) = totals.convert(&body, 1, 9 * MS);
        assert_eq!(values(&converted), expected, "timestamps must increase");
    }
}

#[test]
fn sum_without_a_value_repeats_the_total() {
    let empty = request(Data::Sum(Sum {
        data_points: vec![NumberDataPoint {
            time_unix_nano: 3,
            flags: point::NO_VALUE as u32,
            ..NumberDataPoint::default()
        }],
        aggregation_temporality: DELTA,
        is_monotonic: true,
    }));
    let mut totals = RunningTotals::default();
    assert_eq!(totals.convert(&empty, 1, 9).0.dropped["no_value"], 1);
    totals.convert(&sum_of(DELTA, 5, 1, 2), 1, 9);
    let repeated = left(&totals.convert(&empty, 1, 9).0);
    assert_eq!(repeated.map(request), Some(sum(5, 1, 3)));
    assert_eq!(totals.convert(&empty, 1, 9).0.dropped["no_value"], 1);
}

#[test]
fn points_are_sorted_by_time() {
    let point = |time| NumberDataPoint {
        time_unix_nano: time,
        value: Some(number_data_point::Value::AsInt(1)),
        ..NumberDataPoint::default()
    };
    let body = request(Data::Sum(Sum {
        data_points: vec![point(3), point(2), point(1)],
        aggregation_temporality: DELTA,
        is_monotonic: true,
    }));
    let (converted, _) = RunningTotals::default().convert(&body, 1, 100);
    assert_eq!(values(&converted), [(1, 1), (2, 2), (3, 3)]);
}

#[test]
fn refused_histogram_is_counted_once_on_retry() {
    let histogram = |counts: &[u64], time| {
        request(Data::Histogram(Histogram {
            data_points: vec![HistogramDataPoint {
                time_unix_nano: time,
                count: counts.iter().sum(),
                bucket_counts: counts.to_vec(),
                explicit_bounds: vec![5.0],
                ..HistogramDataPoint::default()
            }],
            aggregation_temporality: DELTA,
        }))
    };
    let mut totals = RunningTotals::default();
    let (_, applied) = totals.convert(&histogram(&[3, 1], 1), 1, 0);
    totals.take_back(applied);
    for (counts, time, expected) in [
        // Another point arrives before the retry, and the total does not decrease.
        ([1, 0], 2, vec![3, 1]),
        ([3, 1], 3, vec![4, 1]),
        ([0, 2], 4, vec![4, 3]),
    ] {
        let (converted, _) = totals.convert(&histogram(&counts, time), 1, 0);
        let Some(Data::Histogram(found)) = left(&converted) else {
            panic!("expected a histogram");
        };
        assert_eq!(found.data_points[0].bucket_counts, expected, "{time}");
    }
}

#[test]
fn histograms_are_added_per_bucket() {
    let mut totals = RunningTotals::default();
    for (bounds, counts, time, expected) in [
        (&[5.0], [1, 2], 1, (vec![1, 2], 3, 0)),
        (&[5.0], [0, 4], 2, (vec![1, 6], 7, 0)),
        // New bounds reset the series.
        (&[6.0], [1, 1], 3, (vec![1, 1], 2, 2)),
    ] {
        let point = HistogramDataPoint {
            start_time_unix_nano: time - 1,
            time_unix_nano: time,
            count: counts.iter().sum(),
            sum: Some(time as f64),
            min: Some(time as f64),
            bucket_counts: counts.to_vec(),
            explicit_bounds: bounds.to_vec(),
            ..HistogramDataPoint::default()
        };
        let body = request(Data::Histogram(Histogram {
            data_points: vec![point],
            aggregation_temporality: DELTA,
        }));
        let Some(Data::Histogram(histogram)) = left(&totals.convert(&body, 9, 0).0) else {
            panic!("expected a histogram");
        };
        assert_eq!(histogram.aggregation_temporality, CUMULATIVE);
        let point = &histogram.data_points[0];
        let found = (
            point.bucket_counts.clone(),
            point.count,
            point.start_time_unix_nano,
        );
        assert_eq!(found, expected);
        let whole = [1.0, 3.0, 3.0][time as usize - 1];
        assert_eq!((point.sum, point.max), (Some(whole), None));
    }
}

#[test]
fn exponential_histograms_are_added_at_lowest_scale() {
    let mut totals = RunningTotals::default();
    for (time, (scale, offset, counts, zero_threshold, expected)) in (1..).zip([
        (
            1,
            2,
            vec![1, 2, 3],
            0.0,
            (1, vec![(2, 1), (3, 2), (4, 3)], 0),
        ),
        // Buckets 2 and 3 are merged, and 4 is the first half of the next.
        (0, 1, vec![1, 1], 0.0, (0, vec![(1, 4), (2, 4)], 0)),
        // The zero threshold rises to 4.
        (0, 2, vec![1], 4.0, (0, vec![(2, 5)], 4)),
        (0, 161, vec![7], 4.0, (0, vec![(2, 5), (161, 7)], 4)),
        // This range only fits at a lower scale.
        (
            0,
            162,
            vec![1],
            4.0,
            (-1, vec![(1, 5), (80, 7), (81, 1)], 4),
        ),
        // Extreme values must not cause an infinite loop.
        (
            i32::MIN,
            i32::MIN,
            vec![1],
            4.0,
            (i32::MIN, vec![(-128, 1), (0, 13)], 4),
        ),
    ]) {
        let point = ExponentialHistogramDataPoint {
            time_unix_nano: time,
            count: counts.iter().sum(),
            scale,
            zero_threshold,
            positive: Some(Buckets {
                offset,
                bucket_counts: counts,
            }),
            ..ExponentialHistogramDataPoint::default()
        };
        let body = request(Data::ExponentialHistogram(ExponentialHistogram {
            data_points: vec![point],
            aggregation_temporality: DELTA,
        }));
        let Some(Data::ExponentialHistogram(histogram)) = left(&totals.convert(&body, 9, 0).0)
        else {
            panic!("expected an exponential histogram");
        };
        let point = histogram.data_points[0].clone();
        let positive = point.positive.unwrap();
        let buckets = (positive.offset..).zip(positive.bucket_counts);
        let buckets = buckets.filter(|(_, count)| *count > 0).collect();
        assert_eq!((point.scale, buckets, point.zero_count), expected);
    }
}

fn items(body: &[u8]) -> u64 {
    let counts = check(Signal::Metrics, body, &Budget::UNLIMITED);
    counts.unwrap().items
}

/// Checks that the result is valid and that every point is either present or counted as dropped.
fn whole(converted: Converted, before: &[u8]) -> Vec<u8> {
    let after = converted.body.unwrap_or_else(|| before.to_vec());
    let dropped: u64 = converted.dropped.values().sum();
    assert_eq!(items(&after) + dropped, items(before));
    after
}

proptest! {
    #[test]
    fn every_point_is_kept_or_counted(requests in prop::collection::vec(arbitrary::metrics(), 1..6)) {
        let mut deltas = DeltaState::default();
        let mut totals = RunningTotals::default();
        for (number, request) in requests.iter().enumerate() {
            let body = request.encode_to_vec();
            let (converted, parts) = deltas.convert(&body, FirstPointPolicy::Kept, |_| true);
            let increments = whole(converted, &body);
            if number % 2 == 1 {
                deltas.take_back(parts);
            }
            let (converted, applied) = totals.convert(&increments, 9, 0);
            whole(converted, &increments);
            if number % 3 == 1 {
                totals.take_back(applied);
            }
        }
    }
}

proptest! {
    #[test]
    fn totals_match_accepted_deltas(
        steps in prop::collection::vec((1_i64..5, 0_u64..4, any::<bool>()), 1..40),
    ) {
        let mut totals = RunningTotals::default();
        let mut accepted = 0;
        let mut open = Vec::new();
        let mut last = (0, 0);
        let mut send = |totals: &mut RunningTotals, (value, time): (i64, u64), is_refused: bool| {
            let (converted, applied) = totals.convert(&sum_of(DELTA, value, time, time), 1, 0);
            if is_refused {
                totals.take_back(applied);
                return false;
            }
            accepted += value;
            for (total, time) in values(&converted) {
                assert!(total >= last.0 && time > last.1, "{total}@{time} after {last:?}");
                last = (total, time);
            }
            true
        };
        for (value, time, is_refused) in steps {
            let point = (value, 1_000_000_000 + time);
            if !send(&mut totals, point, is_refused) {
                open.push(point);
            }
        }
        for point in open {
            send(&mut totals, point, false);
        }
        send(&mut totals, (1, 2_000_000_000), false);
        prop_assert_eq!(last.0, accepted);
    }
}

/// Returns the resulting value and start time of each point, or why it was dropped.
fn begun(
    begin: StartTimePolicy,
    points: &[(i64, u64, u64)],
) -> Vec<Result<(i64, u64), &'static str>> {
    let mut starts = StartTimes::default();
    let points = points.iter().map(|(value, start, time)| {
        let body = sum(*value, *start, *time);
        let converted = starts.convert(&body, begin, *time);
        match converted.body {
            None => Ok((*value, *start)),
            Some(_) => found(&converted, CUMULATIVE),
        }
    });
    points.collect()
}

#[test]
fn missing_start_time_is_inferred() {
    const MS: u64 = 1_000_000;
    let points = [
        (10, 0, 10 * MS),
        (15, 0, 20 * MS),
        (25, 0, 30 * MS),
        (4, 0, 40 * MS),
        (5, 0, 50 * MS),
    ];
    let reset = 39 * MS;
    assert_eq!(
        begun(StartTimePolicy::AtFirst, &points),
        [
            Ok((10, 10 * MS)),
            Ok((15, 10 * MS)),
            Ok((25, 10 * MS)),
            Ok((4, reset)),
            Ok((5, reset))
        ]
    );
    assert_eq!(
        begun(StartTimePolicy::BehindFirst, &points),
        [
            Err("initial"),
            Ok((5, 10 * MS)),
            Ok((15, 10 * MS)),
            Ok((4, reset)),
            Ok((5, reset))
        ]
    );
    assert_eq!(
        begun(StartTimePolicy::At(7), &points),
        [
            Ok((10, 7)),
            Ok((15, 7)),
            Ok((25, 7)),
            Ok((4, reset)),
            Ok((5, reset))
        ]
    );
}

#[test]
fn existing_start_time_is_kept() {
    // The second point's start time equals its timestamp.
    let points = [(10, 3, 10), (15, 20, 20), (16, 0, 30)];
    assert_eq!(
        begun(StartTimePolicy::AtFirst, &points),
        [Ok((10, 3)), Ok((15, 20)), Ok((16, 20))]
    );
    // A retry of the first point, then a late point.
    let points = [(10, 0, 10), (10, 0, 10), (12, 0, 12), (11, 0, 11)];
    assert_eq!(
        begun(StartTimePolicy::BehindFirst, &points),
        [Err("initial"), Err("initial"), Ok((2, 10)), Ok((1, 10))]
    );
    let mut starts = StartTimes::default();
    starts.convert(&sum(1, 0, 5), StartTimePolicy::AtFirst, 5);
    let level = request(Data::Sum(Sum {
        aggregation_temporality: CUMULATIVE,
        data_points: vec![NumberDataPoint {
            time_unix_nano: 4,
            value: Some(number_data_point::Value::AsInt(-3)),
            ..NumberDataPoint::default()
        }],
        ..Sum::default()
    }));
    assert_eq!(
        starts.convert(&level, StartTimePolicy::BehindFirst, 5).body,
        None,
        "non-monotonic sums keep their values"
    );
    let converted = starts.convert(&level, StartTimePolicy::AtFirst, 5);
    assert_eq!(found(&converted, CUMULATIVE), Ok((-3, 4)));
    starts.forget(6);
    assert!(starts.is_empty());
}

#[test]
fn summaries_get_start_times() {
    let summary = |count, sum, time| {
        let point = SummaryDataPoint {
            time_unix_nano: time,
            count,
            sum,
            ..SummaryDataPoint::default()
        };
        request(Data::Summary(Summary {
            data_points: vec![point],
        }))
    };
    let mut starts = StartTimes::default();
    let first = starts.convert(&summary(2, 3.0, 5), StartTimePolicy::BehindFirst, 5);
    assert_eq!(left(&first), None);
    let next = starts.convert(&summary(5, 7.5, 6), StartTimePolicy::BehindFirst, 6);
    let Some(Data::Summary(found)) = left(&next) else {
        panic!("{next:?}");
    };
    let point = &found.data_points[0];
    assert_eq!(
        (point.start_time_unix_nano, point.count, point.sum),
        (5, 3, 4.5)
    );
}

#[test]
fn histogram_sum_continues_after_nan() {
    assert_delta_sums(&[
        (1, 1000.0, Some(1000.0)),
        (2, f64::NAN, None),
        (3, 1030.0, Some(30.0)),
    ]);
}

#[test]
fn histogram_sum_without_a_baseline_is_zero() {
    assert_delta_sums(&[
        (1, f64::NAN, None),
        (2, 1000.0, Some(0.0)),
        (3, 1030.0, Some(30.0)),
        (4, f64::INFINITY, Some(f64::INFINITY)),
        (5, f64::INFINITY, Some(0.0)),
    ]);
}

/// Each point has a cumulative count and sum, and the sum of its delta.
fn assert_delta_sums(points: &[(u64, f64, Option<f64>)]) {
    let mut deltas = DeltaState::default();
    for &(count, sum, expected) in points {
        let point = HistogramDataPoint {
            time_unix_nano: count,
            count,
            sum: Some(sum),
            bucket_counts: vec![count],
            ..HistogramDataPoint::default()
        };
        let body = request(Data::Histogram(Histogram {
            data_points: vec![point],
            aggregation_temporality: CUMULATIVE,
        }));
        let (converted, _) = deltas.convert(&body, FirstPointPolicy::Kept, |_| true);
        let Some(Data::Histogram(delta)) = left(&converted) else {
            panic!("point {count} was dropped");
        };
        assert_eq!(
            delta.data_points[0]
                .sum
                .filter(|sum| count > 1 || !sum.is_nan()),
            expected
        );
    }
}

/// Exports and removes all series that have a ring key.
fn export_all(state: &mut impl MovableState) -> Vec<u8> {
    let selected = state.select_series(|_| true);
    let mut encoded = Vec::new();
    for series in &selected {
        state.export(series, &mut encoded);
    }
    state.remove(&selected);
    encoded
}

#[test]
fn moved_totals_convert_like_totals_that_stayed() {
    let deltas = |time: u64| {
        let explicit = Histogram {
            aggregation_temporality: DELTA,
            data_points: vec![HistogramDataPoint {
                time_unix_nano: time,
                count: time + 1,
                sum: Some(0.5),
                explicit_bounds: vec![2.5],
                bucket_counts: vec![time, 1],
                ..HistogramDataPoint::default()
            }],
        };
        let exponential = ExponentialHistogram {
            aggregation_temporality: DELTA,
            data_points: vec![ExponentialHistogramDataPoint {
                time_unix_nano: time,
                count: time,
                scale: -2,
                positive: Some(Buckets {
                    offset: -3,
                    bucket_counts: vec![time],
                }),
                ..ExponentialHistogramDataPoint::default()
            }],
        };
        [
            sum_of(DELTA, 7, time - 1, time),
            request(Data::Histogram(explicit)),
            request(Data::ExponentialHistogram(exponential)),
        ]
        .concat()
    };
    let mut stayed = RunningTotals::default();
    let mut exports: Vec<Vec<u8>> = Vec::new();

    for (time, is_refused) in [(2, false), (3, true), (3, false), (3, false), (4, false)] {
        let mut moved = RunningTotals::default();
        moved.set_ring_key(Some(1));
        // Older versions arrive both before and after the newest one.
        for encoded in exports.iter().chain(&exports) {
            moved.import(encoded).unwrap();
        }

        let [expected, actual] = [&mut stayed, &mut moved].map(|totals| {
            let (converted, applied) = totals.convert(&deltas(time), 10, u64::MAX);
            if is_refused {
                totals.take_back(applied);
            }
            converted.body
        });
        assert_eq!(actual, expected, "{time}");

        exports.push(export_all(&mut moved));
        assert!(moved.is_empty());
    }
    assert!(export_all(&mut stayed).is_empty());
}

#[test]
fn moved_baselines_continue_and_still_recognise_new_series() {
    let convert = |deltas: &mut DeltaState, body: Vec<u8>, since| {
        deltas.set_ring_key(Some(1));
        added(
            &deltas
                .convert(&body, FirstPointPolicy::Since(since), |_| true)
                .0,
        )
    };
    let mut old = DeltaState::default();
    assert_eq!(convert(&mut old, sum(5, 2, 10), 1), Ok((5, 2)));
    let encoded = export_all(&mut old);

    let mut new = DeltaState::default();
    new.import(&encoded[..encoded.len() - 1]).unwrap_err();
    new.import(&encoded).unwrap();
    new.forget_unkeyed(u64::MAX);
    assert_eq!(convert(&mut new, sum(8, 2, 20), 15), Ok((3, 10)));
    new.import(&encoded).unwrap();
    assert_eq!(convert(&mut new, sum(9, 2, 30), 15), Ok((1, 20)));
    assert_eq!(convert(&mut new, sum(4, 3, 30), 15), Ok((4, 3)));

    // The key returns without its state, as after a crash.
    assert_eq!(convert(&mut old, sum(12, 2, 40), 35), Err("initial"));
}

#[test]
fn stale_baseline_under_another_ring_key_is_replaced() {
    let mut deltas = DeltaState::default();
    for (ring_key, stale_before, body, expected) in [
        (1, 0, sum(5, 2, 10), Ok((5, 2))),
        (2, 5, sum(6, 2, 20), Ok((1, 10))),
        (3, 25, sum(90, 2, 30), Err("initial")),
        (3, 35, sum(92, 2, 40), Ok((2, 30))),
    ] {
        deltas.forget_unkeyed(stale_before);
        deltas.set_ring_key(Some(ring_key));
        let (converted, _) = deltas.convert(&body, FirstPointPolicy::Since(1), |_| true);
        assert_eq!(added(&converted), expected);
    }
}

#[test]
fn duplicate_request_leaves_the_total_as_it_was() {
    let delta = |value: f64, time| {
        let point = NumberDataPoint {
            time_unix_nano: time,
            value: Some(number_data_point::Value::AsDouble(value)),
            ..NumberDataPoint::default()
        };
        request(Data::Sum(Sum {
            data_points: vec![point],
            aggregation_temporality: DELTA,
            is_monotonic: true,
        }))
    };
    let mut totals = RunningTotals::default();
    totals.convert(&delta(0.1, 1), usize::MAX, u64::MAX);
    let twice = [delta(1e9, 2), delta(5.0, 3)].concat();
    let (_, applied) = totals.convert(&twice, usize::MAX, u64::MAX);
    totals.discard_duplicate(applied);

    let (converted, _) = totals.convert(&delta(0.0, 2), usize::MAX, u64::MAX);
    let Some(Data::Sum(sum)) = left(&converted) else {
        panic!("{converted:?}");
    };
    let point = &sum.data_points[0];
    assert_eq!(
        (point.value, point.time_unix_nano),
        (Some(number_data_point::Value::AsDouble(0.1)), 2)
    );
}
