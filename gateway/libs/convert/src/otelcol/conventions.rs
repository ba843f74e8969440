//! Selects the Collector's current attribute names, where the components default to older ones.
//!
//! An old attribute stays if the file names it, because a filter or route may depend on it.

use serde_json::{Value, json};

use super::{
    defaults::set_scope, feature_gates::FeatureGates, legacy::section_entries_mut, split_id,
};
use crate::{scalar::parse_boolean, yaml::YamlNode};

/// The default of `extract.metadata`.
const POD_METADATA: [&str; 8] = [
    "container.image.name",
    "container.image.tags",
    "k8s.deployment.name",
    "k8s.namespace.name",
    "k8s.node.name",
    "k8s.pod.name",
    "k8s.pod.start_time",
    "k8s.pod.uid",
];

/// The string values of a file, without the backslashes of regular expressions.
struct FileStrings(Vec<String>);

impl FileStrings {
    fn add(&mut self, node: &YamlNode) {
        match node.text() {
            Some(text) => self.0.push(text.replace('\\', "")),
            None => node.children().for_each(|child| self.add(child)),
        }
    }

    /// Returns the words that start with `prefix`.
    fn words<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let is_separator =
            |character: char| !character.is_alphanumeric() && !"._-/".contains(character);
        let tails = self.0.iter().flat_map(move |text| {
            text.match_indices(prefix)
                .map(move |(start, _)| &text[start..])
        });
        tails.filter_map(move |tail| Some(tail.split(is_separator).next()?.trim_end_matches('.')))
    }

    fn has_word(&self, name: &str) -> bool {
        self.words(name).any(|word| word == name)
    }

    /// Whether `name` is a whole value or an OTTL string. A short name is part of many others.
    fn has_literal(&self, name: &str) -> bool {
        let quoted = format!("\"{name}\"");
        self.0
            .iter()
            .any(|text| text == name || text.contains(&quoted))
    }
}

pub(super) fn apply_conventions(root: &mut YamlNode, gates: &FeatureGates) {
    let kind_of = |id: &str| split_id(id).0.replace('_', "");
    let mut strings = FileStrings(Vec::new());
    for section in root
        .entries()
        .iter()
        .filter(|section| section.key != "receivers")
    {
        strings.add(&section.value);
    }

    for receiver in section_entries_mut(root, "receivers") {
        let settings = &mut receiver.value;
        match kind_of(&receiver.key).as_str() {
            "prometheus" => configure_prometheus(settings, &strings),
            "hostmetrics" => {
                for scraper in section_entries_mut(settings, "scrapers") {
                    match scraper.key.as_str() {
                        "cpu" if !strings.has_literal("cpu") => merge_cpus(&mut scraper.value),
                        "filesystem" => configure_mounts(&mut scraper.value, &strings),
                        _ => {}
                    }
                }
            }
            "receivercreator" => {
                for template in section_entries_mut(settings, "receivers") {
                    if kind_of(&template.key).starts_with("prometheus") {
                        set_default_at(&mut template.value, &["config"], &json!({}));
                        if let Some(config) = template.value.get_mut("config") {
                            configure_prometheus(config, &strings);
                        }
                    }
                }
            }
            _ => {}
        }
    }

    for processor in section_entries_mut(root, "processors") {
        if kind_of(&processor.key) == "k8sattributes"
            && !gates.omits_current_kubernetes_names
            && !is_enabled(&processor.value, "passthrough")
        {
            configure_kubernetes(&mut processor.value, &strings, gates);
        }
    }
}

fn is_enabled(settings: &YamlNode, key: &str) -> bool {
    parse_boolean(settings.text_of(key)) == Some(true)
}

/// Sets a value unless the path has one. An invalid value on the way stays, so that it is reported.
fn set_default_at(settings: &mut YamlNode, path: &[&str], value: &Value) {
    let [key, rest @ ..] = path else {
        return;
    };
    if let Some(child) = settings.get_mut(key).filter(|child| !child.is_null()) {
        set_default_at(child, rest, value);
    } else if settings.is_section() {
        settings.overlay_at(path, YamlNode::from_json(settings.line, value));
    }
}

fn configure_prometheus(receiver: &mut YamlNode, strings: &FileStrings) {
    let mut legacy = vec!["http.scheme", "net.host.name", "net.host.port"];
    legacy.retain(|name| strings.has_word(name) || strings.has_word(&name.replace('.', "_")));
    set_default_at(receiver, &["legacy_attributes"], &json!(legacy));

    receiver.set_default("scope_attributes_from_labels", "true");
    if !strings.has_word("otelcol/prometheusreceiver") {
        set_scope(receiver, "prometheus");
    }
}

fn merge_cpus(scraper: &mut YamlNode) {
    const UTILIZATION: &str = "system.cpu.utilization";
    let has_utilization = scraper
        .get("metrics")
        .is_some_and(|metrics| metrics.get(UTILIZATION).is_some());
    for metric in ["system.cpu.time"]
        .into_iter()
        .chain(has_utilization.then_some(UTILIZATION))
    {
        set_default_at(
            scraper,
            &["metrics", metric, "attributes"],
            &json!(["state"]),
        );
    }
}

fn configure_mounts(scraper: &mut YamlNode, strings: &FileStrings) {
    let lists_mount_points = scraper
        .get("include_mount_points")
        .is_some_and(|filter| filter.text_of("match_type") != "regexp");
    if !lists_mount_points && !is_enabled(scraper, "include_virtual_filesystems") {
        scraper.set_default("include_bind_mounts", "false");
    }

    let mut filters = FileStrings(Vec::new());
    filters.add(scraper);
    let mut texts = filters.0.iter().chain(&strings.0);
    if !texts.any(|text| text.contains("/dev/mapper") || text.contains("/dev/root")) {
        scraper.set_default("resolve_device_names", "true");
    }
}

fn configure_kubernetes(processor: &mut YamlNode, strings: &FileStrings, gates: &FeatureGates) {
    const LEGACY_TAG: &str = "container.image.tag";
    let mut metadata = POD_METADATA.to_vec();
    if gates.keeps_legacy_kubernetes_names || strings.has_word(LEGACY_TAG) {
        metadata.push(LEGACY_TAG);
    }

    let is_plural = |name: &&str| matches!(name.split('.').nth(2), Some("labels" | "annotations"));
    let mut legacy: Vec<_> = strings.words("k8s.").filter(is_plural).collect();
    legacy.extend(gates.keeps_legacy_kubernetes_names.then_some("k8s."));
    legacy.sort_unstable();
    legacy.dedup();

    for (key, value) in [
        ("metadata", json!(metadata)),
        ("current_attribute_names", json!(true)),
        ("legacy_attributes", json!(legacy)),
    ] {
        set_default_at(processor, &["extract", key], &value);
    }
}
