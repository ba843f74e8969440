use syntax::SourceFile;

use super::*;
use crate::{app::check, graph::Stability};

/// Inserts each rule into its component and validates the result.
#[test]
fn suggested_rules_are_valid_configuration() {
    let forms = [
        (Form::Otlp, Signal::Logs, Kind::Service("service.name")),
        (Form::Otlp, Signal::Traces, Kind::Service("service.name")),
        (Form::Otlp, Signal::Metrics, Kind::Metric),
        (Form::Otlp, Signal::Metrics, Kind::Label),
        (Form::Otlp, Signal::Logs, Kind::Label),
        (Form::Otlp, Signal::Traces, Kind::Label),
        (Form::Otlp, Signal::Traces, Kind::Resource),
        (Form::Prometheus, Signal::Metrics, Kind::Service("job")),
        (Form::Prometheus, Signal::Metrics, Kind::Metric),
        (Form::Prometheus, Signal::Metrics, Kind::Label),
        (Form::Loki, Signal::Logs, Kind::Service("app")),
        (Form::Loki, Signal::Logs, Kind::Label),
        (
            Form::Pyroscope,
            Signal::Profiles,
            Kind::Service("service_name"),
        ),
    ];
    for (form, signal, kind) in forms {
        for name in ["shop", r#"a "b" \ (c) 'd' {é}"#] {
            let name = match kind {
                Kind::Label => "pod",
                _ => name,
            };
            let key = Key {
                signal,
                form,
                kind,
                name: name.into(),
            };
            let Rule { component, text } = rule(&key).unwrap();
            let output = match form {
                Form::Otlp => "output { }",
                _ => "forward_to = []",
            };
            let whole = format!("{component} \"a\" {{\n{output}\n{text}\n}}\n");
            let files = [SourceFile::new("test.alloy", whole.as_str())];
            let found = check(Stability::Experimental, &files);
            assert!(!found.has_errors(), "{whole}\n{}", found.render());
        }
    }
    let nameless = Key {
        signal: Signal::Logs,
        form: Form::Loki,
        kind: Kind::Service("app"),
        name: "".into(),
    };
    assert_eq!(rule(&nameless), None);
}

#[test]
fn essential_labels_are_never_dropped() {
    let rule_for = |name: &str| {
        rule(&Key {
            signal: Signal::Metrics,
            form: Form::Prometheus,
            kind: Kind::Label,
            name: name.into(),
        })
    };
    for name in ["__name__", "instance", "job", "le"] {
        assert!(rule_for(name).is_none(), "{name}");
    }
    assert!(rule_for("user_id").is_some());
}
