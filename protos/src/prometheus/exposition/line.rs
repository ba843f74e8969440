//! Parses one line of the text formats into byte ranges.

use std::ops::Range;
use std::str;

use super::error::{LineError, Problem};
use super::series::{
    TextDialect, metric_name_end, read_quoted, skip_whitespace, walk_exemplar, walk_series,
};
use crate::prometheus::{MetricKind, parse_float};

/// A parsed line. Ranges are relative to the line.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ParsedLine {
    /// A comment or blank line.
    Nothing,
    /// `# EOF`.
    End,
    Content(LineContent),
}

/// The content of a line.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum LineContent {
    Help {
        family: Range<usize>,
        text: Range<usize>,
    },
    Kind {
        family: Range<usize>,
        kind: MetricKind,
    },
    Unit {
        family: Range<usize>,
        unit: Range<usize>,
    },
    Sample(SampleLine),
}

/// A sample line.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SampleLine {
    pub(super) series: Range<usize>,
    pub(super) value: f64,
    /// In milliseconds.
    pub(super) timestamp: Option<i64>,
    pub(super) exemplar: Option<ExemplarRange>,
}

/// An exemplar: the range of its labels including the closing brace, its value and its timestamp.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ExemplarRange {
    pub(super) labels: Range<usize>,
    pub(super) value: f64,
    pub(super) timestamp: Option<i64>,
}

/// Parses a line of format 0.0.4 without its newline. `series_end` is set if the line starts with
/// a known series, which is not parsed again.
#[inline]
pub(super) fn parse_text(line: &[u8], series_end: Option<usize>) -> Result<ParsedLine, LineError> {
    const DIALECT: TextDialect = TextDialect::Text;
    let (start, end) = match series_end {
        Some(end) if line.get(skip_whitespace(line, end, DIALECT)) != Some(&b'{') => (0, end),
        _ => {
            let start = skip_whitespace(line, 0, DIALECT);
            match line.get(start) {
                None => return Ok(ParsedLine::Nothing),
                Some(b'#') => return parse_comment(line, start),
                Some(_) => (start, walk_series(line, start, DIALECT, &mut ())?),
            }
        }
    };

    let at = skip_whitespace(line, end, DIALECT);
    let blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b'{');
    let stop = token_end(line, at, blank);
    let value = parse_float(&line[at..stop]).ok_or(LineError::new(at, Problem::Value))?;

    let at = skip_whitespace(line, stop, DIALECT);
    let mut timestamp = None;
    if at < line.len() {
        let stop = token_end(line, at, blank);
        timestamp =
            Some(parse_digits(&line[at..stop]).ok_or(LineError::new(at, Problem::Timestamp))?);
        let rest = skip_whitespace(line, stop, DIALECT);
        if rest < line.len() {
            return Err(LineError::new(rest, Problem::EndOfLine));
        }
    }

    Ok(ParsedLine::Content(LineContent::Sample(SampleLine {
        series: start..end,
        value,
        timestamp,
        exemplar: None,
    })))
}

/// Parses an OpenMetrics line without its newline.
#[inline]
pub(super) fn open_metrics(
    line: &[u8],
    series_end: Option<usize>,
) -> Result<ParsedLine, LineError> {
    let end = match series_end {
        Some(end) => end,
        None => match line.first() {
            None => return Err(LineError::new(0, Problem::BlankLine)),
            Some(b'#') => return parse_metadata(line),
            Some(_) => walk_series(line, 0, TextDialect::OpenMetrics, &mut ())?,
        },
    };

    let (value, at) = parse_number(line, end, Problem::Value)?;
    let mut at = at;
    let mut timestamp = None;
    if !bytes_from(line, at).is_empty() && !is_exemplar(bytes_from(line, at)) {
        let (seconds, stop) = parse_number(line, at, Problem::Timestamp)?;
        timestamp = Some(to_milliseconds(seconds).ok_or(LineError::new(at, Problem::Timestamp))?);
        at = stop;
    }

    let mut exemplar = None;
    if is_exemplar(bytes_from(line, at)) {
        let (found, stop) = read_exemplar(line, at)?;
        exemplar = Some(found);
        at = stop;
    }

    if at < line.len() {
        return Err(LineError::new(at, Problem::EndOfLine));
    }
    Ok(ParsedLine::Content(LineContent::Sample(SampleLine {
        series: 0..end,
        value,
        timestamp,
        exemplar,
    })))
}

/// The prefix of an exemplar.
const EXEMPLAR: &[u8] = b" # {";

fn is_exemplar(rest: &[u8]) -> bool {
    rest.starts_with(EXEMPLAR)
}

fn read_exemplar(line: &[u8], start: usize) -> Result<(ExemplarRange, usize), LineError> {
    let labels = start + EXEMPLAR.len();
    let end = walk_exemplar(line, labels, &mut ())?;
    let (value, mut at) = parse_number(line, end, Problem::Value)?;
    let mut timestamp = None;
    if at < line.len() {
        let (seconds, stop) = parse_number(line, at, Problem::Timestamp)?;
        timestamp = Some(to_milliseconds(seconds).ok_or(LineError::new(at, Problem::Timestamp))?);
        at = stop;
    }
    let exemplar = ExemplarRange {
        labels: labels..end,
        value,
        timestamp,
    };
    Ok((exemplar, at))
}

#[inline]
fn bytes_from(line: &[u8], at: usize) -> &[u8] {
    line.get(at..).unwrap_or_default()
}

#[inline]
fn token_end(line: &[u8], at: usize, is_end: impl Fn(&u8) -> bool) -> usize {
    at + bytes_from(line, at)
        .iter()
        .position(is_end)
        .unwrap_or(bytes_from(line, at).len())
}

/// Parses a number after exactly one space and returns it with its end offset.
#[inline]
fn parse_number(line: &[u8], at: usize, problem: Problem) -> Result<(f64, usize), LineError> {
    if line.get(at) != Some(&b' ') {
        return Err(LineError::new(at, problem));
    }
    let end = token_end(line, at + 1, |byte| *byte == b' ');
    let value = parse_float(&line[at + 1..end]).ok_or(LineError::new(at + 1, problem))?;
    Ok((value, end))
}

/// Converts seconds to milliseconds, saturating at the limits of `i64`. Returns `None` for NaN and infinity.
fn to_milliseconds(seconds: f64) -> Option<i64> {
    seconds.is_finite().then_some((seconds * 1000.0) as i64)
}

/// Parses an unsigned decimal, the timestamp syntax of format 0.0.4.
fn parse_digits(text: &[u8]) -> Option<i64> {
    let all = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    all.then(|| str::from_utf8(text).ok()?.parse().ok())?
}

/// Parses a 0.0.4 comment line whose `#` is at `hash`.
fn parse_comment(line: &[u8], hash: usize) -> Result<ParsedLine, LineError> {
    let word = skip_whitespace(line, hash + 1, TextDialect::Text);
    let is = |expected: &[u8]| {
        word > hash + 1
            && bytes_from(line, word).starts_with(expected)
            && matches!(line.get(word + expected.len()), Some(b' ' | b'\t'))
    };
    let is_help = is(b"HELP");
    if !is_help && !is(b"TYPE") {
        return Ok(ParsedLine::Nothing);
    }
    let name = skip_whitespace(line, word + 4, TextDialect::Text);
    let (family, end) = parse_family_name(line, name)?;
    // The text is optional and follows the name after one separator byte.
    let text = (end + 1).min(line.len())..line.len();
    if is_help {
        return parse_help(line, family, text);
    }
    let kind = MetricKind::from_text(&line[text.clone()]);
    let kind = kind.ok_or(LineError::new(text.start, Problem::Kind))?;
    Ok(ParsedLine::Content(LineContent::Kind { family, kind }))
}

/// Parses an OpenMetrics line that starts with `#`.
fn parse_metadata(line: &[u8]) -> Result<ParsedLine, LineError> {
    if line == b"# EOF" {
        return Ok(ParsedLine::End);
    }
    let keyword = ["# HELP ", "# TYPE ", "# UNIT "]
        .into_iter()
        .find(|keyword| line.starts_with(keyword.as_bytes()));
    let Some(keyword) = keyword else {
        return Err(LineError::new(0, Problem::Start));
    };

    let (family, end) = parse_family_name(line, keyword.len())?;
    if line.get(end) != Some(&b' ') {
        return Err(LineError::new(end, Problem::EndOfLine));
    }

    let text = end + 1..line.len();
    match keyword {
        "# HELP " => parse_help(line, family, text),
        "# TYPE " => {
            let kind = MetricKind::from_open_metrics(&line[text.clone()]);
            let kind = kind.ok_or(LineError::new(text.start, Problem::Kind))?;
            Ok(ParsedLine::Content(LineContent::Kind { family, kind }))
        }
        _ => {
            let unit = &line[text.clone()];
            let stem = line[family.clone()].strip_suffix(unit);
            let is_suffix = unit.is_empty() || stem.is_some_and(|stem| stem.ends_with(b"_"));
            if is_suffix && str::from_utf8(unit).is_ok() {
                Ok(ParsedLine::Content(LineContent::Unit {
                    family,
                    unit: text,
                }))
            } else {
                Err(LineError::new(text.start, Problem::Unit))
            }
        }
    }
}

fn parse_help(
    line: &[u8],
    family: Range<usize>,
    text: Range<usize>,
) -> Result<ParsedLine, LineError> {
    match str::from_utf8(&line[text.clone()]) {
        Ok(_) => Ok(ParsedLine::Content(LineContent::Help { family, text })),
        Err(error) => Err(LineError::new(
            text.start + error.valid_up_to(),
            Problem::Utf8,
        )),
    }
}

/// Returns the range of the family name at `at`, without quotes, and its end offset.
fn parse_family_name(line: &[u8], at: usize) -> Result<(Range<usize>, usize), LineError> {
    if line.get(at) == Some(&b'"') {
        let (name, end) = read_quoted(line, at)?;
        return if name.is_empty() {
            Err(LineError::new(at, Problem::EmptyName))
        } else {
            Ok((at + 1..end - 1, end))
        };
    }
    match metric_name_end(line, at) {
        end if end > at => Ok((at..end, end)),
        _ => Err(LineError::new(at, Problem::MetricName)),
    }
}
