//! Converts the `kubernetes` filter, whose metadata is nearly that of Fluentd's.

use super::settings::{is_on, match_condition, plugin_name};
use super::{LabelledPlugin, metrics, tags::InputTags, tail};
use crate::{
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        kubernetes::{NODE_NAME, PodLookup, add_metadata},
        statements::{StatementGroup, TAG, member_path},
    },
    report::DiagnosticLevel,
};

const POD: &str = r#"body["kubernetes"]"#;

/// Only for local logs, because the chart also sets `NODE_NAME` in a gateway.
const AGENT_NODE_NAME: &str = r#"coalesce(sys.env("K8S_NODE_NAME"), sys.env("NODE_NAME"))"#;

/// Whether a `kubernetes` filter needs the paths of an input's records to identify their pods.
pub(super) fn needs_path(root: &Directive, input: &LabelledPlugin<'_>) -> bool {
    tail::tag_lacks_container(input.settings)
        && root.sections(&["filter"]).into_iter().any(|filter| {
            plugin_name(filter) == "kubernetes" && InputTags::of_logs(input).may_match(filter)
        })
}

fn describe_lookup(root: &Directive, filter: &Directive) -> PodLookup {
    let mut inputs = super::label_plugins(root, "input");
    inputs.retain(|input| {
        !metrics::is_input(input.settings) && InputTags::of_logs(input).may_match(filter)
    });

    let mut names = vec![TAG.to_owned()];
    if inputs.iter().any(|input| needs_path(root, input)) {
        names.push(format!(r#"Concat(Split({}, "/"), ".")"#, tail::FILE_PATH));
    }

    let is_agent = !inputs.is_empty()
        && inputs
            .iter()
            .all(|input| matches!(plugin_name(input.settings).as_str(), "tail" | "systemd"));
    let (node, variable) = if is_agent {
        (AGENT_NODE_NAME, "`K8S_NODE_NAME` or `NODE_NAME`")
    } else {
        (NODE_NAME, "`K8S_NODE_NAME`")
    };
    filter.report(
        DiagnosticLevel::Warning,
        &format!("set the environment variable {variable} to watch only this node's pods"),
    );
    PodLookup {
        condition: match_condition(filter),
        names,
        node,
    }
}

pub(super) fn convert(
    root: &Directive,
    filter: &Directive,
    label: &str,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    filter.ignore("kube_url kube_ca_* kube_token_* kube_meta_cache_ttl tls.* use_kubelet kubelet_* dns_* cache_use_docker_id", "Corten watches its own cluster with its service account");
    filter.report(
        DiagnosticLevel::Inexact,
        "records lack `container_image` and `container_hash`",
    );
    let pods = describe_lookup(root, filter);
    if filter
        .constant("kube_tag_prefix")
        .is_some_and(|prefix| !prefix.ends_with("var.log.containers."))
    {
        filter.approximate(
            "kube_tag_prefix",
            "records get metadata only if their tag ends in a path in `/var/log/containers` or `/var/log/pods`",
        );
    }
    if is_on(filter, "k8s-logging.parser", false) {
        filter.report(
            DiagnosticLevel::Inexact,
            "the annotation `fluentbit.io/parser` has no effect; add a `parser` filter",
        );
    }

    let mut fields = StatementGroup::default();
    fields.condition = match_condition(filter);
    fields.set(
        &member_path(POD, "docker_id"),
        r#"body["docker"]["container_id"]"#,
    );
    fields.push(format!(
        r#"delete_key(body, "docker") where {POD}["docker_id"] != nil"#
    ));
    if is_on(filter, "k8s-logging.exclude", false) {
        exclude_annotated(&mut fields);
        if may_miss_pods(root, filter) {
            filter.reject(
                "k8s-logging.exclude",
                "pods are identified only by the path of their log in a record's tag, so excluded ones would be sent",
            );
        }
    }
    for key in ["labels", "annotations"] {
        if !is_on(filter, key, true) {
            fields.push(format!(r#"delete_key({POD}, "{key}")"#));
        }
    }
    // A logged field must not replace the pod's metadata.
    let pod = fields.variable(&[POD]);
    fields.push(r#"delete_key(body, "kubernetes")"#);
    merge_log(root, filter, &mut fields);
    fields.set(POD, &pod);
    let next = components.add_statements(&format!("{label}_record"), &[fields], next);

    filter.report_unread(
        DiagnosticLevel::Inexact,
        "records get the pod's names, ID, address, node, labels and annotations",
        |_, _| true,
    );

    let mut lookup = Directive::default();
    for (key, value) in [
        ("@type", "kubernetes"),
        ("annotation_match", "."),
        ("skip_namespace_metadata", "true"),
    ] {
        lookup.push_parameter(key.to_owned(), value.to_owned(), filter.line);
    }
    add_metadata(&lookup, pods, next, components)
}

/// Whether the filter identifies pods by something else than the path of their log. A `tail` input
/// always knows that path.
fn may_miss_pods(root: &Directive, filter: &Directive) -> bool {
    let has_own_tags = filter.is_set("regex_parser")
        || filter.constant("kube_tag_prefix").is_some_and(|prefix| {
            !prefix.ends_with("var.log.containers.") && !prefix.ends_with("var.log.pods.")
        });
    let has_other_input = || {
        super::label_plugins(root, "input").iter().any(|input| {
            !metrics::is_input(input.settings)
                && plugin_name(input.settings) != "tail"
                && InputTags::of_logs(input).may_match(filter)
        })
    };
    (has_own_tags || filter.is_set("use_journal")) && has_other_input()
}

/// The most specific annotation applies.
fn exclude_annotated(group: &mut StatementGroup) {
    let stream = r#", "_", body["stream"]"#;
    let container = format!(r#", "-", {POD}["container_name"]"#);
    let setting = group.variable(&[]);
    for suffix in ["", stream, &container, &format!("{stream}{container}")] {
        group.set(
            &setting,
            &format!(r#"{POD}["annotations"][Concat(["fluentbit.io/exclude"{suffix}], "")]"#),
        );
    }
    group.drop_if(&format!(r#"IsMatch({setting}, "(?i)^(true|on|yes)$")"#));
}

fn merge_log(root: &Directive, filter: &Directive, group: &mut StatementGroup) {
    if !is_on(filter, "merge_log", false) {
        return filter.ignore("merge_* keep_log", "`merge_log` is off");
    }

    let record = super::parsers::add_parse_statements(root, filter, r#"body["log"]"#, group);
    if filter.text("merge_parser").is_none() {
        group.set(&record, r#"ParseJSON(body["log"], parse_ints=true)"#);
    }
    let is_parsed = format!("IsMap({record})");
    if is_on(filter, "merge_log_trim", true) {
        group.push(format!(
            r#"replace_all_patterns({record}, "value", "[\r\n]+$", "", recursive=false) where {is_parsed}"#
        ));
    }
    if !is_on(filter, "keep_log", true) {
        group.push(format!(r#"delete_key(body, "log") where {is_parsed}"#));
    }
    match filter.text("merge_log_key") {
        Some(key) => group.set_if(&member_path("body", key), &record, &is_parsed),
        None => group.push(format!(
            r#"merge_maps(body, {record}, "upsert") where {is_parsed}"#
        )),
    }
}
