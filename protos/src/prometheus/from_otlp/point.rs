//! Converts one data point to one or more series.

use super::exemplar::{self, EncodedExemplar};
use super::{Converter, OutputLimitError, ResourceContext};
use crate::field::{self, Fields, Value};
use crate::prometheus::histogram::fixed64s;
use crate::prometheus::{STALE_HISTOGRAM, STALE_NAN, without_observations};
use crate::{DataPoint, MetricKind as Kind};

/// The "no recorded value" flag.
const NO_VALUE: u32 = 1;

/// The timestamps of a data point.
#[derive(Clone, Copy)]
struct PointTimes {
    /// Unix milliseconds.
    time: i64,
    start: Option<i64>,
    /// Whether the point is a staleness marker.
    is_stale: bool,
}

impl PointTimes {
    fn of(point: DataPoint<'_>) -> Self {
        let milliseconds = |nanoseconds: u64| (nanoseconds / 1_000_000) as i64;
        let flags_number = match point.kind() {
            Kind::Gauge | Kind::Sum | Kind::Summary => 8,
            Kind::Histogram | Kind::ExponentialHistogram => 10,
        };
        let (mut start, mut time, mut flags) = (0, 0, 0);
        for field in point.fields() {
            match (field.number, field.value) {
                (2, Value::Fixed64(nanoseconds)) => start = milliseconds(nanoseconds),
                (3, Value::Fixed64(nanoseconds)) => time = milliseconds(nanoseconds),
                (number, Value::Varint(bits)) if number == flags_number => flags = bits as u32,
                _ => {}
            }
        }
        Self {
            time,
            start: (0 < start && start < time).then_some(start),
            is_stale: flags & NO_VALUE != 0,
        }
    }

    fn without_start(self) -> Self {
        Self {
            start: None,
            ..self
        }
    }
}

impl Converter {
    /// Encodes the labels that all series of a point have.
    fn label_point<'a>(&mut self, request: &mut ResourceContext<'a, '_>, point: DataPoint<'a>) {
        let bound_name = match point.kind() {
            Kind::Summary => "quantile",
            _ => "le",
        };
        let (buffer, labels) = (&mut request.point_attributes, &mut self.point_labels);
        if !request.options.resource_labels
            && self
                .label_orders
                .encode(point, &self.shared, bound_name, buffer, labels)
        {
            return;
        }
        self.set.clear();
        for (name, value) in &self.shared {
            self.set.push(name, value);
        }
        let of_resource = request.attributes.iter().cloned();
        if request.options.resource_labels {
            self.add(point.attributes().chain(of_resource))
        } else {
            self.add(point.attributes())
        }
        self.point_labels.reset(&self.set, bound_name);
    }

    /// Writes the series of a point.
    pub(super) fn point<'a>(
        &mut self,
        request: &mut ResourceContext<'a, '_>,
        is_monotonic: bool,
        name: &str,
        point: DataPoint<'a>,
    ) -> Result<(), OutputLimitError> {
        self.label_point(request, point);
        let times = PointTimes::of(point);
        self.record_time(times.time);
        match point.kind() {
            Kind::Gauge => self.number(request, name, value(point), times.without_start(), &[]),
            Kind::Sum if !is_monotonic => {
                self.number(request, name, value(point), times.without_start(), &[])
            }
            Kind::Sum => {
                let exemplars = self.exemplars(point, 5, times);
                self.number(request, name, value(point), times, &exemplars)
            }
            Kind::Histogram if request.options.custom_buckets => {
                self.native.clear();
                let is_good = self.buckets.custom(point.bytes(), &mut self.native);
                self.histogram(request, name, is_good, (point, 8), times)
            }
            Kind::Histogram => self.classic(request, name, point, times),
            Kind::ExponentialHistogram => {
                self.native.clear();
                let is_good = self.buckets.exponential(point.bytes(), &mut self.native);
                self.histogram(request, name, is_good, (point, 11), times)
            }
            Kind::Summary => self.summary(request, name, point, times),
        }
    }

    fn exemplars(
        &mut self,
        point: DataPoint<'_>,
        number: u32,
        times: PointTimes,
    ) -> Vec<EncodedExemplar> {
        exemplar::of_point(point.bytes(), number, times.time, &mut self.exemplar)
    }

    /// Writes a float sample.
    fn number(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        name: &str,
        value: f64,
        times: PointTimes,
        exemplars: &[EncodedExemplar],
    ) -> Result<(), OutputLimitError> {
        self.encode(name)?;
        let value = if times.is_stale {
            f64::from_bits(STALE_NAN)
        } else {
            value
        };
        let zero = self.begins(request, times);
        if zero.is_none() && exemplars.is_empty() {
            self.writer
                .sample(&self.labels, value, times.time, times.start);
            return Ok(());
        }
        let mut parts = self.writer.begin(&self.labels);
        if let Some(start) = zero {
            parts = parts.sample(0.0, start, None);
        }
        parts = parts.sample(value, times.time, times.start);
        for exemplar in exemplars {
            parts = parts.exemplar(&exemplar.labels, exemplar.value, exemplar.time);
        }
        parts.finish();
        Ok(())
    }

    /// Returns the start time if a zero sample should be written there.
    fn begins(&mut self, request: &mut ResourceContext<'_, '_>, times: PointTimes) -> Option<i64> {
        let start = times.start?;
        let begins = request.state.begins(&self.labels, start);
        begins.then_some(start)
    }

    /// Writes the converted native histogram or a staleness marker.
    fn histogram(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        name: &str,
        is_good: bool,
        (point, exemplars): (DataPoint<'_>, u32),
        times: PointTimes,
    ) -> Result<(), OutputLimitError> {
        if !is_good && !times.is_stale {
            self.dropped.histogram += 1;
            return Ok(());
        }
        self.encode(name)?;
        let exemplars = self.exemplars(point, exemplars, times);
        let zero = self.begins(request, times).filter(|_| !times.is_stale);
        let mut parts = self.writer.begin(&self.labels);
        if let Some(start) = zero {
            let empty = without_observations(&self.native);
            parts = parts.histogram(&empty, start, None);
        }
        let encoded: &[u8] = if times.is_stale {
            &STALE_HISTOGRAM[..]
        } else {
            &self.native
        };
        parts = parts.histogram(encoded, times.time, times.start);
        for exemplar in &exemplars {
            parts = parts.exemplar(&exemplar.labels, exemplar.value, exemplar.time);
        }
        parts.finish();
        Ok(())
    }

    /// Writes the classic series of an explicit-bucket histogram.
    fn classic(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        name: &str,
        point: DataPoint<'_>,
        times: PointTimes,
    ) -> Result<(), OutputLimitError> {
        let bytes = point.bytes();
        let count = field::fixed64(bytes, 4) as f64;
        if Fields::new(bytes).any(|found| found.number == 5) {
            let sum = f64::from_bits(field::fixed64(bytes, 5));
            self.number(request, &[name, "_sum"].concat(), sum, times, &[])?;
        }
        self.number(request, &[name, "_count"].concat(), count, times, &[])?;
        let mut exemplars = self.exemplars(point, 8, times);
        exemplars.sort_by(|a, b| a.value.total_cmp(&b.value));
        let mut exemplars = &mut exemplars[..];
        let mut buckets: Vec<(f64, u64)> = fixed64s(bytes, 7)
            .map(f64::from_bits)
            .zip(fixed64s(bytes, 6))
            .filter(|(bound, _)| bound.is_finite())
            .collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        // Equal bounds would give one series two values for the same timestamp.
        buckets.dedup_by(|later, earlier| {
            let is_equal = later.0 == earlier.0;
            if is_equal {
                earlier.1 = earlier.1.wrapping_add(later.1);
            }
            is_equal
        });
        let name = [name, "_bucket"].concat();
        let mut below = 0u64;
        for (index, (bound, count)) in buckets.into_iter().enumerate() {
            below = below.wrapping_add(count);
            let split = exemplars.partition_point(|exemplar| exemplar.value <= bound);
            let (inside, rest) = exemplars.split_at_mut(split);
            exemplars = rest;
            // Backends reject an exemplar that follows a newer one of its series.
            inside.sort_by_key(|exemplar| exemplar.time);
            self.point_labels.set_bound(index, bound);
            self.number(request, &name, below as f64, times, inside)?;
        }
        exemplars.sort_by_key(|exemplar| exemplar.time);
        self.point_labels.set_infinite_bound();
        self.number(request, &name, count, times, exemplars)
    }

    fn summary(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        name: &str,
        point: DataPoint<'_>,
        times: PointTimes,
    ) -> Result<(), OutputLimitError> {
        let bytes = point.bytes();
        let sum = f64::from_bits(field::fixed64(bytes, 5));
        let count = field::fixed64(bytes, 4) as f64;
        self.number(request, &format!("{name}_sum"), sum, times, &[])?;
        self.number(request, &format!("{name}_count"), count, times, &[])?;
        for (index, quantile) in field::all(bytes, 6).enumerate() {
            let value = f64::from_bits(field::fixed64(quantile, 2));
            let quantile = f64::from_bits(field::fixed64(quantile, 1));
            self.point_labels.set_bound(index, quantile);
            self.number(request, name, value, times.without_start(), &[])?;
        }
        Ok(())
    }
}

/// The value of a number data point.
fn value(point: DataPoint<'_>) -> f64 {
    point
        .fields()
        .fold(0.0, |last, found| match (found.number, found.value) {
            (4, Value::Fixed64(bits)) => f64::from_bits(bits),
            (6, Value::Fixed64(integer)) => integer as i64 as f64,
            _ => last,
        })
}
