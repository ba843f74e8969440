//! Generates configuration rules that drop a usage group.

use syntax::pattern::quote;

use super::{Form, Key, Kind};
use crate::batch::Signal;

/// The warning included in a rule that drops a label from series.
const UNIQUENESS_WARNING: &str = "// Safe only if series stay unique without this label.";

/// Labels without which a backend rejects a series, or merges series that are distinct.
const ESSENTIAL_LABELS: [&str; 8] = [
    "__name__",
    "instance",
    "job",
    "le",
    "quantile",
    "service.instance.id",
    "service.name",
    "service.namespace",
];

/// A suggested block and the component it belongs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The component type.
    pub component: &'static str,
    /// The block's source text.
    pub text: String,
}

/// Returns a rule that drops the group. There is none for unnamed groups, whole tenants and
/// essential labels.
pub fn rule(key: &Key) -> Option<Rule> {
    let name = &*key.name;
    let is_label = matches!(key.kind, Kind::Label | Kind::Resource);
    if name.is_empty() || (is_label && ESSENTIAL_LABELS.contains(&name)) {
        return None;
    }
    let relabel = |component, label: &str| Rule {
        component,
        text: format!(
            "rule {{\n\taction        = \"drop\"\n\tsource_labels = [{}]\n\tregex         = {}\n}}",
            text(label),
            text(&quote(name))
        ),
    };
    let filter = |condition: String| {
        let (block, argument) = match key.signal {
            Signal::Logs => ("logs", "log_record"),
            Signal::Metrics => ("metrics", "metric"),
            Signal::Traces => ("traces", "span"),
            Signal::Profiles => return None,
        };
        Some(Rule {
            component: "otelcol.processor.filter",
            text: format!("{block} {{\n\t{argument} = [{}]\n}}", text(&condition)),
        })
    };
    let without = |item: &str| {
        let statement = format!("delete_key({item}.attributes, {})", text(name));
        let (signal, merges) = match key.signal {
            Signal::Logs => ("log", None),
            Signal::Metrics => ("metric", Some(UNIQUENESS_WARNING)),
            Signal::Traces => ("trace", None),
            Signal::Profiles => return None,
        };
        let merges = merges.map_or(String::new(), |merges| format!("\t{merges}\n"));
        let text = text(&statement);
        Some(Rule {
            component: "otelcol.processor.transform",
            text: format!("statements {{\n{merges}\t{signal} = [{text}]\n}}"),
        })
    };
    match (key.form, key.kind) {
        (_, Kind::Tenant) | (Form::Pyroscope, Kind::Label) => None,
        (Form::Otlp, Kind::Label) => without(match key.signal {
            Signal::Logs => "log",
            Signal::Metrics => "datapoint",
            _ => "span",
        }),
        (Form::Otlp, Kind::Resource) => without("resource"),
        (_, Kind::Resource) => None,
        (Form::Prometheus, Kind::Service(label)) => Some(relabel("prometheus.relabel", label)),
        (Form::Prometheus, Kind::Metric) => Some(relabel("prometheus.relabel", "__name__")),
        (Form::Prometheus, Kind::Label) => Some(Rule {
            component: "prometheus.relabel",
            text: format!(
                "rule {{\n\t{UNIQUENESS_WARNING}\n\taction = \"labeldrop\"\n\tregex  = {}\n}}",
                text(&quote(name))
            ),
        }),
        (Form::Pyroscope, Kind::Service(label)) => Some(relabel("pyroscope.relabel", label)),
        (Form::Loki, Kind::Label) => Some(Rule {
            component: "loki.process",
            text: format!("stage.label_drop {{\n\tvalues = [{}]\n}}", text(name)),
        }),
        (Form::Loki, Kind::Service(label)) => Some(Rule {
            component: "loki.process",
            text: format!(
                "stage.match {{\n\tselector = {}\n\taction   = \"drop\"\n}}",
                text(&format!("{{{label}={}}}", text(name)))
            ),
        }),
        (Form::Otlp, Kind::Service(attribute)) => filter(format!(
            "resource.attributes[{}] == {}",
            text(attribute),
            text(name)
        )),
        (Form::Otlp, Kind::Metric) => filter(format!("name == {}", text(name))),
        (Form::Loki | Form::Pyroscope, Kind::Metric) => None,
    }
}

/// Quotes a string in a way that is valid in both Alloy syntax and OTTL.
fn text(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests;
