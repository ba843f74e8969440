//! Sums the points of delta metrics across scrapes. All times are Unix milliseconds.

use std::collections::BTreeMap;

use super::series::{MetricsByType, PointValue, SeriesKey, SeriesPoints};

/// The sample period of most metrics.
const MINUTE: i64 = 60_000;

/// How long a series without points is kept, as in Alloy.
const RETENTION: i64 = 30 * MINUTE;

/// The totals of delta series, by metric type.
#[derive(Debug, Default)]
pub(super) struct DeltaTotals(BTreeMap<String, BTreeMap<SeriesKey, SeriesTotal>>);

#[derive(Debug, Default)]
struct SeriesTotal {
    total: PointValue,
    /// The end time of the latest point in the total.
    end: i64,
    /// When that point was added.
    changed_at: i64,
    /// When the API last returned the series.
    seen_at: i64,
    /// The timestamp of the exposed sample.
    timestamp: i64,
}

impl DeltaTotals {
    /// Replaces the points of the delta metrics with totals, including those of idle series.
    pub(super) fn accumulate(&mut self, metrics: &mut MetricsByType, now: i64) {
        for (metric_type, metric) in metrics.iter_mut().filter(|(_, metric)| metric.is_delta) {
            let totals = self.0.entry(metric_type.clone()).or_default();
            for (key, points) in std::mem::take(&mut metric.series) {
                if !points.is_empty() {
                    totals.entry(key).or_default().add_points(points, now);
                }
            }
        }
        self.0.retain(|metric_type, totals| {
            totals.retain(|_, series| now - series.seen_at <= RETENTION);
            if let Some(metric) = metrics
                .get_mut(metric_type)
                .filter(|metric| metric.is_delta)
            {
                let samples = totals
                    .iter_mut()
                    .map(|(key, series)| (key.clone(), series.sample(now)));
                metric.series = samples.collect();
            }
            !totals.is_empty()
        });
    }
}

impl SeriesTotal {
    fn add_points(&mut self, mut points: SeriesPoints, now: i64) {
        self.seen_at = now;
        // A new total starts with the latest point, because a previous process may have counted the
        // others.
        while self.end == 0 && points.len() > 1 {
            points.pop_first();
        }
        for (end, point) in points.split_off(&(self.end + 1)) {
            let bounds = point.buckets.iter().map(|bucket| bucket.0);
            if bounds.eq(self.total.buckets.iter().map(|bucket| bucket.0)) {
                self.total.value += point.value;
                for (total, added) in self.total.buckets.iter_mut().zip(point.buckets) {
                    total.1 += added.1;
                }
            } else {
                self.total = point;
            }
            self.end = end;
            self.changed_at = now;
            // Backends reject a new value at a timestamp that was already exposed.
            self.timestamp = end.max(self.timestamp + 1);
        }
    }

    /// The timestamp of an idle series advances every minute, so that it does not become stale.
    fn sample(&mut self, now: i64) -> SeriesPoints {
        let idle = (now - self.changed_at) / MINUTE * MINUTE;
        self.timestamp = self.timestamp.max(self.end + idle);
        SeriesPoints::from([(self.timestamp, self.total.clone())])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::series::CloudMetric, *};

    #[test]
    fn each_point_counts_once_and_timestamps_advance() {
        let mut totals = DeltaTotals::default();
        let mut scrape = |now: i64, points: &[(i64, f64)]| {
            let points = points.iter().map(|&(minute, value)| {
                (
                    minute * MINUTE,
                    PointValue {
                        value,
                        buckets: Vec::new(),
                    },
                )
            });
            let mut metric = CloudMetric::new(&json!({"metricKind": "DELTA"}));
            metric.series.insert(SeriesKey::default(), points.collect());
            let mut metrics = MetricsByType::from([("m".to_owned(), metric)]);
            totals.accumulate(&mut metrics, now * MINUTE);
            let (time, point) = metrics["m"].series.values().next()?.last_key_value()?;
            Some((*time, point.value))
        };
        assert_eq!(scrape(3, &[(1, 9.0), (2, 1.0)]), Some((2 * MINUTE, 1.0)));
        assert_eq!(
            scrape(5, &[(2, 1.0), (3, 2.0), (4, 4.0)]),
            Some((4 * MINUTE, 7.0))
        );
        assert_eq!(scrape(7, &[]), Some((6 * MINUTE, 7.0)));
        assert_eq!(scrape(8, &[(5, 8.0)]), Some((6 * MINUTE + 1, 15.0)));
        assert_eq!(scrape(39, &[]), None);
    }
}
