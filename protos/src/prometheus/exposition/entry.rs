//! Parser output: views into the input bytes.

use std::borrow::Cow;

use super::error::Problem;
use super::line::LineContent;
use super::protobuf;
use super::series::{SeriesSink, TextDialect, unescape, utf8, walk_exemplar, walk_series};
use crate::field::{self, Fields};
use crate::prometheus::{LabelSet, MetricKind, NAME, format_float, labels, parse_float};

/// An entry of an exposition.
#[derive(Clone, Debug)]
pub enum Entry<'a> {
    /// A family's HELP text.
    Help {
        /// The family's name.
        family: Text<'a>,
        /// The HELP text.
        help: Text<'a>,
    },
    /// A family's type.
    Kind {
        /// The family's name.
        family: Text<'a>,
        /// Its type.
        kind: MetricKind,
    },
    /// A family's unit.
    Unit {
        /// The family's name.
        family: Text<'a>,
        /// Its unit.
        unit: Text<'a>,
    },
    /// A float sample.
    Sample(Sample<'a>),
    /// A native histogram sample.
    Histogram(Histogram<'a>),
}

/// A string from the exposition, possibly with escapes.
#[derive(Clone, Copy, Debug)]
pub struct Text<'a> {
    raw: &'a [u8],
    escapes: EscapeMode,
}

#[derive(Clone, Copy, Debug)]
enum EscapeMode {
    None,
    All,
    /// HELP text in format 0.0.4, where quotes are not escaped.
    NoQuotes,
}

/// A float sample.
#[derive(Clone, Debug)]
pub struct Sample<'a> {
    /// The series.
    pub series: Series<'a>,
    /// The value.
    pub value: f64,
    /// Explicit timestamp in Unix milliseconds, if any.
    pub timestamp: Option<i64>,
    /// Start timestamp in Unix milliseconds. Only protobuf sets it; OpenMetrics uses a separate
    /// series (see [`is_created`](Self::is_created)).
    pub start: Option<i64>,
    /// The exemplar, if any.
    pub exemplar: Option<Exemplar<'a>>,
    /// Whether this is an OpenMetrics `_created` series, whose value is the start time of the
    /// preceding series in Unix seconds.
    pub is_created: bool,
}

/// A native histogram sample.
#[derive(Clone, Debug)]
pub struct Histogram<'a> {
    /// The series.
    pub series: Series<'a>,
    /// The histogram in remote write encoding, without timestamps.
    pub encoded: &'a [u8],
    /// Explicit timestamp in Unix milliseconds, if any.
    pub timestamp: Option<i64>,
    /// Start timestamp in Unix milliseconds.
    pub start: Option<i64>,
    /// The exemplars.
    pub exemplars: Exemplars<'a>,
}

/// A series as written by the target.
#[derive(Clone, Copy, Debug)]
pub struct Series<'a> {
    raw: &'a [u8],
    form: SeriesForm,
}

#[derive(Clone, Copy, Debug)]
enum SeriesForm {
    Text(TextDialect, MetricKind),
    Protobuf,
}

/// An exemplar.
#[derive(Clone, Copy, Debug)]
pub struct Exemplar<'a> {
    /// Text labels up to the closing brace, or a protobuf message.
    labels: &'a [u8],
    is_text: bool,
    /// The value.
    pub value: f64,
    /// Timestamp in Unix milliseconds.
    pub timestamp: Option<i64>,
}

/// The exemplars of a native histogram, or else those of its classic buckets. Exemplars without a
/// timestamp are skipped because they cannot be deduplicated.
#[derive(Clone, Debug)]
pub struct Exemplars<'a> {
    fields: Fields<'a>,
    of_buckets: bool,
}

impl<'a> Entry<'a> {
    /// Builds the entry for a parsed line.
    #[inline]
    pub(super) fn from_line(
        bytes: &'a [u8],
        content: LineContent,
        dialect: TextDialect,
        kind: MetricKind,
    ) -> Self {
        let name = |range| Text {
            raw: &bytes[range],
            escapes: EscapeMode::All,
        };

        match content {
            LineContent::Sample(sample) => {
                let series = Series {
                    raw: &bytes[sample.series],
                    form: SeriesForm::Text(dialect, kind),
                };
                Self::Sample(Sample {
                    is_created: dialect == TextDialect::OpenMetrics
                        && kind.has_start()
                        && series.is_created(),
                    series,
                    value: sample.value,
                    timestamp: sample.timestamp,
                    start: None,
                    exemplar: sample.exemplar.map(|exemplar| Exemplar {
                        labels: &bytes[exemplar.labels],
                        is_text: true,
                        value: exemplar.value,
                        timestamp: exemplar.timestamp,
                    }),
                })
            }
            LineContent::Kind { family, kind } => Self::Kind {
                family: name(family),
                kind,
            },
            LineContent::Unit { family, unit } => Self::Unit {
                family: name(family),
                unit: Text::verbatim(&bytes[unit]),
            },
            LineContent::Help { family, text } => Self::Help {
                family: name(family),
                help: Text {
                    raw: &bytes[text],
                    escapes: match dialect {
                        TextDialect::Text => EscapeMode::NoQuotes,
                        TextDialect::OpenMetrics => EscapeMode::All,
                    },
                },
            },
        }
    }
}

impl<'a> Text<'a> {
    /// Wraps a string that has no escapes.
    pub(super) fn verbatim(raw: &'a [u8]) -> Self {
        Self {
            raw,
            escapes: EscapeMode::None,
        }
    }

    /// Returns the unescaped string.
    pub fn plain(self) -> Cow<'a, str> {
        let text = utf8(self.raw);
        match self.escapes {
            EscapeMode::None => Cow::Borrowed(text),
            EscapeMode::All => unescape(text, true),
            EscapeMode::NoQuotes => unescape(text, false),
        }
    }
}

impl<'a> Series<'a> {
    /// Wraps the key of a protobuf series.
    pub(super) fn from_protobuf(raw: &'a [u8]) -> Self {
        Self {
            raw,
            form: SeriesForm::Protobuf,
        }
    }

    /// The raw bytes of the series. They are stable across scrapes in the same format and serve as
    /// the cache key.
    pub fn raw(self) -> &'a [u8] {
        self.raw
    }

    /// Replaces the contents of `set` with the series' labels, including `__name__`.
    ///
    /// # Errors
    /// Fails on a duplicate label.
    pub fn labels(self, set: &mut LabelSet) -> Result<(), Problem> {
        set.clear();
        match self.form {
            SeriesForm::Text(dialect, kind) => {
                let mut sink = LabelCollector {
                    set,
                    number_label: kind.number_label(),
                };
                // The series was validated when it was parsed.
                let _ = walk_series(self.raw, 0, dialect, &mut sink);
            }
            SeriesForm::Protobuf => protobuf_labels(self.raw, set),
        }
        ensure_distinct(set)
    }

    /// Whether the name ends with `_created`.
    fn is_created(self) -> bool {
        const SUFFIX: &[u8] = b"_created";
        if self.raw.first() == Some(&b'{') {
            let mut name = SuffixMatcher(SUFFIX, false);
            let _ = walk_series(self.raw, 0, TextDialect::OpenMetrics, &mut name);
            return name.1;
        }
        let end = memchr::memchr(b'{', self.raw).unwrap_or(self.raw.len());
        self.raw[..end].ends_with(SUFFIX)
    }
}

fn ensure_distinct(set: &mut LabelSet) -> Result<(), Problem> {
    set.sort();
    let name_of = |index: usize| set.at(index).map(|(name, _)| name);
    if (1..set.len()).any(|index| name_of(index - 1) == name_of(index)) {
        Err(Problem::TwoLabels)
    } else {
        Ok(())
    }
}

/// Collects parsed labels into a set.
struct LabelCollector<'a> {
    set: &'a mut LabelSet,
    /// The label whose value is normalised as a number.
    number_label: Option<&'static str>,
}

impl SeriesSink for LabelCollector<'_> {
    fn name(&mut self, name: &[u8]) {
        self.set.push(NAME, &unescape(utf8(name), true));
    }

    fn label(&mut self, name: &[u8], value: &[u8]) {
        let name = unescape(utf8(name), true);
        let value = unescape(utf8(value), true);
        if self.number_label == Some(&name)
            && let Some(number) = parse_float(value.as_bytes())
        {
            let mut text = String::new();
            format_float(&mut text, number);
            return self.set.push(&name, &text);
        }
        self.set.push(&name, &value);
    }
}

/// Checks whether the metric name has a suffix.
struct SuffixMatcher(&'static [u8], bool);

impl SeriesSink for SuffixMatcher {
    fn name(&mut self, name: &[u8]) {
        self.1 = name.ends_with(self.0);
    }

    fn label(&mut self, _: &[u8], _: &[u8]) {}
}

fn protobuf_labels(raw: &[u8], set: &mut LabelSet) {
    let end = memchr::memchr(protobuf::NAME_END, raw).unwrap_or(raw.len());
    set.push(NAME, utf8(&raw[..end]));
    for field in Fields::new(raw.get(end + 1..).unwrap_or_default()) {
        match (field.number, field.value) {
            (protobuf::LABEL, field::Value::Bytes(label)) => {
                if let Some((name, value)) = labels::pair(label) {
                    set.push(name, value);
                }
            }
            (protobuf::BOUND, field::Value::Fixed64(bits)) => push_number(set, "le", bits),
            (protobuf::QUANTILE, field::Value::Fixed64(bits)) => push_number(set, "quantile", bits),
            _ => {}
        }
    }
}

fn push_number(set: &mut LabelSet, name: &str, bits: u64) {
    let mut text = String::new();
    format_float(&mut text, f64::from_bits(bits));
    set.push(name, &text);
}

impl<'a> Exemplar<'a> {
    /// Reads an encoded `io.prometheus.client.Exemplar`.
    pub(super) fn from_protobuf(message: &'a [u8]) -> Self {
        Self {
            labels: message,
            is_text: false,
            value: f64::from_bits(field::fixed64(message, 2)),
            timestamp: field::bytes(message, 3).map(protobuf::milliseconds),
        }
    }

    /// Replaces the contents of `set` with the exemplar's labels.
    ///
    /// # Errors
    /// Fails on a duplicate label.
    pub fn labels(self, set: &mut LabelSet) -> Result<(), Problem> {
        set.clear();
        if self.is_text {
            let mut sink = LabelCollector {
                set,
                number_label: None,
            };
            let _ = walk_exemplar(self.labels, 0, &mut sink);
        } else {
            for label in field::all(self.labels, 1).filter_map(labels::pair) {
                set.push(label.0, label.1);
            }
        }
        ensure_distinct(set)
    }
}

impl<'a> Exemplars<'a> {
    /// Reads the exemplars of an encoded `io.prometheus.client.Histogram`.
    pub(super) fn new(histogram: &'a [u8]) -> Self {
        Self {
            of_buckets: field::bytes(histogram, 16).is_none(),
            fields: Fields::new(histogram),
        }
    }
}

impl<'a> Iterator for Exemplars<'a> {
    type Item = Exemplar<'a>;

    fn next(&mut self) -> Option<Exemplar<'a>> {
        let of_buckets = self.of_buckets;
        self.fields.find_map(|found| {
            let message = match (found.number, of_buckets) {
                (16, false) => found.value.bytes()?,
                (3, true) => field::bytes(found.value.bytes()?, 3)?,
                _ => return None,
            };
            let exemplar = Exemplar::from_protobuf(message);
            exemplar.timestamp.map(|_| exemplar)
        })
    }
}
