//! Checks that editing encoded bytes matches editing the decoded request.

use proptest::prelude::*;

use super::*;
use crate::otlp::common::v1::any_value::Value;
use crate::otlp::common::v1::{AnyValue, KeyValue};
use crate::otlp::metrics::v1::metric::Data;
use crate::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message as _,
};
use crate::{AttributeValue, Budget, LogRecord, Span, arbitrary, check};

/// An edit that can be applied to both forms.
#[derive(Clone, Debug)]
struct EditPlan {
    /// Keys of this length are removed.
    removed: usize,
    /// Strings longer than this are replaced by their length.
    longest: usize,
    /// Keys that are set.
    set: Vec<(String, i64)>,
    /// Items whose timestamp is a multiple of this are removed; 0 removes none.
    dropped: u64,
}

fn plan() -> impl Strategy<Value = EditPlan> {
    let set = prop::collection::vec(("[a-z.]{0,3}|[a-z]{130}", any::<i64>()), 0..3);
    (0..12usize, 0..20usize, set, 0..3u64).prop_map(|(removed, longest, set, dropped)| EditPlan {
        removed,
        longest,
        set,
        dropped,
    })
}

impl EditPlan {
    fn drops(&self, time: u64) -> bool {
        self.dropped > 0 && time.is_multiple_of(self.dropped)
    }

    fn change<'a>(&'a self, list: &mut AttributeList<'a>) {
        list.retain(|key| key.len() != self.removed);
        list.update(|_, value| match value {
            AttributeValue::Text(text) if text.len() > self.longest => {
                Some((text.len() as i64).into())
            }
            _ => None,
        });
        for (key, value) in &self.set {
            list.set(key, (*value).into());
        }
    }

    fn change_decoded(&self, list: &mut Vec<KeyValue>) {
        let int = |value| {
            Some(AnyValue {
                value: Some(Value::IntValue(value)),
            })
        };
        list.retain(|attribute| attribute.key.len() != self.removed);
        for attribute in &mut *list {
            if let Some(Value::StringValue(text)) =
                attribute.value.as_ref().and_then(|v| v.value.as_ref())
                && text.len() > self.longest
            {
                attribute.value = int(text.len() as i64);
                attribute.key_strindex = 0;
            }
        }
        for (key, value) in &self.set {
            let new = KeyValue {
                key: key.clone(),
                value: int(*value),
                ..KeyValue::default()
            };
            match list.iter_mut().find(|attribute| attribute.key == *key) {
                Some(attribute) => *attribute = new,
                None => list.push(new),
            }
        }
    }
}

/// Removes the elements that `drops` selects and returns whether that emptied the list.
fn retain<T>(list: &mut Vec<T>, mut drops: impl FnMut(&mut T) -> bool) -> bool {
    let before = list.len();
    list.retain_mut(|part| !drops(part));
    before > 0 && list.is_empty()
}

fn apply_edit<'a>(
    signal: Signal,
    body: &'a [u8],
    visit: impl FnMut(&mut Message<'_, 'a>),
) -> Vec<u8> {
    let edited = edit(signal, body, visit).unwrap_or_else(|| body.to_vec());
    check(signal, &edited, &Budget::UNLIMITED).unwrap();
    edited
}

proptest! {
    #[test]
    fn log_record_edits_match_decoded(mut request in arbitrary::logs(), plan in plan()) {
        let body = request.encode_to_vec();
        let after = apply_edit(Signal::Logs, &body, |resource| resource.each(&mut |scope| {
            scope.each(&mut |record| if plan.drops(LogRecord::new(record.bytes()).time_unix_nano()) {
record.remove()} else {
record.attributes(|list| plan.change(list))});
        }));
        retain(&mut request.resource_logs, |resource| retain(&mut resource.scope_logs, |scope| {
            retain(&mut scope.log_records, |record| {
                plan.change_decoded(&mut record.attributes);
                plan.drops(record.time_unix_nano)
            })
        }));
        prop_assert_eq!(ExportLogsServiceRequest::decode(&after[..]), Ok(request));
    }

    #[test]
    fn span_edits_match_decoded(mut request in arbitrary::traces(), plan in plan(), state: String) {
        let body = request.encode_to_vec();
        let after = apply_edit(Signal::Traces, &body, |resource| resource.each(&mut |scope| {
            scope.each(&mut |span| {
                if plan.drops(Span::new(span.bytes()).start_time_unix_nano()) {
                    return span.remove();
                }
                span.attributes(|list| plan.change(list));
                span.set_text(3, &state);
            });
        }));
        retain(&mut request.resource_spans, |resource| retain(&mut resource.scope_spans, |scope| {
            retain(&mut scope.spans, |span| {
                span.trace_state = state.clone();
                plan.change_decoded(&mut span.attributes);
                plan.drops(span.start_time_unix_nano)
            })
        }));
        prop_assert_eq!(ExportTraceServiceRequest::decode(&after[..]), Ok(request));
    }

    #[test]
    fn data_point_edits_match_decoded(mut request in arbitrary::metrics(), plan in plan()) {
        let body = request.encode_to_vec();
        let after = apply_edit(Signal::Metrics, &body, |resource| resource.each(&mut |scope| {
            scope.each(&mut |metric| metric.each(&mut |point| {
                point.attributes(|list| plan.change(list));
            }));
        }));
        for resource in &mut request.resource_metrics {
            for metric in resource.scope_metrics.iter_mut().flat_map(|scope| &mut scope.metrics) {
                macro_rules! each {
                    ($data:expr) => {
                        for point in &mut $data.data_points {
                            plan.change_decoded(&mut point.attributes);
                        }
                    };
                }
                match &mut metric.data {
                    Some(Data::Gauge(data)) => each!(data),
                    Some(Data::Sum(data)) => each!(data),
                    Some(Data::Histogram(data)) => each!(data),
                    Some(Data::ExponentialHistogram(data)) => each!(data),
                    Some(Data::Summary(data)) => each!(data),
                    None => {}
                }
            }
        }
        prop_assert_eq!(ExportMetricsServiceRequest::decode(&after[..]), Ok(request));
    }

    #[test]
    fn resource_edits_match_decoded(mut request in arbitrary::traces(), plan in plan(), url in "[a-z]{1,9}") {
        let body = request.encode_to_vec();
        let after = apply_edit(Signal::Traces, &body, |resource| {
            resource.set_text(3, &url);
            resource.attributes(|list| plan.change(list));
        });
        for resource in &mut request.resource_spans {
            let mut attributes = resource.resource.clone().unwrap_or_default().attributes;
            plan.change_decoded(&mut attributes);
            if resource.resource.is_some() || !attributes.is_empty() {
                resource.resource.get_or_insert_default().attributes = attributes;
            }
            resource.schema_url = url.clone();
        }
        prop_assert_eq!(ExportTraceServiceRequest::decode(&after[..]), Ok(request));
    }
}

#[test]
fn unchanged_request_is_not_copied() {
    let body = crate::otlp::logs::v1::ScopeLogs {
        log_records: vec![Default::default(); 3],
        ..Default::default()
    };
    let body = ExportLogsServiceRequest {
        resource_logs: vec![crate::otlp::logs::v1::ResourceLogs {
            scope_logs: vec![body],
            ..Default::default()
        }],
    }
    .encode_to_vec();
    let mut records = 0;
    let after = edit(Signal::Logs, &body, |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |record| {
                records += 1;
                record.attributes(|list| list.remove("absent"));
                record.each(&mut |_| panic!("a log record has no parts"));
            });
        });
    });
    assert_eq!((after, records), (None, 3));
    let nothing = edit(Signal::Logs, &body, |resource| resource.remove());
    assert_eq!(nothing, Some(Vec::new()));
}

#[test]
fn encoded_values_round_trip() {
    for (encoded, expected) in [
        (Encoded::from("é"), "é"),
        (Encoded::from(""), ""),
        (Encoded::from(true), "true"),
        (Encoded::from(false), "false"),
        (Encoded::from(i64::MIN), "-9223372036854775808"),
        (Encoded::from(1.5), "1.5"),
        (Encoded::texts(["a", ""]), r#"["a",""]"#),
    ] {
        assert_eq!(encoded.view().to_text(), expected);
        assert_eq!(encoded.lend(), encoded);
    }
}

#[test]
fn fields_in_any_order() {
    let mut resource = Vec::new();
    write(&mut resource, 3, b"old");
    write(&mut resource, 1, b"");
    let mut body = Vec::new();
    write(&mut body, 1, &resource);
    let after = apply_edit(Signal::Traces, &body, |resource| {
        resource.attributes(|list| list.set("key", "value".into()));
        resource.set_text(3, "new");
    });
    let decoded = ExportTraceServiceRequest::decode(&after[..]).unwrap();
    let resource = &decoded.resource_spans[0];
    assert_eq!(resource.schema_url, "new");
    assert_eq!(resource.resource.as_ref().unwrap().attributes[0].key, "key");
}

fn write(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    crate::field::write_bytes(out, number, bytes);
}

#[test]
fn event_and_link_attributes_are_editable() {
    use crate::otlp::trace::v1::span::{Event, Link};
    use crate::otlp::trace::v1::{ResourceSpans, ScopeSpans, Span};
    let secret = vec![KeyValue {
        key: "secret".to_owned(),
        ..Default::default()
    }];
    let event = |attributes| Event {
        name: "e".to_owned(),
        attributes,
        ..Default::default()
    };
    let link = |attributes| Link {
        attributes,
        ..Default::default()
    };
    let request = |events, links| ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            scope_spans: vec![ScopeSpans {
                spans: vec![Span {
                    events,
                    links,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }],
    };

    let body = request(
        vec![event(secret.clone()), event(Vec::new())],
        vec![link(secret)],
    );
    let after = apply_edit(Signal::Traces, &body.encode_to_vec(), |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |span| {
                span.each(&mut |part| part.attributes(|list| list.remove("secret")));
            });
        });
    });

    let expected = request(vec![event(Vec::new()); 2], vec![link(Vec::new())]);
    assert_eq!(ExportTraceServiceRequest::decode(&after[..]), Ok(expected));
}

#[test]
fn replaced_field_is_removed_after_earlier_edits() {
    use crate::otlp::common::v1::ArrayValue;
    use crate::otlp::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};

    let list = |texts: &[&str]| {
        let values = texts.iter().map(|text| AnyValue {
            value: Some(Value::StringValue((*text).to_owned())),
        });
        AnyValue {
            value: Some(Value::ArrayValue(ArrayValue {
                values: values.collect(),
            })),
        }
    };
    let request = |body, attributes| ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            scope_logs: vec![ScopeLogs {
                log_records: vec![LogRecord {
                    severity_text: "info".to_owned(),
                    body: Some(body),
                    attributes,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }],
    };
    let secret = KeyValue {
        key: "secret".to_owned(),
        value: Some(list(&["a"])),
        ..Default::default()
    };
    let before = request(list(&["hidden", "b"]), vec![secret]);
    let after = apply_edit(Signal::Logs, &before.encode_to_vec(), |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |record| {
                record.attributes(|attributes| attributes.remove("secret"));
                record.set_message(5, list(&["****"]).encode_to_vec());
                record.set_text(3, "error");
            });
        });
    });
    assert!(!after.windows(6).any(|bytes| bytes == b"hidden"));
    let mut expected = request(list(&["****"]), Vec::new());
    expected.resource_logs[0].scope_logs[0].log_records[0].severity_text = "error".to_owned();
    assert_eq!(ExportLogsServiceRequest::decode(&after[..]), Ok(expected));
}
