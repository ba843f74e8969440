//! Adds deltas up by the Prometheus series that they become.
//!
//! Several OTLP streams can have the same labels, because most resource attributes are not labels.
//! With a total for each of them, the series would alternate between their values.

use hashbrown::HashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{AppliedDeltas, RunningTotals, STEP, SendRules};
use crate::attribute::write_string_attribute;
use crate::field::write_fixed64;
use crate::metric::{DataPoint, MetricKind};
use crate::prometheus::from_otlp::{DeltaSeries, native_histogram};
use crate::temporality::point::{ParsedPoint, TIME, copy_without};
use crate::temporality::undo_log::UndoLog;
use crate::temporality::{
    CUMULATIVE, Converted, INSTANCE_ATTRIBUTE, PointOutcome, convert, has_monotonic_deltas,
};

/// The label that [`INSTANCE_ATTRIBUTE`] becomes.
const INSTANCE_LABEL: &str = "collector_instance_id";

/// How far an out-of-order total may move into the future, in nanoseconds. The deltas of a
/// connector or of StatsD have the current time, and several can have the same.
const LEAD_MAX: u64 = 1000 * STEP;

impl RunningTotals {
    /// The drop reason of a delta that would spoil all later samples of its series.
    pub const INVALID_DELTA: &str = "invalid_sample";

    /// Replaces the deltas of monotonic sums and histograms with the totals of their `series`, which
    /// must be those of this body. Each total starts with a zero, and gets `instance` as its
    /// [`INSTANCE_ATTRIBUTE`] unless it has one. `now` is in Unix nanoseconds.
    pub fn convert_for_prometheus(
        &mut self,
        body: &[u8],
        series: &DeltaSeries,
        instance: &str,
        now: u64,
    ) -> (Converted, AppliedDeltas) {
        let mut remaining = HashMap::<u128, usize>::new();
        for hash in series.hashes() {
            *remaining.entry(hash).or_default() += 1;
        }

        let mut applied = AppliedDeltas(UndoLog::for_request(body));
        let add_delta = |delta: ParsedPoint<'_>, stream: &[u8]| {
            let Some(hash) = series.find(delta.encoded) else {
                return PointOutcome::Dropped(Self::INVALID_DELTA);
            };
            let remaining = remaining.entry(hash).or_insert(1);
            *remaining -= 1;
            if delta.has_value && !is_valid(delta.encoded) {
                return PointOutcome::Dropped(Self::INVALID_DELTA);
            }

            // Equal deltas of different streams are not retries.
            let source_hash = xxh3_64(stream) ^ self.source_hash;
            let rules = SendRules {
                hash: xxh3_64_with_seed(delta.encoded.bytes(), source_hash),
                starts_with_zero: true,
                is_followed: *remaining > 0,
                time_max: now.max(delta.time).saturating_add(LEAD_MAX),
            };
            let copy = copy_as_sample(delta, instance);
            let sample = DataPoint::new(delta.encoded.kind(), &copy);
            let (sample, _) = ParsedPoint::parse(sample, &mut Vec::new());
            let key = hash.to_le_bytes();
            match self.point(sample, &key, rules, (usize::MAX, now), &mut applied) {
                PointOutcome::Kept => PointOutcome::Changed(copy),
                PointOutcome::Patched { start, number } => {
                    let mut patched = copy.clone();
                    sample.patch(&mut patched, start, number);
                    PointOutcome::Changed(patched)
                }
                other => other,
            }
        };
        let converted = convert(body, Some(CUMULATIVE), has_monotonic_deltas, add_delta);
        (converted, applied)
    }
}

fn is_valid(delta: DataPoint<'_>) -> bool {
    match delta.kind() {
        MetricKind::ExponentialHistogram => native_histogram(delta.bytes()).is_some(),
        _ => delta
            .number()
            .is_none_or(|number| (0.0..f64::INFINITY).contains(&number)),
    }
}

/// Adds the instance, and truncates the timestamp, because a series has one sample per millisecond.
fn copy_as_sample(delta: ParsedPoint<'_>, instance: &str) -> Vec<u8> {
    let mut copy = copy_without(delta.encoded.bytes(), &[TIME]);
    write_fixed64(&mut copy, TIME, delta.time - delta.time % STEP);

    let mut attributes = delta.encoded.attributes();
    if !attributes.any(|attribute| matches!(attribute.key, INSTANCE_ATTRIBUTE | INSTANCE_LABEL)) {
        let number = delta.encoded.kind().attributes();
        write_string_attribute(&mut copy, number, INSTANCE_ATTRIBUTE, instance);
    }
    copy
}

#[cfg(test)]
mod tests;
