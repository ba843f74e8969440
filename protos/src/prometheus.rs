//! Prometheus wire formats: exposition and remote write.
//!
//! A series is stored as its encoded labels: the sorted `labels` fields of a remote write 1.0
//! `TimeSeries`. Writing a sample for a known series is therefore little more than a copy:
//!
//! ```text
//!   scraped bytes ── Parser ──▶ Entry: raw series bytes, value, timestamp, exemplar
//!                                 │ looked up by the raw bytes; only if new: LabelSet ─▶ encoded
//!                                 ▼
//!   SeriesWriter ◀── encoded labels + sample         a write request in the internal format
//!        │
//!        ├─ unchanged ─▶ remote write 1.0
//!        └─ v2::Translator ─▶ remote write 2.0
//!
//!   received request ── accept ──▶ the internal format, without invalid series
//! ```
//!
//! The internal format is the 1.0 `WriteRequest` plus the fields that only 2.0 has
//! (`start_timestamp`). 1.0 receivers ignore those fields, requests merge by concatenation
//! ([`merge`](crate::merge)), and no information is lost.

mod accept;
mod edit;
mod exemplars;
pub mod exposition;
mod families;
mod float;
pub mod from_otlp;
mod histogram;
mod index;
mod kind;
mod label_editor;
mod labels;
pub mod messages;
mod native;
mod spans;
mod split;
mod symbols;
#[cfg(test)]
mod tests;
pub mod to_otlp;
mod translate;
mod view;
mod write;

pub use accept::{Accepted, Version, Written, accept, accept_indexed, check_write, resolved_size};
pub use edit::{Edit, edit, edit_labels};
pub use families::{Families, Family};
pub use float::{format_float, parse_float};
pub use histogram::{HistogramError, check_histogram};
pub use index::{SeriesIndex, SeriesSummary};
pub use kind::MetricKind;
pub use label_editor::{LabelBuffers, LabelEditor};
pub use labels::{DuplicateLabelError, LabelSet, Labels};
pub use native::{coarser, count_buckets, from_classic, schema_of, without_observations};
pub use split::{UpTo, select, series_hashes, split_points, up_to, without_metadata};
pub use translate::{Translator, families_of};
pub use view::{ExemplarView, HistogramView, SampleView, SeriesView, metadata, series};
pub use write::{Metadata, Parts, SeriesParts, SeriesWriter};

/// The staleness marker. It is a NaN, so it must be copied and compared as bits.
pub const STALE_NAN: u64 = 0x7ff0_0000_0000_0002;

/// A native histogram staleness marker (a stale sum), encoded for remote write without timestamps.
pub const STALE_HISTOGRAM: [u8; 13] = {
    let bits = STALE_NAN.to_le_bytes();
    [
        0x08, 0, 0x19, bits[0], bits[1], bits[2], bits[3], bits[4], bits[5], bits[6], bits[7],
        0x30, 0,
    ]
};

/// The canonical NaN for ordinary sample values.
pub const NORMAL_NAN: u64 = 0x7ff8_0000_0000_0001;

/// The metric name label.
pub const NAME: &str = "__name__";

/// Whether a value is the staleness marker.
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN
}
