use syntax::SourceFile;

use super::*;
use crate::{app::check, graph::Stability};

/// Inserts each rule twice into a component that has other rules, and validates the result.
#[test]
fn suggested_rules_are_valid_configuration() {
    let forms = [
        (
            DataModel::Otlp,
            Signal::Logs,
            UsageDimension::Service("service.name"),
        ),
        (
            DataModel::Otlp,
            Signal::Traces,
            UsageDimension::Service("service.name"),
        ),
        (
            DataModel::Otlp,
            Signal::Metrics,
            UsageDimension::Service("service.name"),
        ),
        (DataModel::Otlp, Signal::Metrics, UsageDimension::Metric),
        (DataModel::Otlp, Signal::Metrics, UsageDimension::Label),
        (DataModel::Otlp, Signal::Logs, UsageDimension::Label),
        (DataModel::Otlp, Signal::Traces, UsageDimension::Label),
        (DataModel::Otlp, Signal::Traces, UsageDimension::Resource),
        (
            DataModel::Prometheus,
            Signal::Metrics,
            UsageDimension::Service("job"),
        ),
        (
            DataModel::Prometheus,
            Signal::Metrics,
            UsageDimension::Metric,
        ),
        (
            DataModel::Loki,
            Signal::Logs,
            UsageDimension::Service("app"),
        ),
        (DataModel::Loki, Signal::Logs, UsageDimension::Label),
        (
            DataModel::Pyroscope,
            Signal::Profiles,
            UsageDimension::Service("service_name"),
        ),
    ];

    for (form, signal, kind) in forms {
        for name in ["shop", r#"a "b" \ (c) 'd' {é}"#] {
            let name = match kind {
                UsageDimension::Label => "pod",
                _ => name,
            };
            let key = UsageKey {
                signal,
                form,
                kind,
                name: name.into(),
            };
            let SuggestedRule { component, text } = rule(&key).unwrap();
            let output = match form {
                DataModel::Otlp => "output { }",
                _ => "forward_to = []",
            };
            let others = match component {
                "otelcol.processor.filter" => {
                    "trace_conditions { conditions = [`span.name == \"a\"`] }\n\
                     logs { log_record = [`body == \"a\"`] }"
                }
                "otelcol.processor.transform" => "statements { log = [`set(log.body, \"a\")`] }",
                _ => "",
            };
            let whole = format!("{component} \"a\" {{\n{output}\n{others}\n{text}\n{text}\n}}\n");
            let files = [SourceFile::new("test.alloy", whole.as_str())];
            let found = check(Stability::Experimental, &files);
            assert!(!found.has_errors(), "{whole}\n{}", found.render());
        }
    }

    let nameless = UsageKey {
        signal: Signal::Logs,
        form: DataModel::Loki,
        kind: UsageDimension::Service("app"),
        name: "".into(),
    };
    assert_eq!(rule(&nameless), None);
}

#[test]
fn essential_labels_are_never_dropped() {
    let rule_for = |name: &str| {
        rule(&UsageKey {
            signal: Signal::Metrics,
            form: DataModel::Otlp,
            kind: UsageDimension::Label,
            name: name.into(),
        })
    };
    for name in ["__name__", "instance", "job", "le"] {
        assert!(rule_for(name).is_none(), "{name}");
    }
    assert!(rule_for("user_id").is_some());
}
