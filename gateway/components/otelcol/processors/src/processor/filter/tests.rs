use protos::{Budget, json};
use serde_json::{Value, json};
use support::testing::decode;

use super::*;

fn decode_arguments(text: &str) -> Result<Arguments, String> {
    decode(&format!("{text}\noutput {{ }}"))
}

/// Returns the filtered request, or `None` if nothing is dropped.
fn filter_request(text: &str, signal: Signal, request: &Value) -> Option<Value> {
    let rules = FilterRules::new(&decode_arguments(text).unwrap(), "example").unwrap();
    let body = json::to_protobuf(signal, request.to_string().as_bytes(), &Budget::default());
    let left = rules.apply(signal, &body.unwrap(), &ClientInfo::default());
    left.unwrap().map(|body| {
        let json = json::from_protobuf(signal, &body).unwrap();
        serde_json::from_str(&json).unwrap()
    })
}

/// Collects the values of `field` from every object in a request, in order.
fn collect_field<'v>(value: &'v Value, field: &str, found: &mut Vec<&'v Value>) {
    match value {
        Value::Array(elements) => elements
            .iter()
            .for_each(|element| collect_field(element, field, found)),
        Value::Object(fields) => {
            for (name, value) in fields {
                if name == field {
                    found.push(value)
                } else {
                    collect_field(value, field, found)
                }
            }
        }
        _ => {}
    }
}

fn field_texts(value: Option<&Value>, field: &str) -> Vec<String> {
    let mut found = Vec::new();
    collect_field(value.unwrap_or(&Value::Null), field, &mut found);
    found
        .into_iter()
        .map(|name| name.as_str().unwrap_or_default().to_owned())
        .collect()
}

fn sample_traces() -> Value {
    json!({"resourceSpans": [
        {"scopeSpans": [{"spans": [
            {"name": "a", "kind": 1, "events": [{"name": "e1"}, {"name": "e2"}]},
            {"name": "b", "kind": 2}
        ]}]},
        {"scopeSpans": [{"spans": [{"name": "c", "kind": 2}]}]}
    ]})
}

#[test]
fn deprecated_and_current_blocks_are_equivalent() {
    for (text, expected) in [
        (
            "traces { span = [`kind == SPAN_KIND_SERVER`] }",
            vec!["a", "e1", "e2"],
        ),
        (
            "trace_conditions { conditions = [`span.kind == SPAN_KIND_SERVER`] }",
            vec!["a", "e1", "e2"],
        ),
        (
            "trace_conditions {\n context = \"span\"\n conditions = [`name == \"x\"`, `kind == 2`]\n}",
            vec!["a", "e1", "e2"],
        ),
        (
            "traces { spanevent = [`name == \"e1\"`] }",
            vec!["a", "e2", "b", "c"],
        ),
        // A span is kept when all its events are dropped.
        (
            "trace_conditions { conditions = [`IsMatch(spanevent.name, \"e.\")`] }",
            vec!["a", "b", "c"],
        ),
        (
            "traces {\n span = [`name == \"b\"`]\n spanevent = [`name == \"e2\"`]\n}",
            vec!["a", "e1", "c"],
        ),
        ("traces { span = [`true`] }", vec![]),
    ] {
        let left = filter_request(text, Signal::Traces, &sample_traces());
        assert_eq!(field_texts(left.as_ref(), "name"), expected, "{text}");
    }

    let nothing = "traces { span = [`name == \"unmatched\"`] }";
    assert_eq!(
        filter_request(nothing, Signal::Traces, &sample_traces()),
        None
    );
}

#[test]
fn metric_is_dropped_with_its_last_data_point() {
    let point = |value: i64| json!({"asInt": value.to_string(), "timeUnixNano": "1"});
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [
        {"name": "one", "gauge": {"dataPoints": [point(1)]}},
        {"name": "two", "gauge": {"dataPoints": [point(1), point(2)]}}
    ]}]}]});
    let text = "metrics { datapoint = [`value_int == 1`] }";
    let left = filter_request(text, Signal::Metrics, &request);
    assert_eq!(field_texts(left.as_ref(), "name"), ["two"]);
    assert_eq!(field_texts(left.as_ref(), "asInt"), ["2"]);
}

#[test]
fn deprecated_and_current_conditions_both_apply() {
    let metric = |name: &str| json!({"name": name, "gauge": {"dataPoints": [{"asInt": "1"}]}});
    let metrics = ["one", "two", "three"].map(metric);
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    let text = "metrics { metric = [`name == \"one\"`] }\n\
                metric_conditions { conditions = [`metric.name == \"two\"`] }";
    let left = filter_request(text, Signal::Metrics, &request);
    assert_eq!(field_texts(left.as_ref(), "name"), ["three"]);
}

#[test]
fn invalid_conditions_are_rejected() {
    for (text, words) in [
        ("logs { log_record = [`nme == 1`] }", "nme"),
        (
            "trace_conditions {\n context = \"log\"\n conditions = [`true`]\n}",
            "no context log",
        ),
        ("logs { log_record = [`set(body, 1)`] }", "set"),
    ] {
        let error = decode_arguments(text).unwrap_err();
        assert!(error.contains(words), "{words}: {error}");
    }
}

#[test]
fn profiles_are_filtered_by_resource_and_keep_their_dictionary() {
    let block = |condition: &str| {
        decode_arguments(&format!(
            "profile_conditions {{ conditions = [`{condition}`] }}"
        ))
    };
    let resource = |name: &str| {
        json!({
            "resource": {"attributes": [{"key": "name", "value": {"stringValue": name}}]},
            "scopeProfiles": [{"profiles": [{"sampleType": {"typeStrindex": 1}}]}],
        })
    };
    let request = |resources: Value| {
        let request =
            json!({"resourceProfiles": resources, "dictionary": {"stringTable": ["", "cpu"]}});
        json::profiles_to_protobuf(request.to_string().as_bytes(), &Budget::default()).unwrap()
    };

    let rules = FilterRules::new(
        &block(r#"resource.attributes["name"] == "shim""#).unwrap(),
        "example",
    )
    .unwrap();
    let body = request(json!([resource("shim"), resource("shop")]));
    let left = rules.apply(BatchSignal::Profiles, &body, &ClientInfo::default());
    assert_eq!(left.unwrap(), Some(request(json!([resource("shop")]))));
    assert!(!rules.has(BatchSignal::Logs));

    for condition in ["profile.period > 1", "log.body == nil"] {
        assert!(
            block(condition)
                .unwrap_err()
                .contains("only the resource and scope contexts")
        );
    }
}
