//! Log record severities.

use syntax::{FromValue, Value, ValueError};

/// Severity names, starting at number 1.
pub const SEVERITIES: [&str; 24] = [
    "TRACE", "TRACE2", "TRACE3", "TRACE4", "DEBUG", "DEBUG2", "DEBUG3", "DEBUG4", "INFO", "INFO2",
    "INFO3", "INFO4", "WARN", "WARN2", "WARN3", "WARN4", "ERROR", "ERROR2", "ERROR3", "ERROR4",
    "FATAL", "FATAL2", "FATAL3", "FATAL4",
];

/// A severity number, configured by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Severity(pub i32);

impl FromValue for Severity {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        let name = String::from_value(value)?;
        (1..)
            .zip(SEVERITIES)
            .find_map(|(number, found)| (found == name).then_some(Self(number)))
            .ok_or_else(|| ValueError::not_one_of(&name, &SEVERITIES))
    }

    fn type_name() -> String {
        "string".to_owned()
    }

    fn keywords() -> &'static [&'static str] {
        &SEVERITIES
    }
}
