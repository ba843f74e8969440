//! Parses severities.

use std::collections::HashMap;

use crate::{
    EntryError, EntryField, LogEntry, SettingError, Severity, Value, settings::OperatorSettings,
};

pub(crate) struct SeverityParser {
    from: EntryField,
    names: HashMap<String, Severity>,
    /// Whether the severity text is replaced with the standard name.
    overwrites_text: bool,
}

/// Common aliases of the OpenTelemetry severity names.
const DEFAULT_MAPPING: [(&str, &str); 2] = [("warning", "warn"), ("err", "error")];

impl SeverityParser {
    pub(crate) fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        let from = OperatorSettings::required("parse_from", settings.field("parse_from", false)?)?;
        let preset = settings.text("preset")?.unwrap_or("default");

        let mut names = HashMap::new();
        let all = (1..=24).map(Severity);
        if preset != "none" {
            names.extend(all.clone().map(|severity| (severity.name(), severity)));
            names.extend(all.map(|severity| (severity.0.to_string(), severity)));
        }
        match preset {
            "none" | "aliases" | "otel" => {}
            // The Collector treats any other preset as the default.
            _ => {
                for (default, name) in DEFAULT_MAPPING {
                    for degree in ["", "2", "3", "4"] {
                        let severity = Severity::named(&format!("{name}{degree}"));
                        names.extend(severity.map(|found| (format!("{default}{degree}"), found)));
                    }
                }
            }
        }

        if let Some(mapping) = settings.inside("mapping")? {
            for (name, values) in mapping.entries() {
                // As in the Collector, an unknown name stands for the default severity.
                let numbered = name
                    .parse()
                    .ok()
                    .filter(|number| (1..=24).contains(number))
                    .map(Severity);
                let severity = numbered
                    .or_else(|| Severity::named(&name.to_ascii_lowercase()))
                    .unwrap_or_default();
                let values = match values {
                    Value::Array(values) => values.as_slice(),
                    Value::Null => &[],
                    value => std::slice::from_ref(value),
                };
                for value in values {
                    let meant = expand_mapping(value).ok_or_else(|| {
                        SettingError::invalid(format!("{value} cannot be parsed as a severity"))
                    })?;
                    names.extend(meant.into_iter().map(|text| (text, severity)));
                }
            }
        }

        Ok(Self {
            from,
            names,
            overwrites_text: settings.flag("overwrite_text", false)?,
        })
    }

    pub(crate) fn parse(&self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let value = self
            .from
            .get(entry)
            .ok_or_else(|| EntryError::MissingInput(self.from.clone()))?;
        let text = match value {
            Value::String(text) => text.clone(),
            value => to_integer(value)
                .ok_or_else(|| {
                    EntryError::invalid(format!(
                        "{value} cannot be a severity: \
                    expected a string or an integer"
                    ))
                })?
                .to_string(),
        };
        let severity = self.names.get(&text.to_lowercase()).copied();
        entry.severity = severity.unwrap_or_default();
        entry.severity_text = match severity {
            Some(severity) if self.overwrites_text && severity.0 > 0 => {
                severity.name().to_uppercase()
            }
            _ => text,
        };
        Ok(())
    }
}

/// Converts an integral number.
fn to_integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| {
        let number = value.as_f64().filter(|number| number.fract() == 0.0)?;
        Some(number as i64)
    })
}

/// Expands a mapping value to the strings that it matches: itself, a class such as `4xx`, or a
/// range.
fn expand_mapping(value: &Value) -> Option<Vec<String>> {
    let range = |from: i64, to: i64| -> Option<Vec<String>> {
        let (from, to) = (from.min(to), from.max(to));
        const RANGE_MAX: i64 = 10_000;
        (to - from < RANGE_MAX).then(|| (from..=to).map(|number| number.to_string()).collect())
    };
    match value {
        Value::String(text) => match text.as_str() {
            "2xx" => range(200, 299),
            "3xx" => range(300, 399),
            "4xx" => range(400, 499),
            "5xx" => range(500, 599),
            text => Some(vec![text.to_lowercase()]),
        },
        Value::Object(bounds) => range(
            to_integer(bounds.get("min")?)?,
            to_integer(bounds.get("max")?)?,
        ),
        value => Some(vec![to_integer(value)?.to_string()]),
    }
}
