//! Classifies the responses of the write API, and finds the lines that an error is about.

use engine::{delivery::DeliveryVerdict, net::client::BackendResponse};
use serde_json::Value as Json;

use super::line::push_name;
use crate::{
    http_client::{check_status, describe_response},
    outcomes::{busy, deferred},
    records::ItemRecord,
};

/// The starts of the errors about lines, in InfluxDB 1, 2 and 3.
const LINE_ERRORS: [&str; 5] = [
    "field type conflict",
    "line protocol parsing error",
    "partial write",
    "unable to parse",
    "write buffer error: parsing for line protocol failed",
];

/// The starts of the errors that only an operator can fix, but whose status is 400 or 500.
const CONFIGURATION_ERRORS: [&str; 4] = [
    "database is required",
    "invalid precision",
    "Please provide either",
    "retention policy not found",
];

pub(super) enum WriteError {
    Lines(LineRejection),
    Request(DeliveryVerdict),
}

/// Some lines were rejected. InfluxDB reports one error per write, so the others may not be stored.
pub(super) struct LineRejection {
    pub(super) message: String,
}

pub(super) fn check_response(response: &BackendResponse) -> Result<(), WriteError> {
    let Err(by_status) = check_status(response) else {
        return Ok(());
    };
    let body: Json = serde_json::from_slice(&response.body).unwrap_or_default();
    let error = body["error"]
        .as_str()
        .or(body["message"].as_str())
        .unwrap_or_default();
    let error = error.trim_start_matches("failure writing points to database: ");
    let starts_with_any = |starts: &[&str]| starts.iter().any(|start| error.starts_with(start));
    let message = describe_response(response);

    Err(WriteError::Request(match response.status.as_u16() {
        // The shard is pending deletion.
        400 | 422 if error.starts_with("partial write: shard ") => deferred(message),
        400 | 422 if starts_with_any(&LINE_ERRORS) => {
            return Err(WriteError::Lines(LineRejection {
                message: error.to_owned(),
            }));
        }
        400 | 500 if starts_with_any(&CONFIGURATION_ERRORS) => DeliveryVerdict::denied(message),
        500 if error.contains("cache-max-memory-size exceeded") => busy(message),
        _ => by_status,
    }))
}

impl LineRejection {
    /// Whether the error accounts for every line of a write.
    pub(super) fn covers(&self, lines: usize) -> bool {
        lines == 1 || self.count_dropped() == Some(lines)
    }

    /// The reason in the ledger.
    pub(super) fn reason(&self) -> &'static str {
        if self.is_about_age() {
            "too_old"
        } else {
            "invalid"
        }
    }

    /// Splits the lines of the rejected write into smaller writes, of which the last probably has
    /// only rejected lines. A wrong guess costs more writes, but no data.
    pub(super) fn split_lines(&self, lines: Vec<ItemRecord>) -> Vec<Vec<ItemRecord>> {
        let dropped = self.count_dropped().unwrap_or_default();
        let (mut suspects, mut others): (Vec<_>, Vec<_>) = if self.is_about_age() {
            let mut times: Vec<u64> = lines.iter().map(parse_time).collect();
            times.sort();
            let oldest_retained = times.get(dropped).copied().unwrap_or_default();
            lines
                .into_iter()
                .partition(|line| parse_time(line) < oldest_retained)
        } else if let Some(conflict) = TypeConflict::parse(&self.message) {
            lines.into_iter().partition(|line| conflict.matches(line))
        } else {
            (Vec::new(), lines)
        };
        if others.is_empty() {
            std::mem::swap(&mut suspects, &mut others);
        }

        let mut writes = Vec::new();
        if suspects.len() < dropped.max(1) {
            writes.push(others.split_off(others.len() / 2));
        }
        writes.extend([others, suspects]);
        writes.retain(|lines| !lines.is_empty());
        writes
    }

    fn count_dropped(&self) -> Option<usize> {
        let (_, rest) = self.message.rsplit_once(" dropped=")?;
        let count = rest.split(' ').next()?.parse().ok();

        // Other errors can end with a quoted line.
        count.filter(|_| self.message.starts_with("partial write: "))
    }

    fn is_about_age(&self) -> bool {
        let starts = [
            "partial write: points beyond retention policy",
            "partial write: dropped ",
        ];
        starts.iter().any(|start| self.message.starts_with(start))
    }
}

fn parse_time(line: &ItemRecord) -> u64 {
    let digits = line
        .bytes
        .rsplit(|byte| *byte == b' ')
        .next()
        .unwrap_or_default();
    String::from_utf8_lossy(digits)
        .trim_end()
        .parse()
        .unwrap_or_default()
}

/// A field whose type differs from the stored one. The names are escaped as in a line.
struct TypeConflict<'a> {
    measurement: String,
    /// The field's name and `=`.
    assignment: String,
    rejected_type: &'a str,
}

impl<'a> TypeConflict<'a> {
    fn parse(message: &'a str) -> Option<Self> {
        let (_, rest) = message.split_once("field type conflict: input field \"")?;
        let (field, rest) = rest.split_once("\" on measurement \"")?;
        let (measurement, rest) = rest.split_once("\" is type ")?;
        let (rejected_type, _) = rest.split_once(',')?;

        let mut conflict = Self {
            measurement: String::new(),
            assignment: String::new(),
            rejected_type,
        };
        push_name(&mut conflict.measurement, measurement, ", ");
        push_name(&mut conflict.assignment, field, ",= ");
        conflict.assignment.push('=');
        Some(conflict)
    }

    fn matches(&self, line: &ItemRecord) -> bool {
        const DELIMITERS: [char; 2] = [',', ' '];

        let line = String::from_utf8_lossy(&line.bytes);
        let rest = line.strip_prefix(&self.measurement);
        let Some(rest) = rest.filter(|rest| rest.starts_with(DELIMITERS)) else {
            return false;
        };

        rest.match_indices(&self.assignment)
            .any(|(start, assignment)| {
                let value_type = match rest[start + assignment.len()..].split(DELIMITERS).next() {
                    Some(value) if value.starts_with('"') => "string",
                    Some(value) if value.ends_with('i') => "integer",
                    _ => "float",
                };
                rest[..start].ends_with(DELIMITERS) && value_type == self.rejected_type
            })
    }
}
