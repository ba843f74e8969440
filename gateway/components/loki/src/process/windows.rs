//! The stages for Windows events: `eventlogmessage` and `windowsevent`.

use super::{
    super::labels::{is_name, sanitize},
    line::{ExtractedValues, PipelineLine},
    stage::LineStage,
};
use support::ArgumentError;

/// Extracts `key: value` lines from a Windows event message.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct EventLogMessageStage {
    /// Whether to skip keys that are not valid label names. If `false`, they are sanitized.
    #[attr(default = false)]
    drop_invalid_labels: bool,
    /// Whether to overwrite existing extracted values. If `false`, new ones get the suffix
    /// `_extracted`.
    #[attr(default = false)]
    overwrite_existing: bool,
    /// Name of the extracted value that contains the message.
    #[attr(default = "message")]
    pub(super) source: String,
}

/// Extracts values from the sections of a Windows event message.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct WindowsEventStage {
    /// Whether to skip keys that are not valid label names. If `false`, they are sanitized.
    #[attr(default = false)]
    drop_invalid_labels: bool,
    /// Whether to overwrite existing extracted values. If `false`, new ones get the suffix
    /// `_extracted`.
    #[attr(default = false)]
    overwrite_existing: bool,
    /// Name of the extracted value that contains the message.
    #[attr(default = "message")]
    pub(super) source: String,
}

/// Returns the extracted value name for a key, or `None` to skip it.
fn value_name(
    key: &str,
    is_valid: fn(&str) -> bool,
    extracted: &ExtractedValues,
    [drops_invalid, overwrites]: [bool; 2],
) -> Option<String> {
    let mut name = if is_valid(key) {
        key.to_owned()
    } else if drops_invalid {
        return None;
    } else {
        sanitize(key)
    };
    if !overwrites && extracted.get(&name).is_some() {
        name.push_str("_extracted");
    }
    Some(name)
}

impl EventLogMessageStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if is_name(&self.source) {
            Ok(())
        } else {
            let reason = format!("is {:?}, which is not a valid label name", self.source);
            Err(ArgumentError::new("source", reason))
        }
    }
}

impl LineStage for EventLogMessageStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let values = &mut line.extracted;
        let Some(message) = values.get(&self.source) else {
            return true;
        };
        let Some(message) = message.text().map(|text| text.into_owned()) else {
            return false;
        };
        for part in message.split("\r\n") {
            let Some((key, value)) = part.split_once(':') else {
                continue;
            };
            let settings = [self.drop_invalid_labels, self.overwrite_existing];
            if let Some(name) = value_name(key, is_name, values, settings) {
                values.set_text(&name, value.trim());
            }
        }
        true
    }
}

impl WindowsEventStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.source.is_empty() {
            Err(ArgumentError::new("source", "must not be empty"))
        } else {
            Ok(())
        }
    }

    fn set(&self, values: &mut ExtractedValues, key: &str, value: &str) {
        let key = key.replace(['\t', '\r', '\n', ' '], "");
        let settings = [self.drop_invalid_labels, self.overwrite_existing];
        // As in Alloy, any non-empty key is valid here.
        if let Some(name) = value_name(&key, |key| !key.is_empty(), values, settings) {
            let value = value.replace(['\t', '\r', '\n'], "");
            values.set_text(&name, value.trim());
        }
    }

    fn section(&self, values: &mut ExtractedValues, section: &str) {
        let lines: Vec<&str> = section.split("\r\n").collect();
        let mut prefix = "";
        let mut index = 0;
        while let Some(line) = lines.get(index) {
            index += 1;
            let Some((key, value)) = line.split_once(':') else {
                continue;
            };
            if value.is_empty() {
                // A section title prefixes the section's keys.
                if index == 1 {
                    prefix = key;
                }
                continue;
            }

            let mut value = value.to_owned();
            while let Some(next) = lines.get(index)
                && !next.is_empty()
                && !next.contains(':')
            {
                value.push(',');
                value.push_str(next);
                index += 1;
            }

            match prefix {
                "" => self.set(values, key, &value),
                prefix => self.set(values, &format!("{prefix}_{key}"), &value),
            }
        }
    }
}

impl LineStage for WindowsEventStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let values = &mut line.extracted;
        let Some(message) = values.get(&self.source) else {
            return true;
        };
        let Some(message) = message.text().map(|text| text.into_owned()) else {
            return false;
        };
        let mut sections = message.split("\r\n\r\n");
        if let Some(description) = sections.next() {
            self.set(values, "Description", description);
        }
        for section in sections {
            self.section(values, section);
        }
        true
    }
}
