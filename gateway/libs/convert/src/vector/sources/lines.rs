//! Converts Vector's log sources: files, Kubernetes, journald, Docker, syslog and Kafka.

use std::collections::BTreeSet;

use super::{convert_settings, parse_seconds};
use crate::{
    body::{BlockBody, block_label, list, quote},
    events::{self, escape_regex, filter_rule},
    table::{
        Converter, FieldKind, FieldMapping, elsewhere, ignored, inexact, number, sorted_object,
        text, texts, unsupported,
    },
    vector::{VectorTopology, labeled_block},
    wiring::DataModel,
    yaml::{MapEntry, YamlNode},
};

/// Adds a source component that forwards to the source's consumers.
fn add_log_source(
    vector: &mut VectorTopology<'_>,
    component: &str,
    source: &MapEntry,
    mut body: BlockBody,
) {
    let receivers = vector.receivers(&source.key, "", DataModel::Lines);
    body.set("forward_to", list(&receivers));
    vector
        .wiring
        .sources
        .push(labeled_block(component, &source.key, body));
}

/// A component with rules that others refer to.
fn add_relabel(
    vector: &mut VectorTopology<'_>,
    source: &MapEntry,
    rules: Vec<BlockBody>,
    body: &mut BlockBody,
) {
    if !rules.is_empty() {
        let mut relabel = BlockBody::default();
        relabel.set("forward_to", "[]");
        rules
            .into_iter()
            .for_each(|rule| relabel.block("rule", rule));
        vector
            .wiring
            .sources
            .push(labeled_block("loki.relabel", &source.key, relabel));
        let rules = format!("loki.relabel.{}.rules", block_label(&source.key));
        body.set("relabel_rules", rules);
    }
}

/// Returns the strings of a list that becomes a regular expression, in which a variable would be
/// literal text.
fn constant_list<'a>(converter: &mut Converter, source: &'a MapEntry, key: &str) -> Vec<&'a str> {
    let elements = source
        .value
        .get(key)
        .map(YamlNode::elements)
        .unwrap_or_default();
    let texts: Vec<_> = elements.iter().filter_map(YamlNode::text).collect();
    if texts.iter().any(|text| converter.variables.are_in(text)) {
        let message = format!("`{key}` is not converted if it has a variable; substitute it");
        converter.report.error(source.line, message);
    }
    texts
}

/// Converts a pattern in `exclude`, whose `*` also matches slashes in Vector.
fn exclusion_glob(pattern: &str, includes: &[&str]) -> String {
    let depth = |path: &str| path.matches('/').count();
    let has_variables = pattern.contains('$') || includes.iter().any(|path| path.contains('$'));
    let is_as_deep = |include: &&str| !include.contains("**") && depth(include) == depth(pattern);
    if !has_variables && includes.iter().all(is_as_deep) {
        return pattern.to_owned();
    }

    let segments = pattern.split('/').map(|segment| match segment {
        "**" => segment.to_owned(),
        _ => segment.replace('*', "{*,*/**/*}"),
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Reports the settings that rename a source's fields or change how its lines are assembled.
fn require_defaults(converter: &mut Converter, source: &MapEntry) {
    for (key, value, alternative) in [
        ("file_key", "file", "use the default field name"),
        ("host_key", "host", "use the default field name"),
        (
            "auto_partial_merge",
            "true",
            "partial lines are always merged",
        ),
    ] {
        converter.require(&source.value, key, value, alternative);
    }
}

pub(super) fn convert_file(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("include"),
        elsewhere("exclude"),
        elsewhere("read_from"),
        elsewhere("ignore_older"),
        elsewhere("ignore_older_secs"),
        elsewhere("multiline"),
        inexact(
            "start_at_beginning",
            "reading always resumes from the position in the WAL",
        ),
        elsewhere("file_key"),
        elsewhere("host_key"),
        ignored("fingerprint", "files are identified by their content"),
        inexact(
            "ignore_checkpoints",
            "reading always resumes from the position in the WAL",
        ),
        ignored("ignore_not_found", "missing files are not an error"),
        ignored(
            "glob_minimum_cooldown_ms",
            "set `sync_period` in `file_match`",
        ),
        inexact("max_line_bytes", "lines longer than 2 MiB are split"),
        ignored("max_read_bytes", "files are read in round-robin order"),
        ignored("oldest_first", "files are read in round-robin order"),
        ignored("rotate_wait_secs", "a rotated file is read to its end"),
        unsupported("remove_after_secs", "delete the files with another tool"),
        unsupported("line_delimiter", "lines must end with a line feed"),
        elsewhere("encoding"),
    ];

    convert_settings(converter, FIELDS, source);
    require_defaults(converter, source);

    let paths = |key: &str| -> Vec<&str> {
        let elements = source.value.get(key).map(YamlNode::elements);
        elements
            .unwrap_or_default()
            .iter()
            .filter_map(YamlNode::text)
            .collect()
    };
    let includes = paths("include");
    let excludes: Vec<_> = paths("exclude")
        .into_iter()
        .map(|pattern| exclusion_glob(pattern, &includes))
        .collect();
    let exclude = match excludes.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        several => Some(format!("{{{}}}", several.join(","))),
    };
    let exclude = exclude.map(|pattern| converter.variables.expression(&pattern));

    let mut targets = Vec::new();
    for path in source
        .value
        .get("include")
        .map(YamlNode::elements)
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

    let mut body = BlockBody::default();
    body.set("targets", list(&targets));
    if converter.constant(&source.value, "read_from") == "end" {
        body.set("tail_from_end", "true");
    }

    let mut encoding = source.value.get("encoding");
    encoding = encoding.and_then(|encoding| encoding.get("charset"));
    if let Some(charset) = encoding {
        body.set("encoding", converter.text(charset));
    }

    let mut matching = BlockBody::default();
    matching.set("enabled", "true");
    let age =
        ["ignore_older_secs", "ignore_older"].map(|key| converter.constant(&source.value, key));
    if let Some(age) = age.iter().find_map(|age| parse_seconds(age)) {
        matching.set("ignore_older_than", quote(&syntax::format_duration(age)));
    }
    body.block("file_match", matching);

    add_file_source(vector, converter, source, body, BlockBody::default());
}

/// Adds a file source, followed by a `loki.process` if there are stages.
fn add_file_source(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
    mut body: BlockBody,
    mut stages: BlockBody,
) {
    if let Some(multiline) = source.value.get("multiline") {
        let begins = ["halt_before", ""].contains(&multiline.text_of("mode"));
        let key = if begins {
            "condition_pattern"
        } else {
            "start_pattern"
        };
        if !begins || multiline.text_of("start_pattern") != multiline.text_of("condition_pattern") {
            let message = "`multiline` is converted exactly only with `mode: halt_before` and \
                equal `start_pattern` and `condition_pattern`; check `firstline` in the generated \
                configuration";
            converter.report.inexact(multiline.line, message);
        }

        let mut stage = BlockBody::default();
        let first = multiline.get(key).cloned().unwrap_or_default();
        stage.set("firstline", converter.text(&first));
        if let Ok(millis) = multiline.text_of("timeout_ms").parse::<u64>() {
            stage.set("max_wait_time", quote(&format!("{millis}ms")));
        }
        // Vector has no limit, and the stage's default is 128.
        stage.set("max_lines", "1000000");
        stages.block("stage.multiline", stage);
    }

    if stages.is_empty() {
        return add_log_source(vector, "loki.source.file", source, body);
    }

    let name = block_label(&source.key);
    body.set(
        "forward_to",
        list(&[format!("loki.process.{name}.receiver")]),
    );
    vector
        .wiring
        .sources
        .push(labeled_block("loki.source.file", &source.key, body));
    add_log_source(vector, "loki.process", source, stages);
}

/// The pod metadata fields and the discovery labels that they come from.
pub(super) const POD_FIELDS: &[(&str, &str)] = &[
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

/// The rules for the labels and the annotation that exclude a pod, a namespace or containers.
fn pod_exclusion_rules(has_namespaces: bool) -> Vec<BlockBody> {
    let mut rules = Vec::new();
    for kind in ["pod"]
        .into_iter()
        .chain(has_namespaces.then_some("namespace"))
    {
        let label = format!("__meta_kubernetes_{kind}_label_vector_dev_exclude");
        rules.push(filter_rule(&label, "true", "drop"));
    }

    let annotation = "__meta_kubernetes_pod_annotation_vector_dev_exclude_containers";
    let mut containers = BlockBody::default();
    containers.set("source_labels", list(&[quote(annotation)]));
    containers.set(
        "target_label",
        quote("__meta_kubernetes_pod_container_name"),
    );
    containers.set("action", quote("droplisted"));
    rules.push(containers);
    rules
}

pub(super) fn convert_kubernetes_logs(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("extra_label_selector"),
        elsewhere("extra_field_selector"),
        elsewhere("self_node_name"),
        elsewhere("include_paths_glob_patterns"),
        elsewhere("exclude_paths_glob_patterns"),
        unsupported(
            "extra_namespace_label_selector",
            "select the pods with a relabel rule on `__meta_kubernetes_namespace`",
        ),
        elsewhere("auto_partial_merge"),
        unsupported("pod_annotation_fields", "use the default field names"),
        unsupported("namespace_annotation_fields", "use the default field names"),
        unsupported("node_annotation_fields", "use the default field names"),
        ignored(
            "glob_minimum_cooldown_ms",
            "Corten watches pods instead of polling for them",
        ),
        ignored("delay_deletion_ms", "a rotated file is read to its end"),
        ignored(
            "kube_config_file",
            "set `kubeconfig_file` of `discovery.kubernetes`",
        ),
        inexact("max_line_bytes", "lines longer than 2 MiB are split"),
        ignored("max_read_bytes", "files are read in round-robin order"),
        elsewhere("read_from"),
        unsupported(
            "ignore_older_secs",
            "set `ignore_older_than` in the `file_match` block of the generated configuration",
        ),
        ignored(
            "use_apiserver_cache",
            "Corten watches pods instead of polling for them",
        ),
        elsewhere("insert_namespace_fields"),
    ];

    convert_settings(converter, FIELDS, source);
    require_defaults(converter, source);
    converter.require(
        &source.value,
        "read_from",
        "beginning",
        "set `tail_from_end` in the generated configuration",
    );

    let mut selector = BlockBody::default();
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

    // Without namespace fields, Vector does not watch namespaces, and may lack the permission.
    let has_namespaces = source.value.text_of("insert_namespace_fields") != "false";
    let mut rules = pod_exclusion_rules(has_namespaces);
    rules.extend(events::field_relabel_rules(&vector.read, POD_FIELDS));
    for start in vector.pod_labels().collect::<BTreeSet<_>>() {
        let mut rule = BlockBody::default();
        rule.set("action", quote("labelmap"));
        rule.set("regex", quote("__meta_kubernetes_pod_label_(.+)"));
        if !start.is_empty() {
            let start = events::label_name(start);
            rule.set("replacement", quote(&format!("{start}${{1}}")));
        }
        rules.push(rule);
    }

    let targets = events::add_pod_discovery(
        &mut vector.wiring,
        &source.key,
        &node,
        selector,
        has_namespaces,
        rules,
    );
    for key in ["include_paths_glob_patterns", "exclude_paths_glob_patterns"] {
        if let Some(entry) = source.value.entry(key) {
            let message = format!(
                "`{key}` is not converted: select the pods with a relabel rule on their names"
            );
            converter.report.error(entry.line, message);
        }
    }

    let mut body = BlockBody::default();
    body.set("targets", targets);
    let mut matching = BlockBody::default();
    matching.set("enabled", "true");
    body.block("file_match", matching);

    let mut stages = BlockBody::default();
    stages.block("stage.cri", BlockBody::default());
    add_file_source(vector, converter, source, body, stages);
}

pub(super) fn convert_journald(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("include_units"),
        elsewhere("units"),
        elsewhere("exclude_units"),
        elsewhere("include_matches"),
        unsupported(
            "exclude_matches",
            "drop the entries with a relabel rule on the field's `__journal_` label",
        ),
        text("journal_directory").named("path"),
        unsupported("journal_namespace", "journal namespaces are not supported"),
        ignored("batch_size", "entries are forwarded as they arrive"),
        elsewhere("current_boot_only"),
        unsupported(
            "since_now",
            "the last 7 hours of the journal are read; see `max_age`",
        ),
        ignored("journalctl_path", "`journalctl` is looked up in `PATH`"),
        unsupported("extra_args", "the arguments of `journalctl` are fixed"),
        unsupported(
            "remap_priority",
            "the priority stays numeric; map it with a relabel rule",
        ),
        ignored("emit_cursor", "positions are stored in the WAL"),
    ];
    const UNIT: &str = "__journal__systemd_unit";

    let mut body = convert_settings(converter, FIELDS, source);

    let full_unit_name = |unit: &str| {
        if unit.contains('.') {
            unit.to_owned()
        } else {
            format!("{unit}.service")
        }
    };
    let mut matches = Vec::new();
    for key in ["include_units", "units"] {
        let units = source
            .value
            .get(key)
            .map(YamlNode::elements)
            .unwrap_or_default();
        let units = units.iter().filter_map(YamlNode::text);
        matches.extend(units.map(|unit| format!("_SYSTEMD_UNIT={}", full_unit_name(unit))));
    }
    let fields = source.value.get("include_matches").map(YamlNode::entries);
    for field in fields.unwrap_or_default() {
        let values = field.value.elements().iter().filter_map(YamlNode::text);
        matches.extend(values.map(|value| format!("{}={value}", field.key)));
    }

    let message = "on the first start, the last 7 hours of the journal are read rather than the current boot; see `max_age`";
    converter.report.inexact(source.line, message);

    if !matches.is_empty() {
        body.set(
            "matches",
            converter
                .variables
                .expression(&events::any_journal_match(&matches)),
        );
    }

    let fields: Vec<_> = vector
        .read
        .iter()
        .filter(|path| path.starts_with(|first: char| first == '_' || first.is_ascii_uppercase()))
        .filter(|path| crate::vector::field_types::typed_field(path).is_none())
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
    let mut rules = events::field_relabel_rules(&vector.read, &meta);
    let units = constant_list(converter, source, "exclude_units");
    if !units.is_empty() {
        let units: Vec<_> = units
            .into_iter()
            .map(|unit| escape_regex(&full_unit_name(unit)))
            .collect();
        rules.push(filter_rule(UNIT, &units.join("|"), "drop"));
    }

    add_relabel(vector, source, rules, &mut body);
    add_log_source(vector, "loki.source.journal", source, body);
}

pub(super) fn convert_docker_logs(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("docker_host"),
        elsewhere("include_containers"),
        elsewhere("exclude_containers"),
        elsewhere("include_labels"),
        unsupported("include_images", "select containers by name or label"),
        unsupported(
            "tls",
            "set `http_client_config` in the generated configuration",
        ),
        elsewhere("auto_partial_merge"),
        ignored(
            "partial_event_marker_field",
            "partial lines are always merged",
        ),
        ignored(
            "retry_backoff_secs",
            "requests are retried until the Docker daemon responds",
        ),
        elsewhere("host_key"),
        elsewhere("multiline"),
    ];
    const NAME: &str = "__meta_docker_container_name";
    const META: &[(&str, &str)] = &[
        ("container_id", "__meta_docker_container_id"),
        ("label.", "__meta_docker_container_label_"),
        ("stream", "__meta_docker_container_log_stream"),
    ];

    convert_settings(converter, FIELDS, source);
    require_defaults(converter, source);

    let key = block_label(&source.key);
    let host = match source.value.get("docker_host") {
        Some(host) => converter.text(host),
        None => quote("unix:///var/run/docker.sock"),
    };
    let mut discovery = BlockBody::default();
    discovery.set("host", host.clone());
    if let Some(labels) = source.value.get("include_labels") {
        let mut filter = BlockBody::default();
        filter.set("name", quote("label"));
        filter.set("values", converter.collection(FieldKind::Texts, labels));
        discovery.block("filter", filter);
    }
    vector
        .wiring
        .sources
        .push(labeled_block("discovery.docker", &source.key, discovery));

    let mut targets = format!("discovery.docker.{key}.targets");
    let mut choices = Vec::new();
    for (setting, action) in [
        ("include_containers", "keep"),
        ("exclude_containers", "drop"),
    ] {
        let names = constant_list(converter, source, setting);
        if !names.is_empty() {
            let names: Vec<_> = names.into_iter().map(escape_regex).collect();
            // Vector matches a prefix of the ID or the name. Docker's names start with a slash.
            let labels = [quote("__meta_docker_container_id"), quote(NAME)];
            let mut rule = BlockBody::default();
            rule.set("source_labels", list(&labels));
            rule.set("regex", quote(&format!("(.*;/)?({}).*", names.join("|"))));
            rule.set("action", quote(action));
            choices.push(rule);
        }
    }
    if !choices.is_empty() {
        let mut relabel = BlockBody::default();
        relabel.set("targets", targets);
        choices
            .into_iter()
            .for_each(|rule| relabel.block("rule", rule));
        vector
            .wiring
            .sources
            .push(labeled_block("discovery.relabel", &source.key, relabel));
        targets = format!("discovery.relabel.{key}.output");
    }

    let mut body = BlockBody::default();
    body.set("host", host);
    body.set("targets", targets);
    if vector.read.contains("host") {
        body.set("labels", "{ host = constants.hostname }");
    }

    let mut rules = events::field_relabel_rules(&vector.read, META);
    if vector.read.contains("container_name") {
        let mut rule = events::copy_label_rule(NAME, "container_name");
        // Docker's names start with a slash.
        rule.set("regex", quote("/?(.*)"));
        rules.push(rule);
    }
    add_relabel(vector, source, rules, &mut body);

    if let Some(multiline) = source.value.entry("multiline") {
        let message = "`multiline` is not converted: add a `loki.process` with a `stage.multiline`";
        converter.report.error(multiline.line, message);
    }
    add_log_source(vector, "loki.source.docker", source, body);
}

pub(super) fn convert_syslog(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        text("address"),
        text("mode").named("protocol").default("tcp"),
        number("max_length").named("max_message_length"),
        unsupported("path", "Unix sockets are not supported"),
        unsupported(
            "tls",
            "set `tls_config` in the `listener` block of the generated configuration",
        ),
        elsewhere("host_key"),
        ignored("connection_limit", "the connection limit is global"),
        ignored(
            "receive_buffer_bytes",
            "the largest buffer that the system allows is used",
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

    require_defaults(converter, source);
    let mut listener = convert_settings(converter, FIELDS, source);
    listener.set("use_incoming_timestamp", "true");

    let mut body = BlockBody::default();
    body.block("listener", listener);
    let rules = events::field_relabel_rules(&vector.read, META);
    add_relabel(vector, source, rules, &mut body);
    add_log_source(vector, "loki.source.syslog", source, body);
}

pub(super) fn convert_kafka(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("bootstrap_servers"),
        text("group_id"),
        texts("topics"),
        elsewhere("auto_offset_reset"),
        elsewhere("decoding"),
        unsupported(
            "sasl",
            "set `authentication` in the generated configuration",
        ),
        unsupported("tls", "set `authentication` in the generated configuration"),
        unsupported("librdkafka_options", "Corten does not use librdkafka"),
        ignored(
            "commit_interval_ms",
            "offsets are committed once their lines are in the WAL",
        ),
        ignored("session_timeout_ms", "this timeout is not configurable"),
        ignored("fetch_wait_max_ms", "this timeout is not configurable"),
    ];
    const META: &[(&str, &str)] = &[
        ("partition", "__meta_kafka_partition"),
        ("topic", "__meta_kafka_topic"),
    ];

    let missing = "keep it in Vector and forward its events as OTLP";
    if !converter.has("loki.source.kafka", source, missing) {
        return;
    }

    let mut body = convert_settings(converter, FIELDS, source);
    let brokers = source.value.text_of("bootstrap_servers").split(',');
    let brokers: Vec<_> = brokers
        .map(|broker| converter.variables.expression(broker.trim()))
        .collect();
    body.set("brokers", list(&brokers));
    body.set("use_incoming_timestamp", "true");

    if let Some(decoding) = source.value.get("decoding") {
        converter.require(decoding, "codec", "bytes", "parse the messages with stages");
    }
    if !matches!(
        source.value.text_of("auto_offset_reset"),
        "smallest" | "earliest" | "beginning"
    ) {
        let message = "a consumer group without committed offsets starts at the oldest message, not the newest";
        converter.report.inexact(source.line, message);
    }

    let rules = events::field_relabel_rules(&vector.read, META);
    add_relabel(vector, source, rules, &mut body);
    add_log_source(vector, "loki.source.kafka", source, body);
}
