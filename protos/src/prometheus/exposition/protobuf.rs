//! Streams delimited `io.prometheus.client.MetricFamily` messages, one metric at a time.
//!
//! A family can have a hundred thousand metrics, so it is never buffered whole. This relies on its
//! name and type coming first, which holds because encoders write fields in number order. Each
//! metric yields the same series as in the text formats: `_count`, `_sum`, buckets and quantiles.

use std::str;

use super::Options;
use super::entry::{Entry, Exemplar, Exemplars, Histogram, Sample, Series, Text};
use super::error::{ParseError, Place, Problem};
use crate::field::{self, Fields, Value};
use crate::prometheus::{MetricKind, histogram};
use crate::varint;

/// Terminates the name in a series key; it never occurs in UTF-8. It is followed by the label
/// fields and any bucket bound or quantile.
pub(super) const NAME_END: u8 = 0xff;

/// Field number of a label, as in `CurrentMetric`.
pub(super) const LABEL: u32 = 1;

/// Field number of a bucket's upper bound.
pub(super) const BOUND: u32 = 2;

/// Field number of a quantile.
pub(super) const QUANTILE: u32 = 3;

/// Maximum length of a varint.
const VARINT_BYTES: usize = 10;

/// Reads delimited families.
#[derive(Debug)]
pub(super) struct ProtobufParser {
    buffer: Vec<u8>,
    /// Start of the next field or the current metric.
    at: usize,
    /// Input bytes that precede the buffer.
    before: u64,
    /// Remaining bytes of the family from `at`; `None` between families.
    left: Option<u64>,
    family: CurrentFamily,
    metric: Option<CurrentMetric>,
    /// Key of the last returned series.
    key: Vec<u8>,
    /// The last returned native histogram.
    histogram: Vec<u8>,
    options: Options,
    finished: bool,
}

#[derive(Debug, Default)]
struct CurrentFamily {
    name: String,
    kind: Option<FamilyKind>,
    /// Whether one of its metrics was read.
    begun: bool,
}

/// The metric types of `io.prometheus.client`, in number order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FamilyKind {
    Counter,
    Gauge,
    Summary,
    Untyped,
    Histogram,
    GaugeHistogram,
}

/// The metric whose series are being returned. Offsets are relative to its start.
#[derive(Clone, Debug)]
struct CurrentMetric {
    /// Total length including tag and length prefix.
    length: usize,
    /// Offset of its content.
    start: usize,
    /// Range of its value message.
    value: std::ops::Range<usize>,
    timestamp: Option<i64>,
    start_timestamp: Option<i64>,
    next: SeriesStep,
}

/// The next series of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeriesStep {
    Number,
    Native,
    Count,
    Sum,
    /// The bucket or quantile at or after this offset, and whether a `+Inf` bucket was already
    /// seen.
    Part(usize, bool),
    Done,
}

/// The result of reading a field from the buffer.
enum FieldRead {
    /// More input is needed.
    More,
    /// A family field: number, content range, varint value and total length.
    Field(u32, Option<std::ops::Range<usize>>, u64, usize),
}

impl ProtobufParser {
    pub(super) fn new(options: Options) -> Self {
        Self {
            buffer: Vec::new(),
            at: 0,
            before: 0,
            left: None,
            family: CurrentFamily::default(),
            metric: None,
            key: Vec::new(),
            histogram: Vec::new(),
            options,
            finished: false,
        }
    }

    pub(super) fn feed(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.at);
        self.before += self.at as u64;
        self.at = 0;
        self.buffer.extend_from_slice(chunk);
    }

    pub(super) fn finish(&mut self) {
        self.finished = true;
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry<'_>>, ParseError> {
        loop {
            if let Some(step) = self.step()? {
                return Ok(Some(self.entry(step)));
            }
            let Some(left) = self.left else {
                match self.family_length()? {
                    Some(()) => continue,
                    None => return Ok(None),
                }
            };
            if left == 0 {
                self.left = None;
                continue;
            }
            match self.field(left)? {
                FieldRead::More => return self.more(),
                FieldRead::Field(number, range, value, length) => {
                    if let Some(entry) = self.take_field(number, range, value, length)? {
                        return Ok(Some(self.metadata(&entry)));
                    }
                }
            }
        }
    }

    /// Returns `None` to request more input, or an error if the input has ended.
    fn more(&self) -> Result<Option<Entry<'static>>, ParseError> {
        if self.finished {
            Err(self.error(Problem::Unfinished))
        } else {
            Ok(None)
        }
    }

    /// Reads a family's length prefix. Returns `None` if it is incomplete.
    fn family_length(&mut self) -> Result<Option<()>, ParseError> {
        if self.at == self.buffer.len() {
            return Ok(None);
        }
        let Some((length, end)) = varint::read(&self.buffer, self.at) else {
            return self.missing_varint().map(|()| None);
        };
        self.at = end;
        self.left = Some(length);
        self.family = CurrentFamily::default();
        Ok(Some(()))
    }

    /// An unreadable varint is malformed if enough bytes are buffered.
    fn missing_varint(&self) -> Result<(), ParseError> {
        match (self.buffer.len() - self.at >= VARINT_BYTES, self.finished) {
            (true, _) => Err(self.error(Problem::Wire)),
            (_, true) => Err(self.error(Problem::Unfinished)),
            _ => Ok(()),
        }
    }

    /// Reads the field at `at` in a family with `left` bytes remaining.
    fn field(&self, left: u64) -> Result<FieldRead, ParseError> {
        let wire = || self.error(Problem::Wire);
        let end = usize::try_from(left)
            .ok()
            .and_then(|left| self.at.checked_add(left))
            .unwrap_or(usize::MAX);
        let is_complete = end <= self.buffer.len();
        let window = if is_complete {
            &self.buffer[..end]
        } else {
            &self.buffer[..]
        };
        let more = |_: ()| {
            if is_complete {
                Err(wire())
            } else {
                Ok(FieldRead::More)
            }
        };

        let Some((key, value)) = varint::read(window, self.at) else {
            return self.missing_varint().and_then(more);
        };
        let number = u32::try_from(key >> 3).map_err(|_| wire())?;
        let (range, plain, stop) = match key & 7 {
            0 => match varint::read(window, value) {
                Some((plain, stop)) => (None, plain, stop),
                None if self.buffer.len() - value >= VARINT_BYTES => return Err(wire()),
                None => return more(()),
            },
            1 => (None, 0, value + 8),
            5 => (None, 0, value + 4),
            2 => {
                let Some((length, start)) = varint::read(window, value) else {
                    return if self.buffer.len() - value >= VARINT_BYTES {
                        Err(wire())
                    } else {
                        more(())
                    };
                };
                if length > self.options.line_bytes as u64 {
                    return Err(self.error(Problem::Length(self.options.line_bytes)));
                }
                let stop = start + length as usize;
                (Some(start..stop), 0, stop)
            }
            _ => return Err(wire()),
        };

        if stop > end {
            return Err(wire());
        }
        if stop > self.buffer.len() {
            return Ok(FieldRead::More);
        }
        Ok(FieldRead::Field(number, range, plain, stop - self.at))
    }

    /// Consumes a family field and returns any metadata it carries.
    fn take_field(
        &mut self,
        number: u32,
        range: Option<std::ops::Range<usize>>,
        value: u64,
        length: usize,
    ) -> Result<Option<FamilyMetadata>, ParseError> {
        let is_late = self.family.begun && matches!(number, 1 | 3);
        if is_late || (matches!(number, 2 | 4 | 5) && self.family.name.is_empty()) {
            return Err(self.error(Problem::Order));
        }

        let metadata_field = match (number, range) {
            (1, Some(range)) => {
                self.family.name = self.text(range)?.to_owned();
                if self.family.name.is_empty() {
                    return Err(self.error(Problem::EmptyName));
                } else {
                    None
                }
            }
            (2, Some(range)) => Some(FamilyMetadata::Help(self.text(range)?.to_owned())),
            (5, Some(range)) => match self.text(range)? {
                "" => None,
                unit => Some(FamilyMetadata::Unit(unit.to_owned())),
            },
            (3, None) => {
                let kind =
                    FamilyKind::from_number(value).ok_or_else(|| self.error(Problem::Kind))?;
                self.family.kind = Some(kind);
                (!self.family.name.is_empty()).then_some(FamilyMetadata::Kind)
            }
            (4, Some(range)) => {
                // Proto3 encoders omit type 0, which is counter.
                let is_kind_implicit = self.family.kind.is_none();
                self.family.kind.get_or_insert(FamilyKind::Counter);
                self.family.begun = true;
                let metric = self.open(range, length);
                self.metric = Some(metric.map_err(|problem| self.error(problem))?);
                self.left = self.left.map(|left| left - length as u64);
                return Ok(is_kind_implicit.then_some(FamilyMetadata::Kind));
            }
            (1..=5, _) => return Err(self.error(Problem::Wire)),
            _ => None,
        };

        self.at += length;
        self.left = self.left.map(|left| left - length as u64);
        Ok(metadata_field)
    }

    fn text(&self, range: std::ops::Range<usize>) -> Result<&str, ParseError> {
        str::from_utf8(&self.buffer[range]).map_err(|_| self.error(Problem::Utf8))
    }

    /// Validates and opens the metric at `range`, whose field is `length` bytes long.
    fn open(&self, range: std::ops::Range<usize>, length: usize) -> Result<CurrentMetric, Problem> {
        let message = &self.buffer[range.clone()];
        let kind = self.family.kind.unwrap_or(FamilyKind::Counter);
        let start = range.start - self.at;
        // A missing value defaults to 0.
        let mut value = start..start;
        let mut timestamp = None;

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next() {
            match (field.number, field.value) {
                (LABEL, Value::Bytes(label)) => check_label(label)?,
                (6, Value::Varint(time)) => timestamp = (time != 0).then_some(time as i64),
                (number, Value::Bytes(content)) if number == kind.field() => {
                    let end = start + fields.offset();
                    value = end - content.len()..end;
                }
                (1..=7, _) if field.number == kind.field() => return Err(Problem::Wire),
                _ => {}
            }
        }
        fields.finish().map_err(|_| Problem::Wire)?;

        let content = &self.buffer[self.at..][value.clone()];
        check_well_formed(content)?;
        let native =
            kind.is_histogram() && self.options.native_histograms && histogram::is_native(content);
        Ok(CurrentMetric {
            length,
            start,
            timestamp,
            start_timestamp: kind
                .start_field()
                .and_then(|number| field::bytes(content, number))
                .map(milliseconds),
            value,
            next: match kind {
                _ if native => SeriesStep::Native,
                FamilyKind::Counter | FamilyKind::Gauge | FamilyKind::Untyped => SeriesStep::Number,
                _ => SeriesStep::Count,
            },
        })
    }

    /// Returns the next step of the current metric, and closes the metric after its last.
    fn step(&mut self) -> Result<Option<SeriesStep>, ParseError> {
        let Some(metric) = &self.metric else {
            return Ok(None);
        };
        let value = &self.buffer[self.at..][metric.value.clone()];
        let (parts, is_histogram) = match self.family.kind {
            Some(kind) => (3, kind.is_histogram()),
            None => (3, false),
        };

        let step = metric.next;
        let next = match step {
            SeriesStep::Native
                if self.options.classic_histograms && field::bytes(value, parts).is_some() =>
            {
                SeriesStep::Count
            }
            SeriesStep::Number | SeriesStep::Native => SeriesStep::Done,
            SeriesStep::Count => SeriesStep::Sum,
            SeriesStep::Sum => next_part(value, 0, is_histogram, false),
            SeriesStep::Part(at, infinite) => match find_part(value, at) {
                Some((message, end)) => {
                    check_well_formed(message).map_err(|problem| self.error(problem))?;
                    let is_infinite = is_histogram && upper_bound(message) == f64::INFINITY;
                    next_part(value, end, is_histogram, infinite || is_infinite)
                }
                // The implicit `+Inf` bucket.
                None => SeriesStep::Done,
            },
            SeriesStep::Done => {
                self.at += metric.length;
                self.metric = None;
                return Ok(None);
            }
        };

        if step == SeriesStep::Native {
            let is_gauge = self.family.kind == Some(FamilyKind::GaugeHistogram);
            self.histogram.clear();
            histogram::translate(value, is_gauge, &mut self.histogram);
            let checked = histogram::accept_scraped(&mut self.histogram);
            checked.map_err(|fault| self.error(Problem::Histogram(fault.as_str())))?;
        }
        if let Some(metric) = &mut self.metric {
            metric.next = next;
        }
        Ok(Some(step))
    }

    /// Builds the entry for a step of the current metric.
    fn entry(&mut self, step: SeriesStep) -> Entry<'_> {
        let Some(metric) = self.metric.clone() else {
            return self.metadata(&FamilyMetadata::Kind);
        };
        let kind = self.family.kind.unwrap_or(FamilyKind::Counter);
        self.write_key(step, kind, &metric);
        let bytes = &self.buffer[self.at..];
        let value = &bytes[metric.value.clone()];
        let series = Series::from_protobuf(&self.key);
        let timestamp = metric.timestamp;
        let start = metric.start_timestamp;

        if step == SeriesStep::Native {
            return Entry::Histogram(Histogram {
                series,
                encoded: &self.histogram,
                timestamp,
                start,
                exemplars: Exemplars::new(value),
            });
        }

        let part = match step {
            SeriesStep::Part(at, _) => find_part(value, at).map(|(message, _)| message),
            _ => None,
        };
        let exemplar = match (kind, step) {
            (FamilyKind::Counter, _) => field::bytes(value, 2),
            (_, SeriesStep::Part(..)) if kind.is_histogram() => {
                part.and_then(|part| field::bytes(part, 3))
            }
            _ => None,
        };
        Entry::Sample(Sample {
            series,
            value: sample_value(step, kind, value, part),
            timestamp,
            start,
            exemplar: exemplar.map(Exemplar::from_protobuf),
            is_created: false,
        })
    }

    /// Builds the series key.
    fn write_key(&mut self, step: SeriesStep, kind: FamilyKind, metric: &CurrentMetric) {
        let bytes = &self.buffer[self.at..];
        let value = &bytes[metric.value.clone()];
        self.key.clear();
        self.key.extend_from_slice(self.family.name.as_bytes());
        let suffix = match step {
            SeriesStep::Count => "_count",
            SeriesStep::Sum => "_sum",
            SeriesStep::Part(..) if kind.is_histogram() => "_bucket",
            _ => "",
        };
        self.key.extend_from_slice(suffix.as_bytes());
        self.key.push(NAME_END);

        let end = metric.length;
        for label in Fields::new(&bytes[metric.start..end]).filter(|field| field.number == LABEL) {
            self.key.extend_from_slice(label.raw);
        }
        if let SeriesStep::Part(at, _) = step {
            let number = if kind.is_histogram() {
                find_part(value, at).map_or(f64::INFINITY, |(bucket, _)| upper_bound(bucket))
            } else {
                find_part(value, at).map_or(0.0, |(quantile, _)| read_double(quantile, 1))
            };
            let field = if kind.is_histogram() { BOUND } else { QUANTILE };
            self.key.push((field << 3 | 1) as u8);
            self.key.extend_from_slice(&number.to_bits().to_le_bytes());
        }
    }

    fn metadata(&mut self, metadata_field: &FamilyMetadata) -> Entry<'_> {
        // The histogram buffer is unused here, so it holds the text.
        self.histogram.clear();
        let kind = self
            .family
            .kind
            .map_or(MetricKind::Unknown, FamilyKind::metric_kind);
        let family = &self.family.name;
        if let FamilyMetadata::Help(text) | FamilyMetadata::Unit(text) = metadata_field {
            self.histogram.extend_from_slice(text.as_bytes());
        }
        let family = Text::verbatim(family.as_bytes());
        let text = Text::verbatim(&self.histogram);
        match metadata_field {
            FamilyMetadata::Help(_) => Entry::Help { family, help: text },
            FamilyMetadata::Unit(_) => Entry::Unit { family, unit: text },
            FamilyMetadata::Kind => Entry::Kind { family, kind },
        }
    }

    #[cold]
    fn error(&self, problem: Problem) -> ParseError {
        let position = Place::Byte(self.before + self.at as u64);
        ParseError::new(problem, position, &[])
    }
}

/// Metadata from a family field.
enum FamilyMetadata {
    Help(String),
    Unit(String),
    Kind,
}

impl FamilyKind {
    fn from_number(number: u64) -> Option<Self> {
        [
            Self::Counter,
            Self::Gauge,
            Self::Summary,
            Self::Untyped,
            Self::Histogram,
            Self::GaugeHistogram,
        ]
        .get(usize::try_from(number).ok()?)
        .copied()
    }

    fn is_histogram(self) -> bool {
        matches!(self, Self::Histogram | Self::GaugeHistogram)
    }

    /// Field number of the value in a metric.
    fn field(self) -> u32 {
        match self {
            Self::Gauge => 2,
            Self::Counter => 3,
            Self::Summary => 4,
            Self::Untyped => 5,
            Self::Histogram | Self::GaugeHistogram => 7,
        }
    }

    /// Field number of the start timestamp in the value.
    fn start_field(self) -> Option<u32> {
        match self {
            Self::Counter => Some(3),
            Self::Summary => Some(4),
            Self::Histogram | Self::GaugeHistogram => Some(15),
            Self::Gauge | Self::Untyped => None,
        }
    }

    fn metric_kind(self) -> MetricKind {
        match self {
            Self::Counter => MetricKind::Counter,
            Self::Gauge => MetricKind::Gauge,
            Self::Summary => MetricKind::Summary,
            Self::Untyped => MetricKind::Unknown,
            Self::Histogram => MetricKind::Histogram,
            Self::GaugeHistogram => MetricKind::GaugeHistogram,
        }
    }
}

/// The sample value for a step.
fn sample_value(step: SeriesStep, kind: FamilyKind, value: &[u8], part: Option<&[u8]>) -> f64 {
    let is_histogram = kind.is_histogram();
    let count = || match (is_histogram, read_double(value, 4)) {
        (true, float) if float != 0.0 => float,
        _ => field::varint(value, 1) as f64,
    };
    match (step, part) {
        (SeriesStep::Count, _) => count(),
        (SeriesStep::Sum, _) => read_double(value, 2),
        (SeriesStep::Part(..), Some(part)) if is_histogram => match read_double(part, 4) {
            0.0 => field::varint(part, 1) as f64,
            float => float,
        },
        (SeriesStep::Part(..), Some(part)) => read_double(part, 2),
        (SeriesStep::Part(..), None) => count(),
        _ => read_double(value, 1),
    }
}

/// Returns the step for the bucket or quantile at or after `at`, or for the implicit `+Inf` bucket.
fn next_part(value: &[u8], at: usize, is_histogram: bool, infinite: bool) -> SeriesStep {
    match find_part(value, at) {
        None if !is_histogram || infinite => SeriesStep::Done,
        _ => SeriesStep::Part(at, infinite),
    }
}

/// Returns the bucket or quantile (field 3 in both cases) at or after `at`, and its end.
fn find_part(value: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let mut fields = Fields::new(value.get(at..)?);
    while let Some(field) = fields.next() {
        if let (3, Value::Bytes(message)) = (field.number, field.value) {
            return Some((message, at + fields.offset()));
        }
    }
    None
}

fn upper_bound(bucket: &[u8]) -> f64 {
    read_double(bucket, 2)
}

fn read_double(message: &[u8], number: u32) -> f64 {
    f64::from_bits(field::fixed64(message, number))
}

/// Converts an encoded `google.protobuf.Timestamp` to milliseconds.
pub(super) fn milliseconds(timestamp: &[u8]) -> i64 {
    let seconds = field::varint(timestamp, 1) as i64;
    let nanos = field::varint(timestamp, 2) as i64;
    seconds
        .saturating_mul(1000)
        .saturating_add(nanos / 1_000_000)
}

fn check_label(label: &[u8]) -> Result<(), Problem> {
    let mut name = &[][..];
    let mut fields = Fields::new(label);
    for field in &mut fields {
        if let Value::Bytes(text) = field.value {
            str::from_utf8(text).map_err(|_| Problem::Utf8)?;
            if field.number == 1 {
                name = text;
            }
        }
    }
    match (fields.finish(), name.is_empty()) {
        (Ok(()), false) => Ok(()),
        (Ok(()), true) => Err(Problem::EmptyName),
        (Err(_), _) => Err(Problem::Wire),
    }
}

/// Checks that a message is well formed.
fn check_well_formed(message: &[u8]) -> Result<(), Problem> {
    let mut fields = Fields::new(message);
    fields.by_ref().for_each(drop);
    fields.finish().map_err(|_| Problem::Wire)
}
