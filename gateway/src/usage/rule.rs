//! Generates configuration rules that drop a usage group.

use query_needs::string_literal;
use syntax::pattern::quote;

use super::{DataModel, UsageDimension, UsageKey};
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
pub struct SuggestedRule {
    /// The component type.
    pub component: &'static str,
    /// The block's source text.
    pub text: String,
}

/// Returns a rule that drops the group. There is none for unnamed groups, whole tenants and
/// essential labels.
pub fn rule(key: &UsageKey) -> Option<SuggestedRule> {
    let name = &*key.name;
    let is_label = matches!(key.kind, UsageDimension::Label | UsageDimension::Resource);
    if name.is_empty() || (is_label && ESSENTIAL_LABELS.contains(&name)) {
        return None;
    }

    let relabel = |component, label: &str| SuggestedRule {
        component,
        text: format!(
            "rule {{\n\taction        = \"drop\"\n\tsource_labels = [{}]\n\tregex         = {}\n}}",
            string_literal(label),
            string_literal(&quote(name))
        ),
    };

    // These blocks can be repeated, so they load whatever else the component has.
    let signal = match key.signal {
        Signal::Logs => Some("log"),
        Signal::Metrics => Some("metric"),
        Signal::Traces => Some("trace"),
        Signal::Profiles => None,
    };

    let filter = |condition: String| {
        Some(SuggestedRule {
            component: "otelcol.processor.filter",
            text: format!(
                "{}_conditions {{\n\tconditions = [{}]\n}}",
                signal?,
                string_literal(&condition)
            ),
        })
    };

    let without = |item: &str| {
        let statement = format!("delete_key({item}.attributes, {})", string_literal(name));
        let signal = signal?;
        let merges = (key.signal == Signal::Metrics).then_some(UNIQUENESS_WARNING);
        let merges = merges.map_or(String::new(), |merges| format!("\t{merges}\n"));
        let text = string_literal(&statement);
        Some(SuggestedRule {
            component: "otelcol.processor.transform",
            text: format!("{signal}_statements {{\n{merges}\tstatements = [{text}]\n}}"),
        })
    };

    match (key.form, key.kind) {
        (_, UsageDimension::Tenant) | (DataModel::Pyroscope, UsageDimension::Label) => None,
        (DataModel::Otlp, UsageDimension::Label) => without(match key.signal {
            Signal::Logs => "log",
            Signal::Metrics => "datapoint",
            _ => "span",
        }),
        (DataModel::Otlp, UsageDimension::Resource) => without("resource"),
        (_, UsageDimension::Resource) => None,
        (DataModel::Prometheus, UsageDimension::Service(label)) => {
            Some(relabel("prometheus.relabel", label))
        }
        (DataModel::Prometheus, UsageDimension::Metric) => {
            Some(relabel("prometheus.relabel", "__name__"))
        }
        // Dropping the label would produce duplicate samples, so aggregation is proposed instead.
        (DataModel::Prometheus, UsageDimension::Label) => None,
        (DataModel::Pyroscope, UsageDimension::Service(label)) => {
            Some(relabel("pyroscope.relabel", label))
        }
        (DataModel::Loki, UsageDimension::Label) => Some(SuggestedRule {
            component: "loki.process",
            text: format!(
                "stage.label_drop {{\n\tvalues = [{}]\n}}",
                string_literal(name)
            ),
        }),
        (DataModel::Loki, UsageDimension::Service(label)) => Some(SuggestedRule {
            component: "loki.process",
            text: format!(
                "stage.match {{\n\tselector = {}\n\taction   = \"drop\"\n}}",
                string_literal(&format!("{{{label}={}}}", string_literal(name)))
            ),
        }),
        (DataModel::Otlp, UsageDimension::Service(attribute)) => filter(format!(
            "resource.attributes[{}] == {}",
            string_literal(attribute),
            string_literal(name)
        )),
        (DataModel::Otlp, UsageDimension::Metric) => {
            filter(format!("metric.name == {}", string_literal(name)))
        }
        (DataModel::Loki | DataModel::Pyroscope, UsageDimension::Metric) => None,
    }
}

#[cfg(test)]
mod tests;
