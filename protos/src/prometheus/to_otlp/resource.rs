//! Maps targets to resources and scopes.

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexMap;

use super::family::{FamilyBuilder, OtlpType};
use super::options::{ConversionOptions, LEGACY_ATTRIBUTES};
use super::write::{text_attribute, write_text};
use super::{SCOPE_LABELS, SCOPE_PREFIX};
use crate::prometheus::histogram::write_bytes;
use crate::prometheus::{Families, Labels, NAME};

/// Kubernetes discovery labels and their resource attributes.
const KUBERNETES: [(&str, &str); 7] = [
    ("__meta_kubernetes_pod_name", "k8s.pod.name"),
    ("__meta_kubernetes_pod_uid", "k8s.pod.uid"),
    ("__meta_kubernetes_pod_container_name", "k8s.container.name"),
    ("__meta_kubernetes_namespace", "k8s.namespace.name"),
    ("__meta_kubernetes_pod_node_name", "k8s.node.name"),
    ("__meta_kubernetes_node_name", "k8s.node.name"),
    ("__meta_kubernetes_endpoint_node_name", "k8s.node.name"),
];

/// Resource attribute for the controller name, by controller kind.
const CONTROLLERS: [(&str, &str); 5] = [
    ("ReplicaSet", "k8s.replicaset.name"),
    ("DaemonSet", "k8s.daemonset.name"),
    ("StatefulSet", "k8s.statefulset.name"),
    ("Job", "k8s.job.name"),
    ("CronJob", "k8s.cronjob.name"),
];

/// The target that series were scraped from.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// All target labels, including `__`-prefixed ones, sorted by name.
    pub labels: Arc<[(String, String)]>,
    /// The target's metric metadata.
    pub families: Arc<Families>,
}

impl Origin {
    /// Whether the conversion reads this `__meta_*` label.
    pub fn needs_meta_label(name: &str) -> bool {
        name.starts_with("__meta_kubernetes_pod_controller_")
            || KUBERNETES.iter().any(|(label, _)| *label == name)
    }

    /// The value of a label, or empty if it is absent.
    pub fn label(&self, name: &str) -> &str {
        let at = self
            .labels
            .binary_search_by(|(found, _)| (**found).cmp(name));
        at.map_or("", |at| &self.labels[at].1)
    }
}

/// A target and its metrics.
pub(super) struct ResourceBuilder<'a> {
    job: &'a str,
    instance: &'a str,
    /// For duplicate names the last value wins.
    attributes: IndexMap<&'a str, &'a str>,
    /// By name, version, schema URL and the encoded attributes from labels.
    scopes: IndexMap<([&'a str; 3], Vec<u8>), ScopeBuilder<'a>>,
    /// Encoded scope attributes from `otel_scope_info`.
    scope_attributes: HashMap<[&'a str; 3], Vec<u8>>,
}

/// The metrics of a scope.
pub(super) struct ScopeBuilder<'a> {
    /// Name, version and schema URL.
    key: [&'a str; 3],
    has_label_attributes: bool,
    families: Vec<FamilyBuilder<'a>>,
    index: HashMap<(&'a str, bool), usize>,
}

impl<'a> ResourceBuilder<'a> {
    /// Creates the resource for a target. `job` and `instance` may be empty for pushed series.
    pub(super) fn new(
        job: &'a str,
        instance: &'a str,
        origin: &'a Origin,
        options: &ConversionOptions<'_>,
    ) -> Self {
        let mut attributes = Vec::new();
        match job.split_once('/') {
            Some((namespace, name)) if options.is_remote_write && !name.contains('/') => {
                attributes.extend([("service.namespace", namespace), ("service.name", name)]);
            }
            _ if job.is_empty() => {}
            _ => attributes.push(("service.name", job)),
        }
        if !instance.is_empty() && options.is_remote_write {
            attributes.push(("service.instance.id", instance));
        } else if !instance.is_empty() {
            let legacy = options.legacy_attributes;
            let (host, port) = split_host_port(instance);
            let scheme = origin.label("__scheme__");
            if is_specific_host(host) {
                attributes.extend([("net.host.name", host), ("server.address", host)]);
            }
            attributes.extend([
                ("service.instance.id", instance),
                ("net.host.port", port),
                ("http.scheme", scheme),
                ("server.port", port),
                ("url.scheme", scheme),
            ]);
            attributes
                .retain(|(name, _)| legacy.contains(name) || !LEGACY_ATTRIBUTES.contains(name));
        }

        for (label, attribute) in KUBERNETES {
            let value = origin.label(label);
            if !value.is_empty() {
                attributes.push((attribute, value));
            }
        }
        let kind = origin.label("__meta_kubernetes_pod_controller_kind");
        let name = origin.label("__meta_kubernetes_pod_controller_name");
        let attribute = CONTROLLERS.iter().find(|(known, _)| *known == kind);
        if let (Some((_, attribute)), false) = (attribute, name.is_empty()) {
            attributes.push((attribute, name));
        }

        Self {
            job,
            instance,
            attributes: attributes.into_iter().collect(),
            scopes: IndexMap::with_capacity(1),
            scope_attributes: HashMap::new(),
        }
    }

    pub(super) fn is(&self, job: &str, instance: &str) -> bool {
        self.job == job && self.instance == instance
    }

    /// Adds the labels of `target_info` as resource attributes.
    pub(super) fn add_info(&mut self, labels: Labels<'a>) {
        let others = labels.iter().filter(|(name, _)| !is_target_label(name));
        self.attributes.extend(others);
    }

    /// Adds the labels of `otel_scope_info` as scope attributes.
    pub(super) fn add_scope_info(&mut self, key: [&'a str; 3], labels: Labels<'a>) {
        let mut encoded = Vec::new();
        let is_known = |name: &str| is_target_label(name) || SCOPE_LABELS.contains(&name);
        for (name, value) in labels.iter().filter(|(name, _)| !is_known(name)) {
            text_attribute(&mut encoded, 3, name, value);
        }
        self.scope_attributes.insert(key, encoded);
    }

    /// Returns a scope, whose attributes are the other `otel_scope_*` labels among `labels`.
    pub(super) fn scope(
        &mut self,
        key: [&'a str; 3],
        labels: Option<Labels<'a>>,
    ) -> &mut ScopeBuilder<'a> {
        let mut attributes = Vec::new();
        for (name, value) in labels.into_iter().flat_map(Labels::iter) {
            if let Some(attribute) = name.strip_prefix(SCOPE_PREFIX)
                && !SCOPE_LABELS.contains(&name)
            {
                text_attribute(&mut attributes, 3, attribute, value);
            }
        }

        // Most targets have one scope, which this finds without hashing.
        let identity = (key, attributes);
        if self
            .scopes
            .first()
            .is_some_and(|(first, _)| *first == identity)
        {
            return &mut self.scopes[0];
        }
        self.scopes.entry(identity).or_insert_with(|| ScopeBuilder {
            key,
            has_label_attributes: labels.is_some(),
            families: Vec::with_capacity(1),
            index: HashMap::new(),
        })
    }

    /// Appends the resource to a request unless it is empty. Returns the number of points and of
    /// dropped samples.
    pub(super) fn write(self, out: &mut Vec<u8>, options: &ConversionOptions<'_>) -> (u64, u64) {
        let mut message = Vec::new();
        let mut attributes = Vec::new();
        for (name, value) in &self.attributes {
            text_attribute(&mut attributes, 1, name, value);
        }
        write_bytes(&mut message, 1, &attributes);
        let mut points = 0;
        let mut dropped = 0;
        for ((key, from_labels), scope) in self.scopes {
            let attributes = self.scope_attributes.get(&key).unwrap_or(&from_labels);
            let (written, lost) = scope.write(&mut message, attributes, options);
            points += written;
            dropped += lost;
        }
        if points > 0 {
            write_bytes(out, 1, &message);
        }
        (points, dropped)
    }
}

impl<'a> ScopeBuilder<'a> {
    pub(super) fn family(
        &mut self,
        name: &'a str,
        form: OtlpType,
        known: Option<&'a crate::prometheus::Family>,
    ) -> &mut FamilyBuilder<'a> {
        let is_native = matches!(form, OtlpType::Exponential | OtlpType::Custom);
        // The series of a family are usually adjacent.
        if let Some(last) = self.families.last()
            && last.is(name, is_native)
        {
            let index = self.families.len() - 1;
            return &mut self.families[index];
        }
        let index = *self.index.entry((name, is_native)).or_insert_with(|| {
            self.families.push(FamilyBuilder::new(
                name,
                form,
                known,
                self.has_label_attributes,
            ));
            self.families.len() - 1
        });
        &mut self.families[index]
    }

    fn write(
        self,
        out: &mut Vec<u8>,
        attributes: &[u8],
        options: &ConversionOptions<'_>,
    ) -> (u64, u64) {
        let mut message = Vec::new();
        let mut identity = Vec::new();
        let is_unnamed = self.key == [""; 3] && !self.has_label_attributes;
        let [name, own_version, schema] = self.key;
        let (name, version) = if is_unnamed {
            (options.scope_name, options.scope_version)
        } else {
            (name, own_version)
        };
        write_text(&mut identity, 1, name);
        write_text(&mut identity, 2, version);
        identity.extend_from_slice(attributes);
        write_bytes(&mut message, 1, &identity);

        let mut points = 0;
        let mut dropped = 0;
        for family in self.families {
            let (written, lost) = family.write(&mut message, options.trims_suffixes);
            points += written;
            dropped += lost;
        }

        write_text(&mut message, 3, schema);
        if points > 0 {
            write_bytes(out, 2, &message);
        }
        (points, dropped)
    }
}

fn is_target_label(name: &str) -> bool {
    matches!(name, NAME | "job" | "instance")
}

/// Splits an instance into host and port like Go's `SplitHostPort`. Without a port, all of it is
/// the host.
fn split_host_port(instance: &str) -> (&str, &str) {
    let Some((host, port)) = instance.rsplit_once(':') else {
        return (instance, "");
    };
    match host.strip_prefix('[').map(|host| host.strip_suffix(']')) {
        Some(Some(host)) => (host, port),
        None if !host.contains([':', '[', ']']) => (host, port),
        _ => (instance, ""),
    }
}

/// Whether a host name identifies a host, unlike loopback addresses.
fn is_specific_host(host: &str) -> bool {
    match host.parse::<std::net::IpAddr>() {
        Ok(address) => !address.is_loopback() && !address.is_unspecified(),
        Err(_) => host != "localhost",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_is_split_into_host_and_port() {
        let table = [
            ("host:9100", ("host", "9100")),
            ("host", ("host", "")),
            ("[::1]:80", ("::1", "80")),
            ("::1", ("::1", "")),
            ("a:b:c", ("a:b:c", "")),
        ];
        for (instance, expected) in table {
            assert_eq!(split_host_port(instance), expected, "{instance}");
        }
        for (host, expected) in [
            ("127.0.0.1", false),
            ("localhost", false),
            ("0.0.0.0", false),
            ("10.0.0.1", true),
            ("node-1", true),
        ] {
            assert_eq!(is_specific_host(host), expected, "{host}");
        }
    }
}
