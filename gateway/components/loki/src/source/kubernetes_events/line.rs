//! Formats an event as a log line, identically to Alloy.

use std::fmt::Write;

use gocompat::go_json;
use k8s_openapi::api::core::v1::Event;
use serde_json::{Map, Value as Json};

use crate::labels::quote;

/// The format of a line.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineFormat {
    /// JSON.
    #[keyword("json")]
    Json,
    /// logfmt.
    #[keyword("logfmt")]
    Logfmt,
}

/// Returns the Unix time in nanoseconds of an event's most recent occurrence.
pub(super) fn event_time(event: &Event) -> u64 {
    let series = event.series.as_ref();
    let observed = series.and_then(|series| series.last_observed_time.as_ref());
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    let last = last.max(observed.map(|time| time.0));
    let created = || {
        event
            .metadata
            .creation_timestamp
            .as_ref()
            .map(|time| time.0)
    };
    let time = last.or_else(|| event.event_time.as_ref().map(|time| time.0));
    let time = time.or_else(created).map_or(0, |time| time.as_nanosecond());
    u64::try_from(time).unwrap_or_default()
}

/// Formats an event.
pub(super) fn format_line(event: &Event, format: LineFormat) -> String {
    let object = &event.involved_object;
    let source = event.source.as_ref();
    let fields = [
        ("name", &object.name),
        ("kind", &object.kind),
        ("action", &event.action),
        ("objectAPIversion", &object.api_version),
        ("objectRV", &object.resource_version),
        ("eventRV", &event.metadata.resource_version),
        ("reportinginstance", &event.reporting_instance),
        ("reportingcontroller", &event.reporting_component),
        (
            "sourcecomponent",
            source.map_or(&None, |source| &source.component),
        ),
        ("sourcehost", source.map_or(&None, |source| &source.host)),
        ("reason", &event.reason),
        ("type", &event.type_),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| {
        let value = value.as_deref().filter(|value| !value.is_empty())?;
        Some((name, value))
    });
    let count = event.count.filter(|count| *count != 0);
    let message = event.message.as_deref().unwrap_or_default();

    match format {
        LineFormat::Json => {
            let fields = fields.map(|(name, value)| (name.to_owned(), Json::from(value)));
            let mut all: Map<String, Json> = fields.collect();
            all.extend(count.map(|count| ("count".to_owned(), Json::from(count))));
            all.insert("msg".to_owned(), Json::from(message));
            go_json::write(&Json::Object(all))
        }
        LineFormat::Logfmt => {
            let mut line = String::new();
            for (name, value) in fields {
                line.extend([name, "=", value, " "]);
            }
            if let Some(count) = count {
                // Writing to a `String` cannot fail.
                let _ = write!(line, "count={count} ");
            }
            line.push_str("msg=");
            quote(&mut line, message);
            line.push(' ');
            line
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn format_matches_alloy() {
        let event: Event = serde_json::from_value(json!({
            "metadata": { "name": "web.1", "resourceVersion": "77" },
            "involvedObject": { "name": "web", "kind": "Pod", "namespace": "shop", "apiVersion": "v1" },
            "reason": "BackOff", "type": "Warning", "count": 3, "reportingInstance": "",
            "source": { "component": "kubelet", "host": "n1" },
            "message": "Back-off <1m> \"web\"",
            "lastTimestamp": "2026-01-02T03:04:05Z", "eventTime": "2026-01-01T00:00:00.000000Z",
        }))
        .unwrap();
        assert_eq!(
            format_line(&event, LineFormat::Logfmt),
            "name=web kind=Pod objectAPIversion=v1 eventRV=77 sourcecomponent=kubelet sourcehost=n1 \
             reason=BackOff type=Warning count=3 msg=\"Back-off <1m> \\\"web\\\"\" "
        );
        assert_eq!(
            format_line(&event, LineFormat::Json),
            "{\"count\":3,\"eventRV\":\"77\",\"kind\":\"Pod\",\"msg\":\"Back-off \\u003c1m\\u003e \\\"web\\\"\",\
             \"name\":\"web\",\"objectAPIversion\":\"v1\",\"reason\":\"BackOff\",\
             \"sourcecomponent\":\"kubelet\",\"sourcehost\":\"n1\",\"type\":\"Warning\"}"
        );
        assert_eq!(event_time(&event), 1_767_323_045_000_000_000);
        let newer = Event {
            last_timestamp: None,
            ..event
        };
        assert_eq!(event_time(&newer), 1_767_225_600_000_000_000);
    }

    #[test]
    fn repeated_event_has_the_time_of_its_last_occurrence() {
        for last_timestamp in [None, Some("1970-01-01T00:00:02Z")] {
            let event: Event = serde_json::from_value(json!({
                "metadata": {}, "involvedObject": {},
                "eventTime": "1970-01-01T00:00:01.000000Z", "lastTimestamp": last_timestamp,
                "series": { "count": 36, "lastObservedTime": "1970-01-01T00:00:09.000000Z" },
            }))
            .unwrap();
            assert_eq!(event_time(&event), 9_000_000_000);
        }
    }
}
