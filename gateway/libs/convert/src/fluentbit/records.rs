//! Works out which keys Fluent Bit's records have.
//!
//! Fluent Bit encodes a whole record, whereas the result sends the line as it was read. The two
//! agree only if the record ends up with just the `log` key.

use std::collections::BTreeSet;

use super::{
    FluentBitPipeline,
    filters::{setting_values, split_key_and_value},
    inputs::POD_FIELDS,
    is_on,
};
use crate::yaml::YamlNode;

/// The input plugins that produce log records.
pub(super) const LOG_INPUTS: [&str; 6] = [
    "forward",
    "kubernetes_events",
    "opentelemetry",
    "syslog",
    "systemd",
    "tail",
];

/// Returns the top-level keys of an input's records after all filters, or `None` if they depend on
/// the data.
pub(super) fn keys_after_filters(
    pipeline: &FluentBitPipeline<'_>,
    input: &YamlNode,
    tag: &str,
) -> Option<BTreeSet<String>> {
    let is_parsed = input.get("parser").is_some() || is_on(input, "multiline");
    if !input.text_of("name").eq_ignore_ascii_case("tail") || is_parsed {
        return None;
    }

    let mut keys = BTreeSet::from([
        "log",
        input.text_of("path_key"),
        input.text_of("offset_key"),
    ]);
    let multiline = input.text_of("multiline.parser");
    if multiline.contains("docker") || multiline.contains("cri") {
        keys.extend(["stream", "time"]);
    }
    if multiline.contains("cri") {
        keys.insert("_p");
    }

    for filter in pipeline.filters.iter().filter(|filter| filter.matches(tag)) {
        let settings = filter.settings;
        match filter.plugin.as_str() {
            "grep" | "stdout" | "throttle" => {}
            "kubernetes" if !is_on(settings, "merge_log") => {
                keys.insert("kubernetes");
            }
            "modify" | "record_modifier" => {
                for entry in settings.entries() {
                    for (key, value) in setting_values(settings, &entry.key)
                        .iter()
                        .map(split_key_and_value)
                    {
                        let (removed, added) = match entry.key.as_str() {
                            "record" | "add" | "set" => ("", key),
                            "remove" | "remove_key" => (key, ""),
                            "copy" | "hard_copy" if keys.contains(key) => ("", value),
                            "rename" | "hard_rename" if keys.contains(key) => (key, value),
                            _ => continue,
                        };
                        keys.remove(removed);
                        keys.insert(added);
                    }
                }
            }
            _ => return None,
        }
    }

    keys.remove("");
    Some(keys.into_iter().map(ToOwned::to_owned).collect())
}

/// Whether Fluent Bit provides a field that the result does not have.
pub(super) fn is_unavailable(pipeline: &FluentBitPipeline<'_>, path: &str) -> bool {
    let is_pod_field = |(field, _): &(&str, &str)| {
        path == *field || (field.ends_with('.') && path.starts_with(field))
    };
    let mut inputs = pipeline.inputs.iter();
    matches!(path, "TAG" | "_p" | "time" | "kubernetes")
        || path.starts_with("TAG[")
        || (path.starts_with("kubernetes.") && !POD_FIELDS.iter().any(is_pod_field))
        || inputs.any(|input| input.settings.text_of("offset_key") == path)
}
