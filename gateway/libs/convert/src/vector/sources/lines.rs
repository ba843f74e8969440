//! Lines of files, containers, journals and devices.

use std::collections::BTreeSet;

use super::{duration, known};
use crate::{
    body::{Body, label, list, quote},
    events::{self, choice, escape},
    pipes::Form,
    table::{
        Converter, Field, Kind, elsewhere, ignored, number, refused, sorted_object, text, texts,
    },
    vector::{Vector, block},
    yaml::{Entry, Node},
};

/// A component whose lines go to those who name the source.
fn lines(vector: &mut Vector<'_>, component: &str, source: &Entry, mut body: Body) {
    let receivers = vector.receivers(&source.key, "", Form::Lines);
    body.set("forward_to", list(&receivers));
    vector
        .pipes
        .sources
        .push(block(component, &source.key, body));
}

/// A component with rules that others refer to.
fn relabel(vector: &mut Vector<'_>, source: &Entry, rules: Vec<Body>, body: &mut Body) {
    if !rules.is_empty() {
        let mut relabel = Body::default();
        relabel.set("forward_to", "[]");
        rules
            .into_iter()
            .for_each(|rule| relabel.block("rule", rule));
        vector
            .pipes
            .sources
            .push(block("loki.relabel", &source.key, relabel));
        let rules = format!("loki.relabel.{}.rules", label(&source.key));
        body.set("relabel_rules", rules);
    }
}

/// Texts as one pattern for any of them.
fn one_of(node: &Node) -> String {
    let texts = node.elements().iter().filter_map(Node::text);
    texts.map(escape).collect::<Vec<_>>().join("|")
}

pub(super) fn files(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("include"),
        elsewhere("exclude"),
        elsewhere("read_from"),
        elsewhere("ignore_older"),
        elsewhere("ignore_older_secs"),
        elsewhere("multiline"),
        elsewhere("start_at_beginning"),
        ignored("file_key", "the label is `filename`"),
        ignored("host_key", "the label is `host`"),
        ignored("fingerprint", "files are known by their text"),
        ignored(
            "ignore_checkpoints",
            "the log says up to where a file was read",
        ),
        ignored("ignore_not_found", "what is not there is no error"),
        ignored(
            "glob_minimum_cooldown_ms",
            "set `sync_period` in `file_match`",
        ),
        ignored("max_line_bytes", "a line of more than 2 MiB is cut"),
        ignored("max_read_bytes", "files have their turns"),
        ignored("oldest_first", "files have their turns"),
        ignored("rotate_wait_secs", "a file is followed to its end"),
        refused("remove_after_secs", "let something else remove files"),
        refused("line_delimiter", "a line ends with a line feed"),
        elsewhere("encoding"),
    ];
    known(converter, FIELDS, source);
    let exclude = source
        .value
        .get("exclude")
        .map(Node::elements)
        .unwrap_or_default();
    let exclude = match exclude {
        [] => None,
        [one] => Some(converter.text(one)),
        several => {
            let paths: Vec<_> = several.iter().filter_map(Node::text).collect();
            Some(
                converter
                    .variables
                    .expression(&format!("{{{}}}", paths.join(","))),
            )
        }
    };
    let mut targets = Vec::new();
    for path in source
        .value
        .get("include")
        .map(Node::elements)
        .unwrap_or_default()
    {
        let mut target = vec![("__path__".to_owned(), converter.text(path))];
        target.extend(
            exclude
                .clone()
                .map(|path| ("__path_exclude__".to_owned(), path)),
        );
        if vector.read.contains("host") {
            target.push(("host".to_owned(), "constants.hostname".to_owned()));
        }
        targets.push(sorted_object(target));
    }
    let mut body = Body::default();
    body.set("targets", list(&targets));
    if source.value.text_of("read_from") == "end" {
        body.set("tail_from_end", "true");
    }
    let mut encoding = source.value.get("encoding");
    encoding = encoding.and_then(|encoding| encoding.get("charset"));
    if let Some(charset) = encoding {
        body.set("encoding", converter.text(charset));
    }
    let mut matching = Body::default();
    matching.set("enabled", "true");
    let age = ["ignore_older_secs", "ignore_older"].map(|key| source.value.text_of(key));
    if let Some(age) = age.iter().find_map(|age| duration(age)) {
        matching.set("ignore_older_than", quote(&syntax::format_duration(age)));
    }
    body.block("file_match", matching);
    tail(vector, converter, source, body, Body::default());
}

/// Files with stages that put lines together, if there are any.
fn tail(
    vector: &mut Vector<'_>,
    converter: &mut Converter,
    source: &Entry,
    mut body: Body,
    mut stages: Body,
) {
    if let Some(multiline) = source.value.get("multiline") {
        let begins = ["halt_before", ""].contains(&multiline.text_of("mode"));
        let key = if begins {
            "condition_pattern"
        } else {
            "start_pattern"
        };
        if !begins {
            let message = "a block now ends where the next one begins, as `start_pattern` has it";
            converter.report.warn(multiline.line, message);
        }
        let mut stage = Body::default();
        let first = multiline.get(key).cloned().unwrap_or_default();
        stage.set("firstline", converter.text(&first));
        stages.block("stage.multiline", stage);
    }
    if stages.is_empty() {
        return lines(vector, "loki.source.file", source, body);
    }
    let name = label(&source.key);
    body.set(
        "forward_to",
        list(&[format!("loki.process.{name}.receiver")]),
    );
    vector
        .pipes
        .sources
        .push(block("loki.source.file", &source.key, body));
    lines(vector, "loki.process", source, stages);
}

pub(super) fn pods(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("extra_label_selector"),
        elsewhere("extra_field_selector"),
        elsewhere("self_node_name"),
        elsewhere("include_paths_glob_patterns"),
        elsewhere("exclude_paths_glob_patterns"),
        refused(
            "extra_namespace_label_selector",
            "keep the pods that are wanted with a rule about `__meta_kubernetes_namespace`",
        ),
        ignored(
            "auto_partial_merge",
            "parts of lines are always put together",
        ),
        ignored("pod_annotation_fields", "labels have names of their own"),
        ignored(
            "namespace_annotation_fields",
            "labels have names of their own",
        ),
        ignored("node_annotation_fields", "labels have names of their own"),
        ignored("glob_minimum_cooldown_ms", "pods are watched"),
        ignored("delay_deletion_ms", "a file is followed to its end"),
        ignored(
            "kube_config_file",
            "set `kubeconfig_file` of `discovery.kubernetes`",
        ),
        ignored("max_line_bytes", "a line of more than 2 MiB is cut"),
        ignored("max_read_bytes", "files have their turns"),
        ignored("read_from", "a file is read from its beginning"),
        ignored("ignore_older_secs", "only pods that there are are read"),
        ignored("use_apiserver_cache", "pods are watched"),
        ignored(
            "insert_namespace_fields",
            "labels are made only where they are read",
        ),
    ];
    const META: &[(&str, &str)] = &[
        (
            "kubernetes.container_image",
            "__meta_kubernetes_pod_container_image",
        ),
        (
            "kubernetes.container_name",
            "__meta_kubernetes_pod_container_name",
        ),
        (
            "kubernetes.pod_annotations.",
            "__meta_kubernetes_pod_annotation_",
        ),
        ("kubernetes.pod_ip", "__meta_kubernetes_pod_ip"),
        ("kubernetes.pod_labels.", "__meta_kubernetes_pod_label_"),
        ("kubernetes.pod_name", "__meta_kubernetes_pod_name"),
        ("kubernetes.pod_namespace", "__meta_kubernetes_namespace"),
        (
            "kubernetes.pod_node_name",
            "__meta_kubernetes_pod_node_name",
        ),
        ("kubernetes.pod_uid", "__meta_kubernetes_pod_uid"),
        ("host", "__meta_kubernetes_pod_node_name"),
    ];
    known(converter, FIELDS, source);
    let mut selector = Body::default();
    let mut node = match source.value.get("self_node_name") {
        Some(node) => converter.text(node),
        None => "sys.env(\"VECTOR_SELF_NODE_NAME\")".to_owned(),
    };
    if let Some(more) = source.value.get("extra_field_selector") {
        node += &format!(" + \",\" + {}", converter.text(more));
    }
    if let Some(labels) = source.value.get("extra_label_selector") {
        selector.set("label", converter.text(labels));
    }
    // A pod says so itself, as it does for Vector.
    let mut rules = vec![choice(
        "__meta_kubernetes_pod_label_vector_dev_exclude",
        "true",
        "drop",
    )];
    rules.extend(events::rules(&vector.read, META));
    for start in vector.pod_labels().collect::<BTreeSet<_>>() {
        let mut rule = Body::default();
        rule.set("action", quote("labelmap"));
        rule.set("regex", quote("__meta_kubernetes_pod_label_(.+)"));
        if !start.is_empty() {
            let start = events::label_name(start);
            rule.set("replacement", quote(&format!("{start}${{1}}")));
        }
        rules.push(rule);
    }
    let targets = events::pods(&mut vector.pipes, &source.key, &node, selector, rules);
    for key in ["include_paths_glob_patterns", "exclude_paths_glob_patterns"] {
        if let Some(entry) = source.value.entry(key) {
            let message = format!(
                "`{key}` is not converted: keep or drop pods with a rule about their names"
            );
            converter.report.error(entry.line, message);
        }
    }
    let mut body = Body::default();
    body.set("targets", targets);
    let mut matching = Body::default();
    matching.set("enabled", "true");
    body.block("file_match", matching);
    let mut stages = Body::default();
    stages.block("stage.cri", Body::default());
    tail(vector, converter, source, body, stages);
}

pub(super) fn journal(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("include_units"),
        elsewhere("units"),
        elsewhere("exclude_units"),
        elsewhere("include_matches"),
        refused(
            "exclude_matches",
            "drop entries with a rule about `__journal_` and the field",
        ),
        text("journal_directory").named("path"),
        refused("journal_namespace", "journals of namespaces are not read"),
        ignored("batch_size", "entries go on as they come"),
        ignored(
            "current_boot_only",
            "entries of the last 7 hours are read; see `max_age`",
        ),
        ignored(
            "since_now",
            "entries of the last 7 hours are read; see `max_age`",
        ),
        ignored("journalctl_path", "`journalctl` is looked for in `PATH`"),
        ignored("extra_args", "`journalctl` is called in one way"),
        ignored("remap_priority", "the label has the number"),
        ignored("emit_cursor", "positions are in the log"),
    ];
    const UNIT: &str = "__journal__systemd_unit";
    let mut body = known(converter, FIELDS, source);
    let whole = |unit: &str| match unit.contains('.') {
        true => unit.to_owned(),
        false => format!("{unit}.service"),
    };
    let mut matches = Vec::new();
    for key in ["include_units", "units"] {
        let units = source
            .value
            .get(key)
            .map(Node::elements)
            .unwrap_or_default();
        let units = units.iter().filter_map(Node::text);
        matches.extend(units.map(|unit| format!("_SYSTEMD_UNIT={}", whole(unit))));
    }
    let fields = source.value.get("include_matches").map(Node::entries);
    for field in fields.unwrap_or_default() {
        let values = field.value.elements().iter().filter_map(Node::text);
        matches.extend(values.map(|value| format!("{}={value}", field.key)));
    }
    if !matches.is_empty() {
        body.set(
            "matches",
            converter.variables.expression(&matches.join(" ")),
        );
    }
    let fields: Vec<_> = vector
        .read
        .iter()
        .filter(|path| path.starts_with(|first: char| first == '_' || first.is_ascii_uppercase()))
        .map(|path| {
            (
                path.clone(),
                format!("__journal_{}", path.to_ascii_lowercase()),
            )
        })
        .collect();
    let mut meta: Vec<_> = fields
        .iter()
        .map(|(path, meta)| (path.as_str(), meta.as_str()))
        .collect();
    meta.push(("host", "__journal__hostname"));
    let mut rules = events::rules(&vector.read, &meta);
    if let Some(units) = source.value.get("exclude_units") {
        let units = units.elements().iter().filter_map(Node::text);
        let units: Vec<_> = units.map(|unit| escape(&whole(unit))).collect();
        rules.push(choice(UNIT, &units.join("|"), "drop"));
    }
    relabel(vector, source, rules, &mut body);
    lines(vector, "loki.source.journal", source, body);
}

pub(super) fn docker(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("docker_host"),
        elsewhere("include_containers"),
        elsewhere("exclude_containers"),
        elsewhere("include_labels"),
        refused("include_images", "keep containers by their names or labels"),
        refused("tls", "set `http_client_config` in the result"),
        ignored(
            "auto_partial_merge",
            "parts of lines are always put together",
        ),
        ignored(
            "partial_event_marker_field",
            "parts of lines are always put together",
        ),
        ignored("retry_backoff_secs", "it is tried until the engine answers"),
        ignored("host_key", "the label is `host`"),
        elsewhere("multiline"),
    ];
    const NAME: &str = "__meta_docker_container_name";
    const META: &[(&str, &str)] = &[
        ("container_id", "__meta_docker_container_id"),
        ("container_name", NAME),
        ("label.", "__meta_docker_container_label_"),
        ("stream", "__meta_docker_container_log_stream"),
    ];
    known(converter, FIELDS, source);
    let key = label(&source.key);
    let host = match source.value.get("docker_host") {
        Some(host) => converter.text(host),
        None => quote("unix:///var/run/docker.sock"),
    };
    let mut discovery = Body::default();
    discovery.set("host", host.clone());
    if let Some(labels) = source.value.get("include_labels") {
        let mut filter = Body::default();
        filter.set("name", quote("label"));
        filter.set("values", converter.collection(Kind::Texts, labels));
        discovery.block("filter", filter);
    }
    vector
        .pipes
        .sources
        .push(block("discovery.docker", &source.key, discovery));
    let mut targets = format!("discovery.docker.{key}.targets");
    let mut choices = Vec::new();
    for (setting, action) in [
        ("include_containers", "keep"),
        ("exclude_containers", "drop"),
    ] {
        if let Some(names) = source.value.get(setting) {
            // Names begin with a slash, and here with what is said.
            let regex = format!("/({}).*", one_of(names));
            choices.push(choice(NAME, &regex, action));
        }
    }
    if !choices.is_empty() {
        let mut relabel = Body::default();
        relabel.set("targets", targets);
        choices
            .into_iter()
            .for_each(|rule| relabel.block("rule", rule));
        vector
            .pipes
            .sources
            .push(block("discovery.relabel", &source.key, relabel));
        targets = format!("discovery.relabel.{key}.output");
    }
    let mut body = Body::default();
    body.set("host", host);
    body.set("targets", targets);
    if vector.read.contains("host") {
        body.set("labels", "{ host = constants.hostname }");
    }
    let mut rules = events::rules(&vector.read, META);
    for rule in &mut rules {
        // The engine's names begin with a slash.
        rule.set("regex", quote("/?(.*)"));
    }
    relabel(vector, source, rules, &mut body);
    if let Some(multiline) = source.value.entry("multiline") {
        let message = "`multiline` is not converted: put a `stage.multiline` into a `loki.process`";
        converter.report.error(multiline.line, message);
    }
    lines(vector, "loki.source.docker", source, body);
}

pub(super) fn syslog(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        text("address"),
        text("mode").named("protocol").default("tcp"),
        number("max_length")
            .named("max_message_length")
            .default("8192"),
        refused("path", "sockets of the file system are not listened on"),
        refused("tls", "set `tls_config` of the `listener` in the result"),
        ignored("host_key", "the label is `host`"),
        ignored("connection_limit", "connections have one bound for all"),
        ignored(
            "receive_buffer_bytes",
            "the buffer is as large as the system allows",
        ),
    ];
    const META: &[(&str, &str)] = &[
        ("appname", "__syslog_message_app_name"),
        ("facility", "__syslog_message_facility"),
        ("host", "__syslog_message_hostname"),
        ("hostname", "__syslog_message_hostname"),
        ("msgid", "__syslog_message_msg_id"),
        ("procid", "__syslog_message_proc_id"),
        ("severity", "__syslog_message_severity"),
        ("source_ip", "__syslog_connection_ip_address"),
    ];
    let listener = known(converter, FIELDS, source);
    let mut body = Body::default();
    body.block("listener", listener);
    let rules = events::rules(&vector.read, META);
    relabel(vector, source, rules, &mut body);
    lines(vector, "loki.source.syslog", source, body);
}

pub(super) fn kafka(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("bootstrap_servers"),
        text("group_id"),
        texts("topics"),
        elsewhere("auto_offset_reset"),
        elsewhere("decoding"),
        refused("sasl", "set `authentication` in the result"),
        refused("tls", "set `authentication` in the result"),
        refused("librdkafka_options", "there are no such settings here"),
        ignored(
            "commit_interval_ms",
            "an offset is committed when its lines are on the disk",
        ),
        ignored("session_timeout_ms", "the brokers' own time counts"),
        ignored("fetch_wait_max_ms", "the brokers' own time counts"),
    ];
    const META: &[(&str, &str)] = &[
        ("partition", "__meta_kafka_partition"),
        ("topic", "__meta_kafka_topic"),
    ];
    let missing = "let Vector read it and send it as OTLP";
    if !converter.has("loki.source.kafka", source, missing) {
        return;
    }
    let mut body = known(converter, FIELDS, source);
    let brokers = source.value.text_of("bootstrap_servers").split(',');
    let brokers: Vec<_> = brokers
        .map(|broker| converter.variables.expression(broker.trim()))
        .collect();
    body.set("brokers", list(&brokers));
    let rules = events::rules(&vector.read, META);
    relabel(vector, source, rules, &mut body);
    lines(vector, "loki.source.kafka", source, body);
}
