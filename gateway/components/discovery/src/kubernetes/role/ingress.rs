//! The `ingress` role: one target per host and path.

use engine::discovery::Target;
use k8s_openapi::api::networking::v1::{Ingress, IngressRule, IngressSpec};
use kubernetes::labels::{TargetLabelBuilder, namespace, text};

use super::super::cluster_objects::ClusterObjects;

/// Adds a target for each path.
pub(super) fn add_targets(world: &ClusterObjects, ingress: &Ingress, targets: &mut Vec<Target>) {
    let Some(spec) = &ingress.spec else {
        return;
    };
    let mut common = TargetLabelBuilder::default();
    let namespace = namespace(&ingress.metadata);
    common.set("namespace", namespace);
    common.set_some("ingress_class_name", spec.ingress_class_name.as_deref());
    common.set_object("ingress", &ingress.metadata);
    world.attach_namespace(&mut common, namespace);
    for rule in spec.rules.iter().flatten() {
        let host = text(&rule.host);
        let mut of_host = common.clone();
        of_host.set_address(host);
        of_host.set("ingress_host", host);
        of_host.set("ingress_scheme", host_scheme(spec, host));
        for path in rule_paths(rule) {
            let mut labels = of_host.clone();
            labels.set("ingress_path", path);
            targets.push(labels.into_target());
        }
    }
}

fn host_scheme(spec: &IngressSpec, host: &str) -> &'static str {
    let encrypted = spec.tls.iter().flatten().flat_map(|tls| &tls.hosts);
    if encrypted
        .flatten()
        .any(|pattern| matches_host(pattern, host))
    {
        "https"
    } else {
        "http"
    }
}

/// Returns the paths of a rule. A rule without paths matches `/`.
fn rule_paths(rule: &IngressRule) -> Vec<&str> {
    let Some(http) = &rule.http else {
        return vec!["/"];
    };
    let paths = http.paths.iter().map(|path| text(&path.path));
    paths
        .map(|path| if path.is_empty() { "/" } else { path })
        .collect()
}

/// Whether a host matches a TLS host pattern. `*` matches the first label.
fn matches_host(pattern: &str, host: &str) -> bool {
    let mut wanted = pattern.split('.');
    let mut found = host.split('.');
    let is_wild = wanted.next() == Some("*") && found.next().is_some();
    pattern == host || (is_wild && wanted.eq(found))
}
