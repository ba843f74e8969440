//! Finds the Collector configuration in a Kubernetes manifest.

use crate::{
    report::DiagnosticLevel,
    table::Converter,
    yaml::{self, YamlNode},
};

/// Returns the configuration in a ConfigMap or `OpenTelemetryCollector`, or else the file itself.
pub(super) fn extract_configuration(converter: &mut Converter, root: &YamlNode) -> YamlNode {
    let kind = root.text_of("kind");
    let candidates: Vec<&YamlNode> = match kind {
        "ConfigMap" => {
            let values = root
                .get("data")
                .into_iter()
                .flat_map(YamlNode::entries)
                .map(|entry| &entry.value);
            values
                .filter(|value| value.text().is_some_and(|text| text.contains("pipelines")))
                .collect()
        }
        "OpenTelemetryCollector" => root
            .get("spec")
            .and_then(|spec| spec.get("config"))
            .into_iter()
            .collect(),
        _ => return root.clone(),
    };

    let [config] = candidates[..] else {
        let message = format!(
            "expected one Collector configuration in the {kind}, found {}",
            candidates.len()
        );
        converter
            .report
            .add(DiagnosticLevel::Critical, root.line, message);
        return YamlNode::default();
    };

    converter.report.warn(root.line, format!("only the Collector configuration in the first {kind} is converted, not the rest of the manifest"));
    let Some(text) = config.text() else {
        return config.clone();
    };
    yaml::read_below(config.line.saturating_sub(1), text).unwrap_or_else(|error| {
        converter
            .report
            .add(DiagnosticLevel::Critical, error.line, error.message);
        YamlNode::default()
    })
}
