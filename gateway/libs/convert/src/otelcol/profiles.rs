//! Decides which `profiles` pipelines can be converted.

use super::{connectors, exporters, known, parts, processors, receivers};
use crate::{table::Converter, yaml::YamlNode};

pub(super) const SIGNAL: &str = "profiles";

/// The components that handle OTLP profiles.
const COMPONENTS: &[&str] = &[
    "otelcol.connector.forward",
    "otelcol.exporter.debug",
    "otelcol.exporter.otlp",
    "otelcol.exporter.otlphttp",
    "otelcol.processor.batch",
    "otelcol.processor.k8sattributes",
    "otelcol.processor.memory_limiter",
    "otelcol.processor.resourcedetection",
    "otelcol.receiver.otlp",
];

/// Whether the `profiles` pipelines can be converted, and reports those that cannot. It is all or
/// none, because a receiver must not acknowledge profiles that miss one of their pipelines.
pub(super) fn are_convertible(converter: &mut Converter, service: &YamlNode) -> bool {
    let pipelines = service
        .get("pipelines")
        .map(YamlNode::entries)
        .unwrap_or_default();
    let mut are_convertible = true;
    for entry in pipelines
        .iter()
        .filter(|entry| parts(&entry.key).0 == SIGNAL)
    {
        let Some((section, id)) = first_unsupported(&entry.value) else {
            continue;
        };
        are_convertible = false;
        let message = format!("`{id}` is not supported for profiles; OTLP profiles are refused");
        // OTLP clients get an error, but the data of other receivers would be missing silently.
        if section == "receivers" {
            converter.report.error(entry.line, message);
        } else {
            converter.report.inexact(entry.line, message);
        }
    }
    are_convertible
}

/// The section and ID of the first component of a pipeline that does not handle profiles.
fn first_unsupported(pipeline: &YamlNode) -> Option<(&'static str, &str)> {
    let sections = [
        ("receivers", receivers::ALL),
        ("processors", processors::ALL),
        ("exporters", exporters::ALL),
    ];
    sections.into_iter().find_map(|(section, components)| {
        let mut ids = pipeline
            .get(section)?
            .elements()
            .iter()
            .filter_map(YamlNode::text);
        let id = ids.find(|id| {
            let found = known(components, id).or_else(|| known(connectors::ALL, id));
            !found.is_some_and(|found| COMPONENTS.contains(&found.component))
        })?;
        Some((section, id))
    })
}
