//! Splits the messages of Azure Monitor's diagnostic settings into log lines.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use support::rate_limited_log::RateLimitedLog;
use tokio::time::Instant;

use crate::source::kafka::records::RecordLine;

/// A message with more records is not split, because each entry takes memory however short it is.
/// A message of 1 MiB holds fewer resource logs.
const RECORDS_MAX: usize = 20_000;

/// A JSON object with unparsed values.
type RawObject<'a> = BTreeMap<String, &'a RawValue>;

/// Splits messages, and logs those that it drops.
pub(super) struct MessageSplitter {
    allows_custom: bool,
    log: RateLimitedLog,
}

impl MessageSplitter {
    pub(super) fn new(allows_custom: bool) -> Self {
        Self {
            allows_custom,
            log: RateLimitedLog::default(),
        }
    }

    /// Appends a message's lines, and returns the number of lines that it dropped.
    pub(super) fn split(&self, message: &[u8], lines: &mut Vec<RecordLine>) -> u64 {
        let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(message);
        let requoted;
        let mut found = parse_records(&text);
        if found.is_none() && text.contains('\'') {
            // Azure Functions writes some objects with single quotes.
            requoted = text.replace('\'', "\"");
            found = parse_records(&requoted);
        }
        let Some(found) = found else {
            return self.handle_custom(message, lines);
        };
        let mut dropped = 0;
        for record in found {
            match resource_log(record.get()) {
                Some(line) => lines.push(line),
                None => dropped += self.handle_custom(record.get().as_bytes(), lines),
            }
        }
        dropped
    }

    fn handle_custom(&self, value: &[u8], lines: &mut Vec<RecordLine>) -> u64 {
        if self.allows_custom {
            lines.push(RecordLine::plain(value));
            return 0;
        }
        if let Some(times) = self.log.count("custom", Instant::now()) {
            tracing::warn!(
                times,
                "dropping a record that is not an Azure resource log; see disallow_custom_messages"
            );
        }
        1
    }
}

/// Azure's services differ in how they capitalize field names.
fn find_field<'a>(object: &RawObject<'a>, name: &str) -> Option<&'a str> {
    let (_, value) = object
        .iter()
        .rfind(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(RawValue::get(value))
}

fn parse_records(message: &str) -> Option<Vec<&RawValue>> {
    let object: RawObject<'_> = serde_json::from_str(message).ok()?;
    let records: Vec<&RawValue> = serde_json::from_str(find_field(&object, "records")?).ok()?;
    (1..=RECORDS_MAX)
        .contains(&records.len())
        .then_some(records)
}

/// Returns `None` if the record lacks a field that the resource log schema requires.
fn resource_log(record: &str) -> Option<RecordLine> {
    let object: RawObject<'_> = serde_json::from_str(record).ok()?;
    let string = |name: &str| {
        let value: String = serde_json::from_str(find_field(&object, name)?).ok()?;
        (!value.is_empty()).then_some(value)
    };
    string("resourceId")?;
    string("operationName")?;
    let time = string("time").or_else(|| string("timeStamp"))?;
    let time = time.parse::<jiff::Timestamp>().ok();
    Some(RecordLine {
        label: Some(("__azure_event_hubs_category", string("category")?)),
        timestamp: time.and_then(|time| i64::try_from(time.as_nanosecond()).ok()),
        text: record.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = r#"{"time": "1970-01-01T00:00:01.0000002Z", "category": "Audit",
        "resourceId": "/r", "operationName": "read"}"#;

    fn split_message(message: &str, allows_custom: bool) -> (Vec<RecordLine>, u64) {
        let mut lines = Vec::new();
        let dropped = MessageSplitter::new(allows_custom).split(message.as_bytes(), &mut lines);
        (lines, dropped)
    }

    fn audit_line(text: &str) -> RecordLine {
        RecordLine {
            text: text.to_owned(),
            timestamp: Some(1_000_000_200),
            label: Some(("__azure_event_hubs_category", "Audit".to_owned())),
        }
    }

    #[test]
    fn custom_record_does_not_affect_the_others() {
        let message = format!(r#"{{"records": [{LOG}, 7]}}"#);
        assert_eq!(
            split_message(&message, true),
            (vec![audit_line(LOG), RecordLine::plain(b"7")], 0)
        );
        assert_eq!(split_message(&message, false), (vec![audit_line(LOG)], 1));
    }

    #[test]
    fn accepts_other_spellings_and_single_quotes() {
        let log = LOG
            .replace("time", "timeStamp")
            .replace("category", "Category");
        let message = format!("\u{feff}{{\"records\": [{}]}}", log.replace('"', "'"));
        assert_eq!(split_message(&message, false), (vec![audit_line(&log)], 0));
    }

    #[test]
    fn other_messages_stay_unchanged() {
        let many = format!(r#"{{"records": [{}0]}}"#, "0,".repeat(RECORDS_MAX));
        for message in ["it's text", r#"{"records": []}"#, LOG, many.as_str()] {
            assert_eq!(
                split_message(message, true).0,
                [RecordLine::plain(message.as_bytes())]
            );
            assert_eq!(split_message(message, false), (Vec::new(), 1));
        }
    }
}
