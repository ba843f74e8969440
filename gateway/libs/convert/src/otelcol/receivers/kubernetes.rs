//! Converts the receivers that read Kubernetes.

use super::scraping::{SCRAPER, TLS_FILES};
use crate::{
    body::{BlockBody, GeneratedBlock},
    otelcol::{ComponentSource, split_id},
    prometheus::template_jobs::reject_discovery,
    table::{
        Converter, FieldMapping, also, any, block, blocks, boolean, custom, duration, elsewhere,
        group, ignored, inexact, map, moved, text, texts, unsupported,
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
            Some(lease) => {
                let uses_kubeconfig =
                    |settings: &YamlNode| settings.text_of("auth_type") == "kubeConfig";
                if uses_kubeconfig(lease) != uses_kubeconfig(source.settings) {
                    let message =
                        "`auth_type` is ignored: the lease uses the receiver's connection";
                    converter.report.warn(lease.line, message);
                }
                body.block("leader_election", converter.convert(LEASE, lease));
            }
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

pub(super) const EVENTS: &[FieldMapping] = &[
    texts("namespaces"),
    also(API_ACCESS),
    ignored("storage", "resource versions are stored in the WAL"),
];

pub(super) const CREATOR: &[FieldMapping] = &[
    elsewhere("watch_observers"),
    group(
        "discovery",
        &[
            elsewhere("enabled"),
            texts("ignore_receivers"),
            map("default_annotations"),
        ],
    ),
    custom("receivers", convert_templates),
    custom("resource_attributes", |converter, creator, _| {
        if uses_annotations(creator) {
            let message =
                "`resource_attributes` applies only to templates; add a `k8sattributes` processor";
            converter.report.error(creator.line, message);
        }
    }),
];

fn uses_annotations(creator: &YamlNode) -> bool {
    creator
        .get("discovery")
        .is_some_and(|discovery| discovery.text_of("enabled") == "true")
}

fn convert_templates(converter: &mut Converter, creator: &YamlNode, body: &mut BlockBody) {
    const TEMPLATE: &[FieldMapping] = &[
        text("rule"),
        elsewhere("config"),
        elsewhere("resource_attributes"),
    ];

    for entry in creator
        .get("receivers")
        .map(YamlNode::entries)
        .unwrap_or_default()
    {
        let endpoint_type = entry
            .value
            .text_of("rule")
            .split(['"', '\''])
            .nth(1)
            .unwrap_or_default();
        if !matches!(endpoint_type, "pod" | "port" | "pod.container") {
            let message =
                "the rule must start with a test for the `type` `pod`, `port` or `pod.container`";
            converter.report.error(entry.line, message);
        }
        if !matches!(
            split_id(&entry.key).0.replace('_', "").as_str(),
            "filelog"
                | "httpcheck"
                | "nginx"
                | "postgresql"
                | "prometheus"
                | "prometheussimple"
                | "redis"
        ) {
            let message = format!(
                "a template cannot start `{}`; use `discovery.kubernetes` instead",
                entry.key
            );
            converter.report.error(entry.line, message);
        }

        let mut template = converter.convert(TEMPLATE, &entry.value);
        template.set("receiver", crate::body::quote(&entry.key));
        if let Some(config) = entry.value.get("config") {
            let jobs = config
                .get("config")
                .and_then(|prometheus| prometheus.get("scrape_configs"));
            for job in jobs.map(YamlNode::elements).unwrap_or_default() {
                reject_discovery(converter, job);
            }
            template.set(
                "config",
                format!("encoding.to_json({})", converter.any(config)),
            );
        }

        let mut attributes = YamlNode::empty(entry.line);
        let inherited = creator
            .get("resource_attributes")
            .and_then(|by_type| by_type.get(endpoint_type));
        for layer in inherited
            .into_iter()
            .chain(entry.value.get("resource_attributes"))
        {
            attributes.overlay(layer.clone());
        }
        template.set(
            "resource_attributes",
            converter.collection(crate::table::FieldKind::Map, &attributes),
        );
        body.block("template", template);
    }
}

const ONLY_PODS: &str = "receivers are created only for pods";

const OBSERVER: &[FieldMapping] = &[
    text("node"),
    custom("auth_type", api_client),
    custom("observe_pods", |converter, observer, _| {
        converter.require(observer, "observe_pods", "true", ONLY_PODS);
    }),
    ignored("observe_nodes", ONLY_PODS),
    ignored("observe_services", ONLY_PODS),
    ignored("observe_ingresses", ONLY_PODS),
    unsupported("namespaces", "add a `filter` processor"),
];

/// Inlines the `k8s_observer` extension that a `receiver_creator` watches.
pub(super) fn inline_observer(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    body: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let settings = source.settings;
    if !uses_annotations(settings) {
        body.set("use_annotations", "false");
    }

    let name = match settings.get("watch_observers").map(YamlNode::elements) {
        Some([name]) => name
            .text()
            .filter(|name| split_id(name).0 == "k8s_observer"),
        _ => None,
    };
    match name.and_then(|name| source.root.get("extensions")?.entry(name)) {
        Some(observer) => body.append(converter.convert(OBSERVER, &observer.value)),
        None => converter.report.error(
            settings.line,
            "`receiver_creator` is converted only with one `k8s_observer`",
        ),
    }
    Vec::new()
}
