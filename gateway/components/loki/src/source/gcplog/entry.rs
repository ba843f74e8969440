//! Converts Google Cloud log entries to Loki entries.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use engine::{
    batch::{Labels, LokiEntry},
    graph::{ComponentContext, ComponentError},
    relabel::RelabelRules,
};
use serde::{Deserialize, Deserializer};
use support::time::log_time;

use super::super::labeler::EntryLabeler;
use crate::text;

pub(super) struct EntryConverter {
    labeler: EntryLabeler,
    keeps_time: bool,
    is_whole: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LogEntry {
    #[serde(deserialize_with = "or_default")]
    log_name: String,
    #[serde(deserialize_with = "or_default")]
    resource: MonitoredResource,
    #[serde(deserialize_with = "or_default")]
    timestamp: String,
    #[serde(deserialize_with = "or_default")]
    receive_timestamp: String,
    #[serde(deserialize_with = "or_default")]
    severity: String,
    #[serde(deserialize_with = "or_default")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    text_payload: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MonitoredResource {
    #[serde(deserialize_with = "or_default")]
    r#type: String,
    #[serde(deserialize_with = "or_default")]
    labels: BTreeMap<String, String>,
}

/// Go programs encode empty values as `null`.
pub(crate) fn or_default<'d, T: Default + Deserialize<'d>, D: Deserializer<'d>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

impl EntryConverter {
    pub(super) fn new(
        ctx: &ComponentContext,
        labels: &BTreeMap<String, String>,
        rules: &RelabelRules,
        keeps_time: bool,
        is_whole: bool,
    ) -> Self {
        Self {
            labeler: EntryLabeler::with_job(ctx, labels, rules.clone()),
            keeps_time,
            is_whole,
        }
    }

    /// Converts one entry. Returns `None` if relabeling drops it.
    ///
    /// # Errors
    /// Fails if the data is not a valid log entry.
    pub(super) fn line(
        &mut self,
        data: &[u8],
        extra_labels: &[(String, String)],
    ) -> Result<Option<(Arc<Labels>, LokiEntry)>, ComponentError> {
        let entry: LogEntry = serde_json::from_str(&protos::lenient::repair_json(data))?;
        let time = if self.keeps_time {
            entry_time(&entry)?
        } else {
            log_time()
        };

        let set = self.labeler.begin();
        for (name, value) in extra_labels {
            set.push(name, value);
        }
        set.push("__gcp_logname", &entry.log_name);
        set.push("__gcp_resource_type", &entry.resource.r#type);
        set.push("__gcp_severity", &entry.severity);
        for (prefix, labels) in [
            ("__gcp_resource_labels_", &entry.resource.labels),
            ("__gcp_labels_", &entry.labels),
        ] {
            for (name, value) in labels {
                set.push(&format!("{prefix}{}", snake_case(name)), value);
            }
        }
        let Some(labels) = self.labeler.finish() else {
            return Ok(None);
        };

        let has_text = !self.is_whole && !entry.text_payload.trim().is_empty();
        let entry = LokiEntry {
            timestamp_nanoseconds: time,
            line: if has_text {
                entry.text_payload
            } else {
                text(data)
            },
            metadata: Vec::new(),
        };
        Ok(Some((labels, entry)))
    }
}

fn entry_time(entry: &LogEntry) -> Result<i64, ComponentError> {
    let time = match entry.timestamp.as_str() {
        "" => &entry.receive_timestamp,
        time => time,
    };
    let parsed = time.parse::<jiff::Timestamp>();
    let parsed = parsed.map_err(|_| format!("invalid timestamp {time:?}"))?;
    let since = SystemTime::from(parsed).duration_since(UNIX_EPOCH);
    let nanoseconds = since.unwrap_or_default().as_nanos();
    Ok(i64::try_from(nanoseconds).unwrap_or(i64::MAX))
}

/// Converts a key to a label name: `logging.googleapis.com/insertId` becomes
/// `logging_googleapis_com_insert_id`.
pub(super) fn snake_case(name: &str) -> String {
    let characters: Vec<char> = name.chars().collect();
    let mut snake = String::new();
    for (at, character) in characters.iter().enumerate() {
        let before = at.checked_sub(1).map(|before| characters[before]);
        let next = characters.get(at + 1);
        let begins_word = character.is_uppercase()
            && before.is_some_and(|before| {
                before.is_lowercase()
                    || before.is_ascii_digit()
                    || (before.is_uppercase() && next.is_some_and(|next| next.is_lowercase()))
            });
        if begins_word {
            snake.push('_');
        }
        if character.is_alphanumeric() {
            snake.extend(character.to_lowercase())
        } else {
            snake.push('_')
        }
    }
    snake
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    const ENTRY: &str = r#"{
        "logName": "projects/p/logs/x",
        "resource": {"type": "gcs_bucket", "labels": {"bucketName": "b"}},
        "timestamp": "1970-01-01T00:00:01Z",
        "severity": "INFO",
        "textPayload": "hello"
    }"#;

    fn convert_line(keeps_time: bool, is_whole: bool, data: &str) -> Result<LokiEntry, String> {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("loki.source.gcplog.x", services);
        let rules = RelabelRules::default();
        let mut lines = EntryConverter::new(&ctx, &BTreeMap::new(), &rules, keeps_time, is_whole);
        let (labels, entry) = lines
            .line(data.as_bytes(), &[])
            .map_err(|error| error.to_string())?
            .unwrap();
        assert_eq!(labels.to_string(), r#"{job="loki.source.gcplog.x"}"#);
        Ok(entry)
    }

    #[test]
    fn line_is_text_payload_or_whole_entry() {
        let entry = convert_line(true, false, ENTRY).unwrap();
        assert_eq!(
            (&*entry.line, entry.timestamp_nanoseconds),
            ("hello", 1_000_000_000)
        );
        assert_eq!(convert_line(true, true, ENTRY).unwrap().line, ENTRY);
        assert!(
            convert_line(false, false, ENTRY)
                .unwrap()
                .timestamp_nanoseconds
                > 1_000_000_000
        );
        assert!(
            convert_line(true, false, "{}")
                .unwrap_err()
                .contains("time")
        );
        assert!(convert_line(false, false, "hello").is_err());
        let empty = r#"{"labels": null, "textPayload": null, "resource": null}"#;
        assert_eq!(convert_line(false, false, empty).unwrap().line, empty);
    }

    #[test]
    fn keys_are_converted_to_snake_case() {
        for (name, expected) in [
            ("bucketName", "bucket_name"),
            (
                "logging.googleapis.com/timestamp",
                "logging_googleapis_com_timestamp",
            ),
            ("HTTPServer-id", "http_server_id"),
            ("k8s-pod/app", "k8s_pod_app"),
        ] {
            assert_eq!(snake_case(name), expected);
        }
    }
}
