//! Converts the `kubernetes_metadata` filter. The pod's name moves from the tag to the resource,
//! where `otelcol.processor.k8sattributes` adds the metadata, which then moves to the record.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    patterns::{ruby_regex, tag_condition},
    statements::{StatementGroup, TAG, member_path},
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
};

/// The tags of the kubelet's two log directories.
const LOG_TAGS: [&str; 2] = [
    r"var\.log\.pods\.(?P<namespace>[^_]+)_(?P<pod>[^_]+)_[^.]*\.(?P<container>[^.]+)\.[^.]*\.log$",
    r"var\.log\.containers\.(?P<pod>[^_]+)_(?P<namespace>[^_]+)_(?P<container>.+)-(?P<id>[0-9a-z]{64})\.log$",
];

const NAMES: &str = r#"attributes["fluent.kubernetes"]"#;
const TARGET: &str = r#"body["kubernetes"]"#;
const RESOURCE: &str = "resource.attributes";

/// The attributes that identify a container, and the groups of [`LOG_TAGS`] that contain them.
const IDENTITY: [(&str, &str); 3] = [
    ("k8s.container.name", "container"),
    ("k8s.namespace.name", "namespace"),
    ("k8s.pod.name", "pod"),
];

const POD_FIELDS: [(&str, &str); 3] = [
    ("k8s.pod.uid", "pod_id"),
    ("k8s.pod.ip", "pod_ip"),
    ("k8s.node.name", "host"),
];

pub(crate) const NODE_NAME: &str = r#"sys.env("K8S_NODE_NAME")"#;

/// Selects the events that get metadata, and their pods.
pub(crate) struct PodLookup {
    pub(crate) condition: Option<String>,
    /// Expressions for the log's path, with dots for slashes. The last one that fits applies.
    pub(crate) names: Vec<String>,
    /// The expression for the node whose pods are watched.
    pub(crate) node: &'static str,
}

pub(super) fn convert(
    filter: &Directive,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    filter.ignore(
        "cache_* watch* stats_interval open_timeout read_timeout",
        "pods are always watched",
    );
    filter.ignore(
        "kubernetes_url verify_ssl ca_file bearer_token_file",
        "Corten connects to its own cluster with its service account",
    );
    filter.require("de_dot", "false");
    report_missing_fields(filter);
    let lookup = PodLookup {
        condition: tag_condition(filter),
        names: vec![TAG.to_owned()],
        node: NODE_NAME,
    };
    add_metadata(filter, lookup, next, components)
}

/// Adds the processors that look up the pods of events.
pub(crate) fn add_metadata(
    filter: &Directive,
    lookup: PodLookup,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    let mut before = StatementGroup::default();
    let mut after = StatementGroup::default();
    before.condition = lookup.condition;
    for name in &lookup.names {
        for regex in LOG_TAGS {
            let arguments = format!("{name}, {}", quote(regex));
            before.set_if(
                NAMES,
                &format!("ExtractPatterns({arguments})"),
                &format!("IsMatch({arguments})"),
            );
        }
    }
    after.condition = Some(format!("{NAMES} != nil"));
    let id = member_path(NAMES, "id");
    after.set_if(
        r#"body["docker"]"#,
        &format!(r#"{{"container_id": {id}}}"#),
        &format!("{id} != nil"),
    );
    after.set(TARGET, "{}");
    for (attribute, name) in IDENTITY {
        before.set(
            &member_path("attributes", attribute),
            &member_path(NAMES, name),
        );
        after.set(
            &member_path(TARGET, &format!("{name}_name")),
            &member_path(NAMES, name),
        );
    }
    let body = build_processor(build_extract_block(filter, &mut after), lookup.node);
    after.push(r#"delete_key(attributes, "fluent.kubernetes")"#);

    let label = components.label(filter);
    let next = components.add_statements(&format!("{label}_fields"), &[after], next);
    let next = components.add_before("otelcol.processor.k8sattributes", &label, body, &next);
    let next = components.add_grouping(&label, &IDENTITY.map(|it| it.0), &next);
    components.add_statements(&label, &[before], next)
}

fn report_missing_fields(filter: &Directive) {
    for (key, fields) in [
        (
            "skip_container_metadata",
            "`container_image` and `container_image_id`",
        ),
        ("skip_master_url", "`master_url`"),
        ("skip_namespace_metadata", "`namespace_id`"),
    ] {
        if !filter.flag(key, false) {
            filter.report(
                DiagnosticLevel::Inexact,
                &format!("records lack {fields}; set `{key} true` to accept this"),
            );
        }
    }
    filter.report(DiagnosticLevel::Warning, "the pod is identified only by the tag, and the records of a pod that no longer exists get only the names in the tag");
}

/// Returns the `extract` block, and copies its attributes to the record.
fn build_extract_block(filter: &Directive, group: &mut StatementGroup) -> BlockBody {
    let mut extract = BlockBody::default();
    extract.set("metadata", list(&POD_FIELDS.map(|it| quote(it.0))));
    for (attribute, field) in POD_FIELDS {
        group.set(
            &member_path(TARGET, field),
            &member_path(RESOURCE, attribute),
        );
    }

    let patterns: Vec<_> = filter
        .array("annotation_match")
        .iter()
        .filter_map(|it| ruby_regex(filter, "annotation_match", it))
        .collect();
    let annotations = format!("(.*(?:{}).*)", patterns.join("|"));
    let has_labels = !filter.flag("skip_labels", false);

    for (from, prefix, is_read) in [
        ("pod", "", true),
        (
            "namespace",
            "namespace_",
            !filter.flag("skip_namespace_metadata", false),
        ),
    ] {
        let has_labels = !filter.flag(&format!("skip_{from}_labels"), false) && has_labels;
        for (kind, regex, is_wanted) in [
            ("label", "(.*)", has_labels),
            ("annotation", annotations.as_str(), !patterns.is_empty()),
        ] {
            if !is_read || !is_wanted {
                continue;
            }
            let field = format!("{prefix}{kind}s");
            let mut rule = BlockBody::default();
            rule.set("from", quote(from));
            rule.set("key_regex", quote(regex));
            rule.set("tag_name", quote(&format!("{field}.$1")));
            extract.block(kind, rule);
            let map = group.variable(&[&format!(r#"MapKeys(Filter({RESOURCE}, (key, value) => HasPrefix(key, "{field}.")), (key, value) => TrimPrefix(key, "{field}."))"#)]);
            group.set_if(
                &member_path(TARGET, &field),
                &map,
                &format!("Len({map}) > 0"),
            );
        }
    }

    extract
}

fn build_processor(extract: BlockBody, node_name: &str) -> BlockBody {
    let mut body = BlockBody::default();
    let mut node = BlockBody::default();
    let mut association = BlockBody::default();

    body.set("wait_for_metadata", "true");
    body.block("extract", extract);
    node.set("node", node_name);
    body.block("filter", node);
    for name in ["k8s.namespace.name", "k8s.pod.name"] {
        let mut source = BlockBody::default();
        source.set("from", quote("resource_attribute"));
        source.set("name", quote(name));
        association.block("source", source);
    }
    body.block("pod_association", association);
    body
}
