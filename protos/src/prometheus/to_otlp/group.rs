//! Groups the series of a histogram or summary into one data point.

use super::family::{NO_VALUE, OtlpType};
use super::write::{force_fixed64, nanoseconds, text_attribute, write_fixed64};
use super::{SCOPE_LABELS, SCOPE_PREFIX};
use crate::prometheus::histogram::{write_bytes, write_varint};
use crate::prometheus::{
    ExemplarView, Labels, NAME, SampleView, SeriesView, is_stale, parse_float,
};

/// Lengths of trace and span IDs.
const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;

/// A data point under construction.
pub(super) struct PointBuilder {
    /// Encoded.
    attributes: Vec<u8>,
    time: i64,
    start: i64,
    count: Option<f64>,
    sum: Option<f64>,
    /// Bucket bounds with cumulative counts, or quantiles with values.
    parts: Vec<(f64, f64)>,
    exemplars: Vec<u8>,
    samples: u64,
}

impl PointBuilder {
    pub(super) fn new(attributes: Vec<u8>, time: i64) -> Self {
        Self {
            attributes,
            time,
            start: 0,
            count: None,
            sum: None,
            parts: Vec::new(),
            exemplars: Vec::new(),
            samples: 0,
        }
    }

    pub(super) fn is(&self, attributes: &[u8], time: i64) -> bool {
        self.time == time && self.attributes == attributes
    }

    /// Adds a sample whose series name ends in `suffix`. Returns false if it does not fit.
    pub(super) fn add(
        &mut self,
        form: OtlpType,
        labels: Labels<'_>,
        suffix: &str,
        sample: SampleView,
        start: i64,
        series: Option<SeriesView<'_>>,
    ) -> bool {
        match suffix {
            "_sum" => self.sum = Some(sample.value),
            "_count" => self.count = Some(sample.value),
            _ => {
                let bound = form.bound_label().map_or("", |label| labels.get(label));
                let Some(bound) = parse_float(bound.as_bytes()) else {
                    return false;
                };
                self.parts.push((bound, sample.value));
            }
        }
        if start != 0 {
            self.start = start;
        }
        if let (Some(series), (_, number @ 1..)) = (series, form.fields()) {
            write_exemplars(&mut self.exemplars, number, series);
        }
        self.samples += 1;
        true
    }

    /// Encodes the point.
    ///
    /// # Errors
    /// Returns the number of samples if `_count` is missing.
    pub(super) fn finish(mut self, form: OtlpType) -> Result<Vec<u8>, u64> {
        let Some(count) = self.count else {
            return Err(self.samples);
        };
        self.parts.sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut point = std::mem::take(&mut self.attributes);
        write_fixed64(&mut point, 2, nanoseconds(self.start));
        write_fixed64(&mut point, 3, nanoseconds(self.time));

        let has_ended = is_stale(count) || self.sum.is_some_and(is_stale);
        if !has_ended {
            write_fixed64(&mut point, 4, count as u64);
            if let Some(sum) = self.sum {
                force_fixed64(&mut point, 5, sum.to_bits());
            }
        }
        match form {
            OtlpType::Summary => self.write_quantiles(&mut point, has_ended),
            _ => self.write_buckets(&mut point, count, has_ended),
        }

        if has_ended {
            let flags = if form == OtlpType::Summary { 8 } else { 10 };
            write_varint(&mut point, flags, NO_VALUE);
        }
        point.extend_from_slice(&self.exemplars);
        Ok(point)
    }

    fn write_quantiles(&self, point: &mut Vec<u8>, has_ended: bool) {
        for (quantile, value) in &self.parts {
            let mut message = Vec::with_capacity(18);
            write_fixed64(&mut message, 1, quantile.to_bits());
            if !has_ended {
                write_fixed64(&mut message, 2, value.to_bits());
            }
            write_bytes(point, 6, &message);
        }
    }

    /// Writes non-cumulative bucket counts. OTLP omits the `+Inf` bound.
    fn write_buckets(&self, point: &mut Vec<u8>, count: f64, has_ended: bool) {
        let finite = || {
            self.parts
                .iter()
                .filter(|(bound, _)| *bound < f64::INFINITY)
        };
        let mut counts = Vec::new();
        let mut bounds = Vec::new();
        let mut before = 0.0;
        let mut push = |upto: f64| {
            // The cast turns negative or NaN differences from inconsistent buckets into 0.
            let inside = if has_ended { 0.0 } else { upto - before };
            counts.extend_from_slice(&(inside as u64).to_le_bytes());
            before = upto;
        };

        for (bound, upto) in finite() {
            push(*upto);
            bounds.extend_from_slice(&bound.to_bits().to_le_bytes());
        }
        push(count);

        write_bytes(point, 6, &counts);
        if !bounds.is_empty() {
            write_bytes(point, 7, &bounds);
        }
    }
}

/// Encodes the labels that become point attributes.
pub(super) fn encode_attributes(labels: Labels<'_>, form: OtlpType) -> Vec<u8> {
    encode_attributes_except(labels, form, false)
}

/// Like [`encode_attributes`], but can omit the labels that became scope attributes.
pub(super) fn encode_attributes_except(
    labels: Labels<'_>,
    form: OtlpType,
    omits_scope_labels: bool,
) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(labels.encoded().len() + 32);
    let (number, _) = form.fields();
    for (name, value) in labels.iter() {
        let is_elsewhere = matches!(
            name,
            NAME | "job" | "instance" | "__scheme__" | "__metrics_path__" | "__type__" | "__unit__"
        ) || SCOPE_LABELS.contains(&name)
            || omits_scope_labels && name.starts_with(SCOPE_PREFIX)
            || form.bound_label() == Some(name);
        if !is_elsewhere && !value.is_empty() {
            text_attribute(&mut encoded, number, name, value);
        }
    }
    encoded
}

/// Appends the exemplars of a series as fields of a point.
pub(super) fn write_exemplars(point: &mut Vec<u8>, number: u32, series: SeriesView<'_>) {
    for exemplar in series.exemplars() {
        write_bytes(point, number, &encode_exemplar(exemplar));
    }
}

fn encode_exemplar(exemplar: ExemplarView<'_>) -> Vec<u8> {
    let mut message = Vec::new();
    write_fixed64(&mut message, 2, nanoseconds(exemplar.timestamp()));
    force_fixed64(&mut message, 3, exemplar.value().to_bits());
    for (name, value) in exemplar.labels() {
        let id = match name.to_ascii_lowercase().as_str() {
            "trace_id" => parse_id::<TRACE_ID_BYTES>(value).map(|id| (5, id.to_vec())),
            "span_id" => parse_id::<SPAN_ID_BYTES>(value).map(|id| (4, id.to_vec())),
            _ => None,
        };
        match id {
            Some((number, id)) => write_bytes(&mut message, number, &id),
            None => text_attribute(&mut message, 7, name, value),
        }
    }
    message
}

/// Parses a hexadecimal ID, padding short ones with leading zeros and truncating long ones.
fn parse_id<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let text = text.as_bytes();
    if text.len() % 2 == 1 {
        return None;
    }
    let mut id = [0; BYTES];
    let length = (text.len() / 2).min(BYTES);
    let target = id.get_mut(BYTES - length..)?;
    for (byte, digits) in target.iter_mut().zip(text.chunks_exact(2)) {
        let digit = |at: usize| char::from(*digits.get(at)?).to_digit(16);
        *byte = (digit(0)? << 4 | digit(1)?) as u8;
    }
    Some(id)
}
