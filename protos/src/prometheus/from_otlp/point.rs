//! Converts one data point to one or more series.

use super::exemplar::{self, EncodedExemplar};
use super::point_fields::{PointFields, PointTimes};
use super::{Converter, FIXED_LABELS, OutputLimitError, ResourceContext};
use crate::field;
use crate::prometheus::histogram::fixed64s;
use crate::prometheus::{STALE_HISTOGRAM, STALE_NAN, without_observations};
use crate::{DataPoint, MetricKind as Kind};

/// Enough for the SDKs' default histograms.
const USUAL_BUCKETS: usize = 16;

/// Field numbers of `HistogramDataPoint`.
const BUCKET_COUNTS: u32 = 6;
const EXPLICIT_BOUNDS: u32 = 7;

/// Field number of `SummaryDataPoint`.
const QUANTILE_VALUES: u32 = 6;

/// Field numbers of `SummaryDataPoint.ValueAtQuantile`.
const QUANTILE: u32 = 1;
const VALUE: u32 = 2;

impl Converter {
    /// Encodes the labels that all series of a point have.
    pub(super) fn label_point<'a>(
        &mut self,
        request: &ResourceContext<'a, '_>,
        point: DataPoint<'a>,
    ) {
        let bound_name = match point.kind() {
            Kind::Summary => "quantile",
            _ => "le",
        };
        let attributes = &request.point_attributes;
        let labels = &mut self.point_labels;
        // The cache identifies the shared labels by their number, which scope attributes defeat.
        if !request.options.resource_labels
            && self.shared.len() <= FIXED_LABELS
            && self
                .label_orders
                .encode(&self.shared, bound_name, attributes, labels)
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
        let (fields, attributes) = PointFields::read(point, &mut request.point_attributes);
        let PointFields { times, value, .. } = fields;
        // Consecutive metrics often describe the same object, such as the fields of an Influx line.
        let current = Some((point.kind(), times.time, attributes));
        if request.previous_point == current {
            self.point_labels.clear_bound();
        } else {
            request.previous_point = current;
            self.label_point(request, point);
            self.record_time(times.time);
        }

        match point.kind() {
            Kind::Sum if is_monotonic => {
                let exemplars = self.exemplars(point, fields);
                self.number(request, value, times, &exemplars)
            }
            Kind::Gauge | Kind::Sum => self.number(request, value, times.without_start(), &[]),
            Kind::Histogram if request.options.custom_buckets => {
                self.native.clear();
                let is_valid = self.buckets.custom(point.bytes(), &mut self.native);
                self.histogram(request, is_valid, point, fields)
            }
            Kind::Histogram => self.classic(request, name, point, fields),
            Kind::ExponentialHistogram => {
                self.native.clear();
                let is_valid = self.buckets.exponential(point.bytes(), &mut self.native);
                self.histogram(request, is_valid, point, fields)
            }
            Kind::Summary => self.summary(request, name, point, fields),
        }
    }

    #[inline]
    fn exemplars(&mut self, point: DataPoint<'_>, fields: PointFields) -> Vec<EncodedExemplar> {
        fields.exemplars.map_or_else(Vec::new, |number| {
            exemplar::read_all(point.bytes(), number, fields.times.time, &mut self.exemplar)
        })
    }

    fn set_suffixed_name(&mut self, name: &str, suffix: &str) {
        self.text.clear();
        self.text.extend([name, suffix]);
        self.point_labels.set_name(&self.text);
    }

    /// Writes a float sample.
    fn number(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        value: f64,
        times: PointTimes,
        exemplars: &[EncodedExemplar],
    ) -> Result<(), OutputLimitError> {
        let value = if times.is_stale {
            f64::from_bits(STALE_NAN)
        } else {
            value
        };
        if exemplars.is_empty() && !request.tracks_starts {
            let labels = self.point_labels.slices();
            self.check_limit(labels.iter().map(|slice| slice.len()).sum())?;
            self.writer
                .sample_of_slices(labels, value, times.time, times.start);
            return Ok(());
        }

        self.encode()?;
        let zero = self.begins(request, times);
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
        is_valid: bool,
        point: DataPoint<'_>,
        fields: PointFields,
    ) -> Result<(), OutputLimitError> {
        let times = fields.times;
        if !is_valid && !times.is_stale {
            self.dropped.histogram += 1;
            return Ok(());
        }

        self.encode()?;
        let exemplars = self.exemplars(point, fields);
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
        fields: PointFields,
    ) -> Result<(), OutputLimitError> {
        let bytes = point.bytes();
        let times = fields.times;
        let count = fields.value;
        if let Some(sum) = fields.sum {
            self.set_suffixed_name(name, "_sum");
            self.number(request, sum, times, &[])?;
        }
        self.set_suffixed_name(name, "_count");
        self.number(request, count, times, &[])?;

        let mut exemplars = self.exemplars(point, fields);
        exemplars.sort_by(|a, b| a.value.total_cmp(&b.value));
        let mut exemplars = &mut exemplars[..];

        let mut buckets: Vec<(f64, u64)> = Vec::with_capacity(USUAL_BUCKETS);
        let all = fixed64s(bytes, EXPLICIT_BOUNDS)
            .map(f64::from_bits)
            .zip(fixed64s(bytes, BUCKET_COUNTS));
        buckets.extend(all.filter(|(bound, _)| bound.is_finite()));
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        // Equal bounds would give one series two values for the same timestamp.
        buckets.dedup_by(|later, earlier| {
            let is_equal = later.0 == earlier.0;
            if is_equal {
                earlier.1 = earlier.1.wrapping_add(later.1);
            }
            is_equal
        });

        self.set_suffixed_name(name, "_bucket");
        let mut below = 0u64;
        for (index, (bound, count)) in buckets.into_iter().enumerate() {
            below = below.wrapping_add(count);
            let split = exemplars.partition_point(|exemplar| exemplar.value <= bound);
            let (inside, rest) = exemplars.split_at_mut(split);
            exemplars = rest;
            // Backends reject an exemplar that follows a newer one of its series.
            inside.sort_by_key(|exemplar| exemplar.time);
            self.point_labels.set_bound(index, bound);
            self.number(request, below as f64, times, inside)?;
        }

        exemplars.sort_by_key(|exemplar| exemplar.time);
        self.point_labels.set_infinite_bound();
        self.number(request, count, times, exemplars)
    }

    fn summary(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        name: &str,
        point: DataPoint<'_>,
        fields: PointFields,
    ) -> Result<(), OutputLimitError> {
        let bytes = point.bytes();
        let times = fields.times;
        self.set_suffixed_name(name, "_sum");
        self.number(request, fields.sum.unwrap_or_default(), times, &[])?;
        self.set_suffixed_name(name, "_count");
        self.number(request, fields.value, times, &[])?;
        self.point_labels.set_name(name);
        for (index, quantile) in field::all(bytes, QUANTILE_VALUES).enumerate() {
            let value = f64::from_bits(field::fixed64(quantile, VALUE));
            let quantile = f64::from_bits(field::fixed64(quantile, QUANTILE));
            self.point_labels.set_bound(index, quantile);
            self.number(request, value, times.without_start(), &[])?;
        }
        Ok(())
    }
}
