//! Parses a line with the Collector's rules, which are stricter than those of the StatsD exporter.

use std::collections::BTreeMap;

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StatsdType {
    Counter,
    Gauge,
    Timing,
    Timer,
    Histogram,
    Distribution,
}

impl StatsdType {
    pub fn attribute_value(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Timing | Self::Timer => "timing",
            Self::Histogram => "histogram",
            Self::Distribution => "distribution",
        }
    }

    pub fn is_timer(self) -> bool {
        matches!(self, Self::Timing | Self::Timer)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("expected NAME:VALUE|TYPE")]
    Format,
    #[error("expected the type c, g, ms, h or d")]
    Type,
    #[error("the value, sample rate or timestamp is not a finite number")]
    Number,
    #[error("a tag has no name, or has no value and enable_simple_tags is false")]
    Tag,
    #[error("a field after the type is not supported for that type")]
    Field,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct StatsdSeries {
    pub name: String,
    pub kind: StatsdType,
    pub tags: BTreeMap<String, String>,
}

pub struct StatsdSample {
    pub value: f64,
    /// Whether the value has a sign, so that it changes a gauge instead of setting it.
    pub is_relative: bool,
    pub rate: f64,
    pub unix_nanoseconds: Option<u64>,
}

pub fn parse_line(
    line: &str,
    allows_simple_tags: bool,
) -> Result<(StatsdSeries, StatsdSample), LineError> {
    let mut fields = line.split('|');
    let (name, value) = fields
        .next()
        .and_then(|first| first.split_once(':'))
        .filter(|(name, _)| !name.is_empty())
        .ok_or(LineError::Format)?;
    let kind = match fields.next().ok_or(LineError::Format)? {
        "c" => StatsdType::Counter,
        "g" => StatsdType::Gauge,
        "ms" => StatsdType::Timing,
        "h" => StatsdType::Histogram,
        "d" => StatsdType::Distribution,
        _ => return Err(LineError::Type),
    };

    let mut tags = BTreeMap::new();
    let mut sample = StatsdSample {
        value: parse_number(value)?,
        is_relative: value.starts_with(['+', '-']),
        rate: 1.0,
        unix_nanoseconds: None,
    };
    for field in fields.take_while(|field| !field.is_empty()) {
        match field.split_at_checked(1) {
            Some(("@", rate)) => {
                let rate = parse_number(rate)?;
                sample.rate = if rate > 0.0 { rate.min(1.0) } else { 1.0 };
            }
            Some(("#", list)) => {
                for tag in list.split(',').filter(|tag| !tag.is_empty()) {
                    let (key, value) = tag.split_once(':').unwrap_or((tag, ""));
                    if key.is_empty() || value.is_empty() && !allows_simple_tags {
                        return Err(LineError::Tag);
                    }
                    tags.insert(key.to_owned(), value.to_owned());
                }
            }
            Some(("T", seconds)) if matches!(kind, StatsdType::Counter | StatsdType::Gauge) => {
                let seconds: u64 = seconds.parse().map_err(|_| LineError::Number)?;
                sample.unix_nanoseconds =
                    seconds.checked_mul(1_000_000_000).filter(|time| *time > 0);
            }
            _ => {
                let container = field.strip_prefix("c:").ok_or(LineError::Field)?;
                if !container.is_empty() {
                    tags.insert("container.id".to_owned(), container.to_owned());
                }
            }
        }
    }
    Ok((
        StatsdSeries {
            name: name.to_owned(),
            kind,
            tags,
        },
        sample,
    ))
}

fn parse_number(text: &str) -> Result<f64, LineError> {
    text.parse()
        .ok()
        .filter(|number: &f64| number.is_finite())
        .ok_or(LineError::Number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::parse_line;

    proptest! {
        #[test]
        fn accepted_lines_have_usable_values(
            line in r"[aé]{0,2}:[+-]?([0-9]{1,3}|1e999|nan|inf)\|(c|g|ms|h|d|s)(\|(@|#|T|c:|é)([0-9]{1,21}|-1|0\.5|nan|[aé:,]{0,6})){0,3}",
            allows_simple_tags in any::<bool>(),
        ) {
            if let Ok((series, sample)) = parse_line(&line, allows_simple_tags) {
                prop_assert!(!series.name.is_empty());
                prop_assert!(!series.tags.contains_key(""));
                prop_assert!(sample.value.is_finite());
                prop_assert!(sample.rate > 0.0 && sample.rate <= 1.0);
            }
        }
    }
}
