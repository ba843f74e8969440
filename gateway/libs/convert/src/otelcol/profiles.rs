//! Decides which `profiles` pipelines can be converted, and converts the `profiling` receiver.

use super::{connectors, exporters, find_mapping, processors, receivers, split_id};
use crate::{
    table::{Converter, FieldMapping, commas, custom, duration, ignored, number, unsupported},
    yaml::YamlNode,
};

pub(super) const SIGNAL: &str = "profiles";

/// The components that handle OTLP profiles.
const COMPONENTS: &[&str] = &[
    "otelcol.connector.forward",
    "otelcol.exporter.debug",
    "otelcol.exporter.otlp",
    "otelcol.exporter.otlphttp",
    "otelcol.processor.batch",
    "otelcol.processor.filter",
    "otelcol.processor.k8sattributes",
    "otelcol.processor.memory_limiter",
    "otelcol.processor.resource",
    "otelcol.processor.resourcedetection",
    "otelcol.processor.transform",
    "otelcol.receiver.otlp",
    "otelcol.receiver.profiling",
];

/// Whether the `profiles` pipelines can be converted, and reports those that cannot. It is all or
/// none, because a receiver must not acknowledge profiles that miss one of their pipelines.
pub(super) fn are_convertible(
    converter: &mut Converter,
    root: &YamlNode,
    service: &YamlNode,
) -> bool {
    let pipelines = service
        .get("pipelines")
        .map(YamlNode::entries)
        .unwrap_or_default();
    let mut are_convertible = true;

    for entry in pipelines
        .iter()
        .filter(|entry| split_id(&entry.key).0 == SIGNAL)
    {
        let Some((section, id)) = first_unsupported(root, &entry.value) else {
            continue;
        };

        are_convertible = false;
        let message = format!("`{id}` is not supported for profiles; OTLP profiles are refused");
        // OTLP clients get an error, but the data of other receivers would be missing silently.
        let mut sources = entry
            .value
            .get("receivers")
            .into_iter()
            .flat_map(YamlNode::elements)
            .filter_map(YamlNode::text);
        if section == "receivers" || sources.any(|id| split_id(id).0 == "profiling") {
            converter.report.error(entry.line, message);
        } else {
            converter.report.inexact(entry.line, message);
        }
    }

    are_convertible
}

/// The section and ID of the first component of a pipeline that does not handle profiles.
fn first_unsupported<'a>(
    root: &YamlNode,
    pipeline: &'a YamlNode,
) -> Option<(&'static str, &'a str)> {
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
            let found = find_mapping(components, id).or_else(|| find_mapping(connectors::ALL, id));
            let settings = root.get(section).and_then(|all| all.get(id));
            settings.is_some_and(reads_profile_fields)
                || !found.is_some_and(|found| COMPONENTS.contains(&found.component))
        })?;
        Some((section, id))
    })
}

/// Whether a processor has statements or conditions that need more than resources and scopes.
fn reads_profile_fields(processor: &YamlNode) -> bool {
    // The component checks regular expressions.
    let compile: ottl::Compile = |_| regex::Regex::new("").map_err(ottl::RegexError::new);
    let texts = |list: Option<&YamlNode>| -> Vec<String> {
        list.into_iter()
            .flat_map(YamlNode::elements)
            .filter_map(YamlNode::text)
            .map(str::to_owned)
            .collect()
    };
    let lists = ["profile_conditions", "profile_statements"].map(|key| processor.get(key));

    lists
        .into_iter()
        .flatten()
        .flat_map(YamlNode::elements)
        .any(|group| {
            let context = group.text_of("context");
            if !context.is_empty() {
                return !matches!(context, "resource" | "scope");
            }

            let statements = texts(group.get("statements").or(Some(group)));
            let conditions = texts(group.get("conditions"));
            ottl::StatementSequence::for_profiles(
                None,
                &statements,
                &conditions,
                ottl::ErrorMode::Ignore,
                compile,
            )
            .is_err()
        })
}

pub(super) const RECEIVER: &[FieldMapping] = &[
    number("samples_per_second").default("20"),
    duration("reporter_interval").default("5s"),
    commas("include_env_vars"),
    custom("tracers", |converter, receiver, _| {
        if receiver.text_of("tracers") != "native" {
            let message = "`profiling` is not converted exactly: interpreted and JIT-compiled functions are named only if the process writes a perf map";
            converter.report.inexact(receiver.line, message);
        }
    })
    .absent("all"),
    unsupported("off_cpu_threshold", "only on-CPU time is profiled"),
    ignored("bpf_verifier_log_level", NO_EBPF),
    ignored("map_scale_factor", NO_EBPF),
    ignored("monitor_interval", NO_EBPF),
    ignored("no_kernel_version_check", NO_EBPF),
    ignored("verbose_mode", NO_EBPF),
];

const NO_EBPF: &str = "no eBPF program is loaded";
