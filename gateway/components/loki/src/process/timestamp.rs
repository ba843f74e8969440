//! `stage.timestamp`: sets an entry's timestamp from an extracted value.

use std::{collections::HashMap, sync::Arc, time::Duration};

use engine::batch::Labels;
use engine::graph::ComponentError;
use jiff::{Timestamp, tz::TimeZone};
use parking_lot::Mutex;
use support::{
    ArgumentError, clock,
    time::{TimeLayout, named},
};

use super::{line::PipelineLine, parse_failure::ParseFailureLog, stage::PipelinePass};

/// Maximum number of streams whose last timestamp is tracked. Matches Alloy.
const STREAMS_MAX: usize = 10_000;

/// Sets an entry's timestamp from an extracted value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct TimestampStage {
    /// What to do if a timestamp repeats in a stream: `fudge` adds a nanosecond, `keep` leaves it
    /// unchanged.
    #[attr(default = DuplicateAction::Fudge)]
    action_on_duplicate_timestamp: DuplicateAction,
    /// What to do if the timestamp is missing or invalid: `fudge` uses the stream's last timestamp
    /// plus a nanosecond, `skip` keeps the time at which the line was read.
    #[attr(default = FailureAction::Fudge)]
    action_on_failure: FailureAction,
    /// Formats to try if `format` does not match.
    #[attr(default)]
    fallback_formats: Vec<String>,
    /// A Go time layout such as `2006-01-02T15:04:05Z07:00`, or a predefined format such as
    /// `RFC3339`, `Unix` or `UnixMs`.
    #[attr]
    format: String,
    /// IANA time zone for timestamps without one, such as `Europe/Berlin`. Defaults to UTC.
    #[attr]
    location: Option<String>,
    /// Name of the extracted value that contains the timestamp.
    #[attr]
    source: String,
}

/// What to do if a timestamp repeats.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DuplicateAction {
    /// Leave it unchanged.
    #[keyword("keep")]
    Keep,
    /// Add a nanosecond.
    #[keyword("fudge", "")]
    Fudge,
}

/// What to do if the timestamp is missing or invalid.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureAction {
    /// Keep the entry's timestamp.
    #[keyword("skip")]
    Skip,
    /// Use the stream's last timestamp plus a nanosecond.
    #[keyword("fudge", "")]
    Fudge,
}

pub(super) struct TimestampParser {
    failures: ParseFailureLog,
    source: String,
    formats: Vec<TimestampFormat>,
    zone: TimeZone,
    duplicate: DuplicateAction,
    failure: FailureAction,
    seen: Mutex<LastTimestamps>,
}

/// The last timestamp of each stream.
#[derive(Default)]
struct LastTimestamps {
    /// Each stream's index in `last`.
    indices: HashMap<Arc<Labels>, usize>,
    last: Vec<Option<LastTimestamp>>,
}

/// A stream's last timestamp, as parsed and after fudging.
#[derive(Clone, Copy)]
struct LastTimestamp {
    parsed: i64,
    adjusted: i64,
}

enum TimestampFormat {
    /// Seconds with an optional fraction.
    Seconds,
    /// An integer in units of this many nanoseconds.
    Units(i64),
    Layout {
        layout: TimeLayout,
        uses_zone: bool,
    },
}

impl TimestampFormat {
    fn new(format: &str) -> Self {
        match format {
            "Unix" => Self::Seconds,
            "UnixMs" => Self::Units(1_000_000),
            "UnixUs" => Self::Units(1_000),
            "UnixNs" => Self::Units(1),
            // As in Alloy, predefined formats ignore `location`.
            name => match named(name) {
                Some(layout) => Self::Layout {
                    layout,
                    uses_zone: false,
                },
                None => Self::Layout {
                    layout: TimeLayout::new(format),
                    uses_zone: true,
                },
            },
        }
    }

    fn has_fields(&self) -> bool {
        match self {
            Self::Seconds | Self::Units(_) => true,
            Self::Layout { layout, .. } => layout.has_fields(),
        }
    }

    fn parse(&self, text: &str, zone: &TimeZone, now: Timestamp) -> Option<i64> {
        match self {
            Self::Units(unit) => text.parse::<i64>().ok()?.checked_mul(*unit),
            Self::Seconds => parse_unix_seconds(text),
            Self::Layout { layout, uses_zone } => {
                let zone = if *uses_zone { zone } else { &TimeZone::UTC };
                layout.parse(text, zone, now).ok()
            }
        }
    }
}

/// Parses Unix seconds with an optional fraction into nanoseconds.
fn parse_unix_seconds(text: &str) -> Option<i64> {
    // Go loggers write `1.784541601e+09`.
    if text.contains(['e', 'E']) {
        let since = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
        return i64::try_from(since.as_nanos()).ok();
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = whole.parse().ok()?;
    let nanoseconds = match fraction {
        "" if text.contains('.') => return None,
        "" => 0,
        fraction => {
            let digits = fraction.get(..fraction.len().min(9))?;
            let number: i64 = digits.parse().ok()?;
            (digits.len()..9).fold(number, |number, _| number * 10)
        }
    };
    seconds.checked_mul(1_000_000_000)?.checked_add(nanoseconds)
}

impl TimestampStage {
    fn warnings(&self) -> Vec<(&'static str, String)> {
        let fallbacks = self
            .fallback_formats
            .iter()
            .map(|format| ("fallback_formats", format));
        let formats = std::iter::once(("format", &self.format)).chain(fallbacks);
        let advice = "write Go's reference time, as in \"2006-01-02 15:04:05\"";
        formats
            .filter(|(_, format)| !TimestampFormat::new(format).has_fields())
            .map(|(argument, format)| {
                (
                    argument,
                    format!("has the format {format:?}, which matches no timestamp; {advice}"),
                )
            })
            .collect()
    }

    fn check(&self) -> Result<(), ArgumentError> {
        for (argument, text) in [("source", &self.source), ("format", &self.format)] {
            if text.is_empty() {
                return Err(ArgumentError::new(argument, "must not be empty"));
            }
        }
        self.build(ParseFailureLog::default())
            .map(drop)
            .map_err(|error| ArgumentError::new("location", error))
    }

    /// # Errors
    /// Fails if the time zone is unknown.
    pub(super) fn build(
        &self,
        failures: ParseFailureLog,
    ) -> Result<TimestampParser, ComponentError> {
        let zone = match self.location.as_deref() {
            None | Some("" | "UTC") => TimeZone::UTC,
            Some("Local") => TimeZone::system(),
            Some(name) => TimeZone::get(name).map_err(|_| {
                format!("is {name:?}, which is not in the system's time zone database")
            })?,
        };
        let formats = std::iter::once(&self.format).chain(&self.fallback_formats);
        Ok(TimestampParser {
            failures,
            source: self.source.clone(),
            formats: formats.map(|format| TimestampFormat::new(format)).collect(),
            zone,
            duplicate: self.action_on_duplicate_timestamp,
            failure: self.action_on_failure,
            seen: Mutex::default(),
        })
    }
}

impl TimestampParser {
    /// Parses the timestamp of a line.
    fn parse(&self, line: &PipelineLine, now: Timestamp) -> Option<i64> {
        let source = &self.source;
        let Some(text) = line.extracted.text(source) else {
            self.failures.log(
                "stage.timestamp",
                format_args!("no earlier stage extracted {source:?}"),
            );
            return None;
        };

        let mut formats = self.formats.iter();
        let parsed = formats.find_map(|format| format.parse(&text, &self.zone, now));
        if parsed.is_none() {
            self.failures.log(
                "stage.timestamp",
                format_args!("no configured format matches {source} = {text:.64}"),
            );
        } else {
            self.failures.succeeded();
        }
        parsed
    }

    /// Computes a stream's next timestamp. Returns `None` if the line keeps its own.
    fn next(&self, parsed: Option<i64>, before: Option<LastTimestamp>) -> Option<LastTimestamp> {
        match (parsed, before) {
            (Some(parsed), Some(before))
                if self.duplicate == DuplicateAction::Fudge && parsed == before.parsed =>
            {
                let adjusted = before.adjusted.saturating_add(1);
                Some(LastTimestamp { parsed, adjusted })
            }
            (Some(parsed), _) => Some(LastTimestamp {
                parsed,
                adjusted: parsed,
            }),
            (None, Some(before)) if self.failure == FailureAction::Fudge => Some(LastTimestamp {
                adjusted: before.adjusted.saturating_add(1),
                ..before
            }),
            (None, _) => None,
        }
    }
}

impl super::stage::PipelineStage for TimestampParser {
    fn run(&self, mut lines: Vec<PipelineLine>, _: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let now = clock::timestamp();
        let parsed: Vec<_> = lines.iter().map(|line| self.parse(line, now)).collect();
        let mut seen = self.seen.lock();
        if seen.indices.len() > STREAMS_MAX {
            *seen = LastTimestamps::default();
        }
        // Label sets are interned, so each stream needs only one lookup.
        let mut indices: HashMap<*const Labels, usize> = HashMap::new();
        for (line, parsed) in lines.iter_mut().zip(parsed) {
            let index = indices.entry(Arc::as_ptr(&line.labels));
            let index = *index.or_insert_with(|| seen.stream_index(&line.labels));
            if let Some(next) = self.next(parsed, seen.last[index]) {
                line.entry.timestamp_nanoseconds = next.adjusted;
                seen.last[index] = Some(next);
            }
        }
        lines
    }
}

impl LastTimestamps {
    /// Returns a stream's index in `last`, adding it if needed.
    fn stream_index(&mut self, labels: &Arc<Labels>) -> usize {
        let next = self.last.len();
        let index = *self.indices.entry(labels.clone()).or_insert(next);
        if index == next {
            self.last.push(None);
        }
        index
    }
}
