//! The `beats_select` operator, which derives an index or topic from Filebeat's format strings.

use ottl::Compile;

use super::{Event, condition, deny_unknown, elements, fields, required_text, to_timestamp};
use crate::{EntryError, SettingError, Value, pipeline::Change, settings::OperatorSettings};

/// Joda date patterns and their `strftime` equivalents.
const DATE_PATTERNS: [(&str, &str); 10] = [
    ("yyyy", "%Y"),
    ("YYYY", "%Y"),
    ("xxxx", "%G"),
    ("yy", "%y"),
    ("YY", "%y"),
    ("MM", "%m"),
    ("ww", "%V"),
    ("dd", "%d"),
    ("HH", "%H"),
    ("mm", "%M"),
];

enum FormatPart {
    Text(String),
    Field {
        path: String,
        default: Option<String>,
    },
    Date(String),
}

pub(crate) fn build(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("field", settings.field("field", false)?)?;
    let lowercases = settings.flag("lowercase", false)?;

    let mut rules = Vec::new();
    for rule in elements(settings.value("rules")) {
        let rule = OperatorSettings::new(rule)?;
        let format = parse_format(&required_text(&rule, "value")?).ok_or_else(|| {
            SettingError::invalid("a format string supports only %{[field]}, %{[field]:default} and numeric dates such as %{+yyyy.MM.dd}")
        })?;
        rules.push((condition::build(rule.value("when"), compile)?, format));
        deny_unknown(&rule)?;
    }

    Ok(Box::new(move |entry| {
        let time = entry.timestamp.unwrap_or(entry.observed);
        let selected = rules.iter().find_map(|(test, format)| {
            let event = entry.body.as_object().filter(|event| test(event))?;
            render_format(format, event, time)
        });
        let text = selected.ok_or_else(|| {
            EntryError::invalid("no rule applies, or the event lacks a field of its format string")
        })?;
        let text = if lowercases {
            text.to_lowercase()
        } else {
            text
        };
        field.set(entry, text.into());
        Ok(())
    }))
}

fn parse_format(format: &str) -> Option<Vec<FormatPart>> {
    let mut pieces = format.split("%{");
    let mut parts = vec![FormatPart::Text(pieces.next()?.to_owned())];
    for piece in pieces {
        let (reference, text) = piece.split_once('}')?;
        parts.push(match reference.strip_prefix('+') {
            Some(pattern) => FormatPart::Date(date_format(pattern)?),
            None => {
                let mut halves = reference.splitn(2, ':');
                let path = halves
                    .next()?
                    .strip_prefix('[')?
                    .strip_suffix(']')?
                    .replace("][", ".");
                FormatPart::Field {
                    path,
                    default: halves.next().map(str::to_owned),
                }
            }
        });
        parts.push(FormatPart::Text(text.to_owned()));
    }
    Some(parts)
}

fn date_format(pattern: &str) -> Option<String> {
    let runs = pattern.as_bytes().chunk_by(|left, right| left == right);
    runs.map(|run| match run[0] {
        b'.' | b'-' | b'_' => std::str::from_utf8(run).ok(),
        _ => DATE_PATTERNS
            .iter()
            .find(|(joda, _)| joda.as_bytes() == run)
            .map(|(_, format)| *format),
    })
    .collect()
}

fn render_format(format: &[FormatPart], event: &Event, time: i64) -> Option<String> {
    let parts = format.iter().map(|part| match part {
        FormatPart::Text(text) => Some(text.clone()),
        FormatPart::Date(format) => Some(to_timestamp(time).strftime(format).to_string()),
        FormatPart::Field { path, default } => match fields::get(event, path) {
            Some(Value::String(text)) if !text.is_empty() || default.is_none() => {
                Some(text.clone())
            }
            Some(scalar @ (Value::Number(_) | Value::Bool(_))) => Some(scalar.to_string()),
            _ => default.clone(),
        },
    });
    parts
        .collect::<Option<String>>()
        .filter(|text| !text.is_empty())
}
