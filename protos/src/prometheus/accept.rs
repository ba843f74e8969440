//! Validates incoming remote write requests and converts them to the internal format.
//!
//! A valid 1.0 request is left unchanged, so the caller can keep its compressed form. As in
//! Prometheus, unsorted labels, empty label values and exemplars sent as separate series are
//! repaired. Other invalid series are dropped and counted, as the 2.0 specification requires.

mod plain;
mod v2;
mod wire;

pub use v2::resolved_size;

use std::ops::AddAssign;

use super::edit::labels_len;
use super::exemplars::join_exemplars;
use super::histogram::{check_histogram, write_bytes};
use super::labels::{LabelSet, pair};
use super::translate::format_labels;
use super::{NAME, SeriesIndex, SeriesView};
use crate::check::check_message;
use crate::field::{self, Fields, Value};
use crate::schema::MessageName;
use crate::{Budget, Counts, WireError};
use plain::PlainSeries;
use wire::{FieldValidator, check_structure};

/// Maximum length of a rejection message, which goes to the client and the log.
const MESSAGE_BYTES: usize = 300;

/// A version of remote write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// `prometheus.WriteRequest`.
    V1,
    /// `io.prometheus.write.v2.Request`.
    V2,
}

impl Version {
    fn request(self) -> MessageName {
        match self {
            Self::V1 => MessageName::WriteRequest,
            Self::V2 => MessageName::WriteRequestV2,
        }
    }
}

/// Counts of a request's contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Float samples.
    pub samples: u64,
    /// Native histogram samples.
    pub histograms: u64,
    /// Samples with a start timestamp, which only remote write 2.0 can carry.
    pub starts: u64,
    /// Exemplars.
    pub exemplars: u64,
    /// Metric metadata entries.
    pub metadata: u64,
}

impl AddAssign for Written {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.starts += other.starts;
        self.exemplars += other.exemplars;
        self.metadata += other.metadata;
    }
}

/// The outcome of accepting a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// What was accepted.
    pub written: Written,
    /// Number of rejected samples and histograms.
    pub rejected: u64,
    /// Why the first one was rejected, as a message for the client.
    pub reason: Option<String>,
    /// The request in the internal format, or `None` if the original already is.
    pub body: Option<Vec<u8>>,
}

/// Validates `body` and counts its contents. Samples and histograms count as items, and series as
/// resources.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn check_write(version: Version, body: &[u8], budget: &Budget) -> Result<Counts, WireError> {
    check_message(version.request(), body, budget)
}

/// Validates a request as [`check_write`] does, and each of its series. Invalid UTF-8 rejects only the
/// affected series.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`; nothing is accepted then.
pub fn accept(version: Version, body: &[u8], budget: &Budget) -> Result<Accepted, WireError> {
    accept_indexed(version, body, budget).map(|(accepted, _)| accepted)
}

/// Like [`accept`], and also returns the index of the accepted series. A 1.0 request of valid float
/// samples is read only once.
///
/// # Errors
/// As [`accept`].
pub fn accept_indexed(
    version: Version,
    body: &[u8],
    budget: &Budget,
) -> Result<(Accepted, SeriesIndex), WireError> {
    let mut index = SeriesIndex::default();
    let mut accepted = match version {
        Version::V1 => accept_v1(body, budget, &mut index)?,
        Version::V2 => v2::accept(
            body,
            check_structure(version, body, budget)?.resources as usize,
        ),
    };
    if accepted.written.exemplars > 0
        && let Some(joined) = join_exemplars(accepted.body.as_deref().unwrap_or(body))
    {
        accepted.body = Some(joined);
    }
    if let Some(rewritten) = &accepted.body {
        index = SeriesIndex::new(rewritten);
    }
    Ok((accepted, index))
}

/// Why a series is invalid.
#[derive(Clone, Debug)]
enum SeriesError {
    NoName,
    Empty,
    Text,
    Duplicate(String),
    Reference,
    Histogram(&'static str),
    EmptyLabelName,
}

impl SeriesError {
    /// Formats the error with the series' labels.
    fn message(&self, series: &[u8]) -> String {
        let problem = match self {
            Self::NoName => "the series has no name".to_owned(),
            Self::Empty => "the series has neither samples nor histograms".to_owned(),
            Self::Text => "a label is not UTF-8".to_owned(),
            Self::Duplicate(name) => format!("duplicate label {name:?}"),
            Self::Reference => {
                "a symbol reference is out of range, or a label has no value".to_owned()
            }
            Self::Histogram(problem) => format!("native histogram: {problem}"),
            Self::EmptyLabelName => "a label has no name".to_owned(),
        };
        let labels = &series[..labels_len(series)];
        let mut message = format!("{problem}: {}", format_labels(labels));
        if message.len() > MESSAGE_BYTES {
            let end = message.floor_char_boundary(MESSAGE_BYTES);
            message.truncate(end);
            message.push_str("...");
        }
        message
    }
}

impl Accepted {
    fn reject(&mut self, items: u64, error: &SeriesError, series: &[u8]) {
        self.rejected += items;
        self.reason.get_or_insert_with(|| error.message(series));
    }
}

/// The result of inspecting a series' labels.
enum LabelOrder {
    /// The labels are canonical.
    Good,
    /// The labels are unsorted, have empty values, or follow samples.
    Careless,
}

/// Accepts a 1.0 request, and adds the fields that need no repair to `index`.
fn accept_v1(body: &[u8], budget: &Budget, index: &mut SeriesIndex) -> Result<Accepted, WireError> {
    let mut accepted = Accepted::default();
    let mut validator = FieldValidator::new(body, budget);
    let mut set = LabelSet::new();
    // Copying starts only at the first series that has to change.
    let mut writer: Option<Vec<u8>> = None;
    let mut fields = Fields::new(body);
    let mut at = 0;

    while let Some(field) = fields.next() {
        let start = std::mem::replace(&mut at, fields.offset());
        if let (1, Value::Bytes(series)) = (field.number, field.value)
            && let Some(series) = PlainSeries::read(series)
        {
            validator.add_plain(&series, field.raw.len())?;
            index.hashes.push(SeriesIndex::hash_of(series.labels));
            index.summary.append(&series.summary);
            if let Some(out) = &mut writer {
                out.extend_from_slice(field.raw);
            }
            continue;
        }

        let is_text = validator.check(&field)?;
        let keep = match (field.number, field.value) {
            (1, Value::Bytes(series)) => {
                let written = count_v1(series);
                let label_order = if is_text {
                    check_labels(series)
                } else {
                    Err(SeriesError::Text)
                };
                match (
                    label_order,
                    field::all(series, 4).try_for_each(validate_histogram),
                ) {
                    // Empty series are legal in 1.0 but carry nothing.
                    _ if written == Written::default() => false,
                    (Ok(LabelOrder::Good), Ok(())) => {
                        let (labels, series) = SeriesView { message: series }.split_labels();
                        index.add_series(SeriesIndex::hash_of(labels), series);
                        true
                    }
                    (Ok(LabelOrder::Careless), Ok(())) => {
                        let out = writer.get_or_insert_with(|| body[..start].to_vec());
                        match write_canonical(series, &mut set, out) {
                            Ok(()) => accepted.written += written,
                            Err(error) => {
                                accepted.reject(written.items(), &error, series);
                            }
                        }
                        continue;
                    }
                    (Err(error), _) | (_, Err(error)) => {
                        accepted.reject(written.items(), &error, series);
                        false
                    }
                }
            }
            (3, Value::Bytes(_)) if is_text => {
                index.summary.written.metadata += 1;
                true
            }
            _ => false,
        };

        match (&mut writer, keep) {
            (Some(out), true) => out.extend_from_slice(field.raw),
            (None, false) => writer = Some(body[..start].to_vec()),
            _ => {}
        }
    }

    validator.finish(at)?;
    accepted.written += index.summary.written;
    accepted.body = writer;
    Ok(accepted)
}

impl Written {
    /// Samples and histograms.
    #[inline]
    pub fn items(&self) -> u64 {
        self.samples + self.histograms
    }

    /// Counts an encoded float sample.
    #[inline]
    pub(super) fn add_sample(&mut self, sample: &[u8]) {
        self.samples += 1;
        self.starts += u64::from(field::varint(sample, 3) != 0);
    }

    /// Counts an encoded histogram.
    pub(super) fn add_histogram(&mut self, histogram: &[u8]) {
        self.histograms += 1;
        self.starts += u64::from(field::varint(histogram, 17) != 0);
    }
}

/// Counts the contents of an encoded 1.0 series.
pub(super) fn count_v1(series: &[u8]) -> Written {
    let mut written = Written::default();
    for field in Fields::new(series) {
        match (field.number, field.value) {
            (2, Value::Bytes(sample)) => written.add_sample(sample),
            (3, _) => written.exemplars += 1,
            (4, Value::Bytes(histogram)) => written.add_histogram(histogram),
            _ => {}
        }
    }
    written
}

/// Checks the labels of a 1.0 series.
fn check_labels(series: &[u8]) -> Result<LabelOrder, SeriesError> {
    let mut order = LabelOrder::Good;
    let mut before: &[u8] = &[];
    let mut named = false;
    let mut are_first = true;

    for field in Fields::new(series) {
        if field.number != 1 {
            are_first = false;
            continue;
        }
        let Some((name, value)) = field.value.bytes().map(field::pair) else {
            continue;
        };
        if name.is_empty() {
            return Err(SeriesError::EmptyLabelName);
        }
        if name == before {
            return Err(SeriesError::Duplicate(field::utf8(name).to_owned()));
        }
        if name < before || value.is_empty() || !are_first {
            order = LabelOrder::Careless;
        }
        named |= name == NAME.as_bytes() && !value.is_empty();
        before = name;
    }

    if named {
        Ok(order)
    } else {
        Err(SeriesError::NoName)
    }
}

fn validate_histogram(histogram: &[u8]) -> Result<(), SeriesError> {
    check_histogram(histogram).map_err(|error| SeriesError::Histogram(error.as_str()))
}

/// Appends a 1.0 series with canonical labels.
fn write_canonical(
    series: &[u8],
    set: &mut LabelSet,
    out: &mut Vec<u8>,
) -> Result<(), SeriesError> {
    set.clear();
    for (name, value) in field::all(series, 1).filter_map(pair) {
        set.push(name, value);
    }
    let mut whole = Vec::with_capacity(series.len());
    set.encode(&mut whole)
        .map_err(|duplicate| SeriesError::Duplicate(duplicate.0))?;
    for field in Fields::new(series).filter(|field| field.number != 1) {
        whole.extend_from_slice(field.raw);
    }
    write_bytes(out, 1, &whole);
    Ok(())
}
