//! One output series of a group.

use std::mem;

use protos::prometheus::{ExemplarView, STALE_NAN, SeriesWriter};
use serde::{Deserialize, Serialize};

use super::LOOKBACK;
use crate::{
    Flush,
    entry::Member,
    labels::{has_output_label, write_label, write_with_output_label},
    native::{INTEGER_MAX, NativeHistogram},
};

/// Estimated memory of one bucket of a native histogram.
const BUCKET_BYTES: usize = 32;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Output {
    pub(super) member: Member,
    /// The labels as the first input spelled them, so that queries for `le="1"` keep working.
    pub(super) labels: Box<[u8]>,
    /// The sum of all increases.
    pub(super) total: f64,
    native: Option<Box<NativeTotal>>,
    /// The timestamp of the first sample in the open window.
    pub(super) first_sample: Option<i64>,
    /// Whether the open window has a staleness marker.
    pub(super) has_lost_input: bool,
    status: OutputStatus,
    /// The encoded labels and value of an exemplar that has not been emitted.
    exemplar: Option<(Box<[u8]>, f64)>,
    exemplar_time: i64,
}

/// What the backend has last received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum OutputStatus {
    New,
    Live,
    Stale,
}

#[derive(Debug, Serialize, Deserialize)]
struct NativeTotal {
    histogram: NativeHistogram,
    /// When an input last had the same layout.
    updated: i64,
}

impl Output {
    pub(super) fn new(member: Member, labels: &[u8]) -> Self {
        Self {
            member,
            labels: labels.into(),
            total: 0.0,
            native: None,
            first_sample: None,
            has_lost_input: false,
            status: OutputStatus::New,
            exemplar: None,
            exemplar_time: 0,
        }
    }

    pub(super) fn is_live(&self) -> bool {
        self.status == OutputStatus::Live
    }

    /// Whether the backend has no total that this one continues.
    pub(super) fn is_new(&self) -> bool {
        self.status == OutputStatus::New
    }

    /// Whether it has the [label that distinguishes it](crate::labels::OUTPUT_LABEL) from an input.
    pub(super) fn has_label(&self) -> bool {
        has_output_label(&self.labels)
    }

    /// Adds that label to an output that [is new](Self::is_new).
    pub(super) fn add_label(&mut self) {
        if !self.has_label() {
            let mut labels = Vec::new();
            write_with_output_label(&mut labels, &self.labels);
            self.labels = labels.into();
        }
    }

    /// Adds that label between two windows, which starts another series.
    pub(super) fn restart_with_label(&mut self) {
        self.add_label();
        self.total = 0.0;
        if let Some(total) = &mut self.native {
            total.histogram = total.histogram.emptied();
        }
        self.status = OutputStatus::New;
    }

    pub(super) fn estimate_bytes(&self) -> usize {
        let buckets = self
            .native
            .as_ref()
            .map_or(0, |total| total.histogram.bucket_count());
        size_of::<Self>() + self.labels.len() + buckets * BUCKET_BYTES
    }

    pub(super) fn offer_exemplar(&mut self, exemplar: ExemplarView<'_>) {
        if exemplar.timestamp() > self.exemplar_time {
            let mut labels = Vec::new();
            for (name, value) in exemplar.labels() {
                write_label(&mut labels, name.as_bytes(), value.as_bytes());
            }
            self.exemplar = Some((labels.into(), exemplar.value()));
            self.exemplar_time = exemplar.timestamp();
        }
    }

    /// Moves its times back to `time`.
    pub(super) fn rewind(&mut self, time: i64) {
        self.first_sample = self.first_sample.map(|first| first.min(time));
        self.exemplar_time = self.exemplar_time.min(time);
        if let Some(total) = &mut self.native {
            total.updated = total.updated.min(time);
        }
    }

    /// A total restarts when no live input has its layout, so that it regains its resolution. Until
    /// then, it ignores inputs with the other kind of buckets.
    pub(super) fn add_native(&mut self, increase: NativeHistogram, time: i64, flush: &mut Flush) {
        let total = self.native.get_or_insert_with(|| {
            Box::new(NativeTotal {
                histogram: increase.emptied(),
                updated: time,
            })
        });
        if !total.histogram.has_same_bounds(&increase) {
            flush.report_mixed_layouts(&self.labels);
        }

        let layout = increase.emptied();
        let is_outdated =
            time - total.updated >= LOOKBACK && !total.histogram.has_same_layout(&layout);
        // Later in a window, a restart would lose increases.
        if is_outdated && self.first_sample.is_none() {
            total.histogram = layout.clone();
            self.status = OutputStatus::New;
        }

        if total.histogram.is_compatible(&layout) {
            total.histogram.add(increase);
        }
        if total.histogram.has_same_layout(&layout) {
            total.updated = total.updated.max(time);
        }
    }

    /// Emits a gauge's window. `value` is `None` if no input is live.
    pub(super) fn emit_gauge(&mut self, value: Option<f64>, end: i64, writer: &mut SeriesWriter) {
        match value {
            Some(value) => self.write_value(value, end, writer),
            None => self.mark_stale(end, writer),
        }
    }

    /// Emits the total of a counter or histogram for the window from `start` to `end`.
    pub(super) fn emit_total(
        &mut self,
        has_live_input: bool,
        start: i64,
        end: i64,
        writer: &mut SeriesWriter,
    ) {
        let first_sample = self.first_sample.take();
        let has_lost_input = mem::take(&mut self.has_lost_input);

        if let (OutputStatus::New, Some(time)) = (self.status, first_sample) {
            // The zero makes the first increase visible, and separates this total from one that a
            // crash has lost. The first millisecond may hold that total's staleness marker.
            self.write_zero(time.clamp(start + 2, end - 1), writer);
        }
        if has_live_input || first_sample.is_some() {
            self.write_value(self.total, end, writer);
        }
        if !has_live_input && (has_lost_input || first_sample.is_none()) {
            self.mark_stale(end + 1, writer);
        }
        self.restart_if_imprecise();
    }

    /// Small increases would be rounded away indefinitely.
    fn restart_if_imprecise(&mut self) {
        match &mut self.native {
            Some(total) if total.histogram.count() >= INTEGER_MAX => {
                total.histogram = total.histogram.emptied()
            }
            None if self.total.abs() >= INTEGER_MAX => self.total = 0.0,
            _ => return,
        }
        self.status = OutputStatus::New;
    }

    fn write_zero(&self, time: i64, writer: &mut SeriesWriter) {
        match &self.native {
            Some(total) => writer
                .begin(&self.labels)
                .histogram(&total.histogram.emptied().encode(), time, None)
                .finish(),
            None => writer.sample(&self.labels, 0.0, time, None),
        }
    }

    fn write_value(&mut self, value: f64, time: i64, writer: &mut SeriesWriter) {
        let mut series = writer.begin(&self.labels);
        series = match &self.native {
            Some(total) => series.histogram(&total.histogram.encode(), time, None),
            None => series.sample(value, time, None),
        };
        if let Some((labels, value)) = self.exemplar.take() {
            series = series.exemplar(&labels, value, self.exemplar_time);
        }
        series.finish();
        self.status = OutputStatus::Live;
    }

    /// Ends a series that is too old to need a staleness marker.
    pub(super) fn expire(&mut self) {
        if self.is_live() {
            self.status = OutputStatus::Stale;
        }
    }

    pub(super) fn mark_stale(&mut self, time: i64, writer: &mut SeriesWriter) {
        if self.status == OutputStatus::Live {
            writer.sample(&self.labels, f64::from_bits(STALE_NAN), time, None);
            self.status = OutputStatus::Stale;
        }
    }
}
