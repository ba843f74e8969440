//! Converts the receivers that read Kubernetes.

use super::scraping::{SCRAPER, TLS_FILES};
use crate::{
    body::{BlockBody, GeneratedBlock},
    otelcol::ComponentSource,
    table::{
        Converter, FieldMapping, also, any, block, blocks, boolean, custom, duration, elsewhere,
        ignored, inexact, moved, text, texts, unsupported,
    },
    yaml::YamlNode,
};

const API_ACCESS: &[FieldMapping] = &[
    custom("auth_type", api_client),
    elsewhere("k8s_leader_elector"),
    unsupported("context", "set `current-context` in the kubeconfig file"),
];

const KUBECONFIG: &str = r#"coalesce(sys.env("KUBECONFIG"), sys.env("HOME") + "/.kube/config")"#;

fn api_client(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    if receiver.text_of("auth_type") == "kubeConfig" {
        let mut client = BlockBody::default();
        client.set("kubeconfig_file", KUBECONFIG);
        body.block("client", client);
    } else {
        converter.require(
            receiver,
            "auth_type",
            "serviceAccount",
            "use `kubeConfig`, or add a `client` block",
        );
    }
}

const LEASE: &[FieldMapping] = &[
    // The lease uses the receiver's connection.
    elsewhere("auth_type"),
    text("lease_name"),
    text("lease_namespace"),
    duration("lease_duration").default("15s"),
    duration("renew_deadline").default("10s"),
    duration("retry_period").default("2s"),
];

/// Inlines the `k8s_leader_elector` extension that a receiver refers to.
pub(super) fn leader_election(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    body: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    if let Some(name) = source.settings.get("k8s_leader_elector") {
        match source
            .root
            .get("extensions")
            .and_then(|all| all.get(name.text()?))
        {
            Some(lease) => body.block("leader_election", converter.convert(LEASE, lease)),
            None => converter.report.error(
                name.line,
                "`k8s_leader_elector` refers to an extension that is not defined",
            ),
        }
    }
    Vec::new()
}

pub(super) const CLUSTER: &[FieldMapping] = &[
    any("node_conditions_to_report"),
    texts("allocatable_types_to_report"),
    texts("namespace").named("namespaces"),
    texts("namespaces"),
    also(SCRAPER),
    also(API_ACCESS),
    custom("distribution", |converter, receiver, _| {
        converter.require(
            receiver,
            "distribution",
            "kubernetes",
            "OpenShift's cluster quotas are not reported",
        );
    }),
    ignored("metadata_collection_interval", "it applies only to logs"),
    unsupported("metadata_exporters", "use the `k8sobjects` receiver"),
];

pub(super) const OBJECTS: &[FieldMapping] = &[
    boolean("include_initial_state"),
    blocks("objects", OBJECT).named("object"),
    also(API_ACCESS),
    moved(
        "error_mode",
        "a missing resource makes the component unhealthy, and the others are still read",
    ),
    ignored("storage", "resource versions are stored in the WAL"),
];

const OBJECT: &[FieldMapping] = &[
    text("name"),
    text("group"),
    text("mode").default("pull"),
    duration("interval").default("1h"),
    texts("namespaces"),
    text("label_selector"),
    text("field_selector"),
    texts("exclude_watch_type"),
    unsupported("exclude_namespaces", "use `field_selector`"),
    unsupported("resource_version", "watches resume from the WAL"),
];

pub(super) const KUBELET: &[FieldMapping] = &[
    text("endpoint"),
    custom("auth_type", kubelet_auth),
    texts("metric_groups"),
    texts("extra_metadata_labels"),
    also(SCRAPER),
    block(
        "collect_all_network_interfaces",
        &[boolean("node"), boolean("pod")],
    ),
    custom("insecure_skip_verify", kubelet_tls).absent("false"),
    elsewhere("ca_file"),
    elsewhere("cert_file"),
    elsewhere("key_file"),
    ignored("node", "only the `*.node.utilization` metrics need it"),
    inexact(
        "k8s_api_config",
        "claims are not resolved to the type of their volume",
    ),
];

fn kubelet_auth(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    if receiver.text_of("auth_type") == "kubeConfig" {
        let message = "this `auth_type` is not converted: connect to the kubelet directly";
        converter.report.error(receiver.line, message);
    } else {
        body.append(converter.part(&[text("auth_type").default("tls")], receiver));
    }
}

fn kubelet_tls(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    let tls = converter.part(
        &[also(TLS_FILES), boolean("insecure_skip_verify")],
        receiver,
    );
    if !tls.is_empty() {
        body.block("tls_config", tls);
    }
}
