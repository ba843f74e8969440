//! Converts Fluent Bit inputs, each followed by the stages of its filters.

use std::{collections::BTreeSet, time::Duration};

use super::{FluentBitPipeline, FluentBitPlugin, convert_settings, filters, is_on};
use crate::{
    body::{BlockBody, GeneratedBlock, list, quote},
    events::{self, extracted_name},
    table::{
        Converter, FieldMapping, elsewhere, ignored, inexact, sorted_object, text, unsupported,
    },
    wiring::{self, DataModel},
    yaml::YamlNode,
};

/// An input plugin and its conversion function.
type Input = (
    &'static str,
    fn(&mut FluentBitPipeline<'_>, &mut Converter, &TaggedInput<'_>),
);

const INPUTS: &[Input] = &[
    ("fluentbit_metrics", convert_own_metrics),
    ("forward", convert_forward),
    ("kubernetes_events", kubernetes_events),
    ("node_exporter_metrics", node_exporter),
    ("opentelemetry", convert_otlp),
    ("prometheus_scrape", convert_scrape),
    ("syslog", convert_syslog),
    ("systemd", convert_journal),
    ("tail", convert_tail),
];

/// Alternatives for common inputs that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("cpu", "add a `prometheus.exporter.unix` and scrape it"),
    ("disk", "add a `prometheus.exporter.unix` and scrape it"),
    (
        "docker_metrics",
        "add a `prometheus.exporter.cadvisor` and scrape it",
    ),
    ("dummy", "remove it"),
    ("exec", "write the command's output to a file and tail it"),
    (
        "http",
        "have clients send OTLP, or push to a `loki.source.api`",
    ),
    ("kafka", "add a `loki.source.kafka`"),
    ("mem", "add a `prometheus.exporter.unix` and scrape it"),
    ("netif", "add a `prometheus.exporter.unix` and scrape it"),
    ("statsd", "add a `prometheus.exporter.statsd` and scrape it"),
    ("tcp", "add an `otelcol.receiver.tcplog`"),
];

/// An input with its tag.
struct TaggedInput<'a> {
    settings: &'a YamlNode,
    key: String,
    tag: String,
}

pub(super) fn convert(pipeline: &mut FluentBitPipeline<'_>, converter: &mut Converter) {
    let inputs: Vec<_> = pipeline.inputs.iter().map(TaggedInput::new).collect();
    for (at, source) in inputs.iter().enumerate() {
        let plugin = pipeline.inputs[at].plugin.clone();
        match INPUTS.iter().find(|(other, _)| *other == plugin) {
            Some((_, convert)) => convert(pipeline, converter, source),
            None => {
                let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == plugin);
                let alternative = alternative.map_or(
                    "keep it in Fluent Bit and forward its records as OTLP",
                    |(_, alternative)| alternative,
                );
                let message = format!("the `{plugin}` input is not converted: {alternative}");
                converter.report.error(source.settings.line, message);
            }
        }
    }
}

impl<'a> TaggedInput<'a> {
    fn new(part: &FluentBitPlugin<'a>) -> Self {
        let tag = part.tag();
        let settings = part.settings;
        let key = part.key.clone();
        Self { settings, key, tag }
    }
}

/// Adds a log source, followed by a `loki.process` if any filters apply.
fn add_log_source(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    component: &str,
    mut body: BlockBody,
    mut stages: BlockBody,
) {
    filters::add_stages(
        pipeline,
        converter,
        source.settings,
        &source.tag,
        &mut stages,
    );

    let line = source.settings.line;
    let mut last = BlockBody::default();
    pipeline.forward(converter, line, &source.tag, DataModel::Lines, &mut last);

    if stages.is_empty() {
        body.append(last);
    } else {
        stages.append(last);
        let receiver = format!("loki.process.{}.receiver", source.key);
        body.set("forward_to", list(&[receiver]));
        let process = GeneratedBlock::new("loki.process", &source.key, stages);
        pipeline.wiring.transforms.push(process);
    }

    pipeline
        .wiring
        .sources
        .push(GeneratedBlock::new(component, &source.key, body));
}

/// Adds a `loki.relabel` component and refers to its rules.
fn add_relabel(
    pipeline: &mut FluentBitPipeline<'_>,
    source: &TaggedInput<'_>,
    rules: Vec<BlockBody>,
    body: &mut BlockBody,
) {
    if !rules.is_empty() {
        let mut relabel = BlockBody::default();
        relabel.set("forward_to", "[]");
        rules
            .into_iter()
            .for_each(|rule| relabel.block("rule", rule));
        let relabel = GeneratedBlock::new("loki.relabel", &source.key, relabel);
        pipeline.wiring.sources.push(relabel);
        body.set(
            "relabel_rules",
            format!("loki.relabel.{}.rules", source.key),
        );
    }
}

fn convert_tail(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const LINE_LIMIT: &str = "Fluent Bit stops at or skips a line that exceeds its buffer, but \
        Corten sends every line and splits those longer than 2 MiB";
    const TEXT: &str = "files are identified by their content and read to the end after rotation";
    const FIELDS: &[FieldMapping] = &[
        elsewhere("path"),
        elsewhere("exclude_path"),
        elsewhere("path_key"),
        elsewhere("parser"),
        elsewhere("multiline"),
        elsewhere("multiline.parser"),
        elsewhere("parser_firstline"),
        elsewhere("read_from_head"),
        elsewhere("docker_mode"),
        elsewhere("ignore_older"),
        elsewhere("generic.encoding"),
        unsupported(
            "tag_regex",
            "derive labels from `filename` with a relabel rule",
        ),
        unsupported("exit_on_eof", "files are tailed continuously"),
        ignored(
            "docker_mode_flush",
            "partial lines are held until they are complete",
        ),
        unsupported(
            "docker_mode_parser",
            "add a `stage.multiline` to the generated configuration",
        ),
        inexact(
            "multiline_flush",
            "set `max_wait_time` of `stage.multiline`",
        ),
        elsewhere("key"),
        ignored("offset_key", "log lines have no named fields"),
        ignored("refresh_interval", "set `sync_period` in `file_match`"),
        ignored("watcher_interval", TEXT),
        ignored("inotify_watcher", TEXT),
        ignored("rotate_wait", TEXT),
        inexact("buffer_max_size", LINE_LIMIT),
        // This is the default of `buffer_max_size`.
        inexact("buffer_chunk_size", LINE_LIMIT),
        inexact("skip_long_lines", "lines longer than 2 MiB are split"),
        unsupported("skip_empty_lines", "drop empty lines with a `stage.drop`"),
        inexact("truncate_long_lines", "lines longer than 2 MiB are split"),
        ignored("static_batch_size", TEXT),
        ignored("event_batch_size", TEXT),
        ignored("file_cache_advise", TEXT),
        ignored("unicode.encoding", "UTF-16 is detected automatically"),
    ];

    convert_settings(converter, FIELDS, source.settings);
    converter.require(source.settings, "key", "log", "use the default key name");

    let in_cluster = filters::has_matching_filter(pipeline, "kubernetes", &source.tag);
    let mut body = BlockBody::default();
    if in_cluster {
        discover_pods(pipeline, converter, source, &mut body);
    } else {
        body.set("targets", build_targets(converter, source));
    }
    if !is_on(source.settings, "read_from_head") && !in_cluster {
        body.set("tail_from_end", "true");
    }
    if let Some(encoding) = source.settings.get("generic.encoding") {
        body.set("encoding", converter.text(encoding));
    }

    let mut matching = BlockBody::default();
    matching.set("enabled", "true");
    if let Some(entry) = source
        .settings
        .entry("ignore_older")
        .filter(|entry| !entry.value.is_off())
    {
        let seconds = entry.value.text().map(|text| match text.parse::<u64>() {
            Ok(seconds) => format!("{seconds}s"),
            Err(_) => text.to_owned(),
        });
        match seconds
            .as_deref()
            .and_then(crate::scalar::normalize_duration)
        {
            Some(age) => matching.set("ignore_older_than", quote(&age)),
            None => converter
                .report
                .error(entry.line, "`ignore_older` must be a duration"),
        }
    }
    body.block("file_match", matching);

    let mut stages = BlockBody::default();
    add_parsers(pipeline, converter, source, &mut stages);
    // Container logs are always in the runtime's format.
    if in_cluster && stages.is_empty() {
        let message = "this input has no parser, but the generated configuration decodes the CRI \
            format; set `multiline.parser` to `cri` or `docker`";
        converter.report.inexact(source.settings.line, message);
        stages.block("stage.cri", BlockBody::default());
    }

    let path_key = super::accessor_to_path(source.settings.text_of("path_key"));
    if pipeline.read.contains(&path_key) {
        let mut stage = BlockBody::default();
        stage.set("source", quote(&extracted_name(&path_key)));
        stage.set("template", quote("{{ .filename }}"));
        stages.block("stage.template", stage);
        events::add_labels_stage(&[extracted_name(&path_key)], &mut stages);
    }

    add_log_source(
        pipeline,
        converter,
        source,
        "loki.source.file",
        body,
        stages,
    );
}

fn build_targets(converter: &mut Converter, source: &TaggedInput<'_>) -> String {
    let exclude = source.settings.text_of("exclude_path").split(',');
    let to_absolute_glob = |path: &str| match path.trim() {
        "" => None,
        path if path.starts_with('/') => Some(path.to_owned()),
        path => Some(format!("/**/{path}")),
    };
    let exclude: Vec<_> = exclude.filter_map(to_absolute_glob).collect();
    let exclude = match exclude.as_slice() {
        [one] => one.clone(),
        [] => String::new(),
        several => format!("{{{}}}", several.join(",")),
    };
    let mut targets = Vec::new();
    let paths = source.settings.text_of("path").split(',').map(str::trim);
    for path in paths.filter(|path| !path.is_empty()) {
        let mut target = vec![("__path__".to_owned(), converter.variables.expression(path))];
        if !exclude.is_empty() {
            let exclude = converter.variables.expression(&exclude);
            target.push(("__path_exclude__".to_owned(), exclude));
        }

        targets.push(sorted_object(target));
    }
    list(&targets)
}

/// The pod metadata fields and the discovery labels that they come from.
pub(super) const POD_FIELDS: &[(&str, &str)] = &[
    (
        "kubernetes.annotations.",
        "__meta_kubernetes_pod_annotation_",
    ),
    (
        "kubernetes.container_image",
        "__meta_kubernetes_pod_container_image",
    ),
    (
        "kubernetes.container_name",
        "__meta_kubernetes_pod_container_name",
    ),
    ("kubernetes.host", "__meta_kubernetes_pod_node_name"),
    ("kubernetes.labels.", "__meta_kubernetes_pod_label_"),
    ("kubernetes.namespace_name", "__meta_kubernetes_namespace"),
    ("kubernetes.pod_id", "__meta_kubernetes_pod_uid"),
    ("kubernetes.pod_ip", "__meta_kubernetes_pod_ip"),
    ("kubernetes.pod_name", "__meta_kubernetes_pod_name"),
];

/// With the `kubernetes` filter, discovers the log files and metadata through the Kubernetes API.
fn discover_pods(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    body: &mut BlockBody,
) {
    let is_single_field = |path: &&String| *path != super::outputs::ALL_LABELS;
    let mut rules =
        events::field_relabel_rules(pipeline.read.iter().filter(is_single_field), POD_FIELDS);
    if pipeline.read.contains(super::outputs::ALL_LABELS) {
        let mut rule = BlockBody::default();
        rule.set("action", quote("labelmap"));
        rule.set("regex", quote("__meta_kubernetes_pod_label_(.+)"));
        rules.push(rule);
    }

    let message = "the generated configuration reads all pods on this node; set the `NODE_NAME` \
        environment variable to the node's name";
    converter.report.warn(source.settings.line, message);
    if source.settings.text_of("path") != "/var/log/containers/*.log"
        || source.settings.get("exclude_path").is_some()
    {
        let message = "`path` and `exclude_path` are not converted with the `kubernetes` filter: select the pods with rules in `discovery.relabel`";
        converter.report.error(source.settings.line, message);
    }
    if !is_on(source.settings, "read_from_head") {
        let message =
            "on the first start, existing pod logs are read from the beginning rather than the end";
        converter.report.inexact(source.settings.line, message);
    }

    let node = "sys.env(\"NODE_NAME\")";
    let targets = events::add_pod_discovery(
        &mut pipeline.wiring,
        &source.key,
        node,
        BlockBody::default(),
        rules,
    );
    body.set("targets", targets);
}

/// Adds the stages for an input's own parsers.
fn add_parsers(
    pipeline: &FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    stages: &mut BlockBody,
) {
    let settings = source.settings;
    let line = settings.line;
    let names = settings.text_of("multiline.parser").split(',');
    let names: Vec<_> = names.map(str::trim).collect();

    for name in &names {
        match *name {
            "" => {}
            "docker" if names.contains(&"cri") => {
                let message = "only the CRI format is decoded: remove `docker` from \
                     `multiline.parser`, or `cri` on nodes that run Docker";
                converter.report.inexact(line, message);
            }
            "cri" => stages.block("stage.cri", BlockBody::default()),
            "docker" => stages.block("stage.docker", BlockBody::default()),
            _ => {
                let message = "this multiline parser is not converted: use `stage.multiline` with a \
                     `firstline` pattern";
                converter.report.error(line, message);
            }
        }
    }

    let mut parser = settings.text_of("parser");
    if is_on(settings, "multiline") {
        parser = "";
        match filters::parser_regex(pipeline, settings.text_of("parser_firstline")) {
            Some(pattern) => {
                let mut stage = BlockBody::default();
                stage.set("firstline", quote(&pattern));
                stages.block("stage.multiline", stage);
            }
            None => filters::unknown_parser(converter, line),
        }
    }
    if !parser.is_empty() {
        filters::add_parser_stages(pipeline, converter, line, parser, stages);
    }
}

fn convert_journal(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const FIELDS: &[FieldMapping] = &[
        text("path"),
        elsewhere("systemd_filter"),
        elsewhere("systemd_filter_type"),
        inexact(
            "read_from_tail",
            "the last 7 hours of the journal are read; see `max_age`",
        ),
        ignored("max_entries", "entries are forwarded as they arrive"),
        ignored("max_fields", "only the fields that are used become labels"),
        ignored("lowercase", "only the fields that are used become labels"),
        ignored(
            "strip_underscores",
            "only the fields that are used become labels",
        ),
    ];

    let mut body = convert_settings(converter, FIELDS, source.settings);

    let filters = source
        .settings
        .get("systemd_filter")
        .map(YamlNode::elements);
    let filters: Vec<_> = filters
        .unwrap_or_default()
        .iter()
        .filter_map(YamlNode::text)
        .collect();

    let field_of = |filter: &str| filter.split('=').next().map(ToOwned::to_owned);
    let fields: BTreeSet<_> = filters.iter().copied().map(field_of).collect();
    let is_and = source
        .settings
        .text_of("systemd_filter_type")
        .eq_ignore_ascii_case("and");
    if fields.len()
        != if is_and {
            filters.len()
        } else {
            filters.len().min(1)
        }
    {
        let message = "`systemd_filter` is not converted: the generated configuration combines \
            values of one field with OR, and different fields with AND";
        converter.report.inexact(source.settings.line, message);
    }

    if !filters.is_empty() {
        body.set(
            "matches",
            converter.variables.expression(&filters.join(" ")),
        );
    }

    let strip = is_on(source.settings, "strip_underscores");
    let rule = |path: &String| {
        let field = path.to_lowercase();
        let is_field = path.starts_with('_')
            || path
                .chars()
                .all(|character| character.is_ascii_uppercase() || character == '_')
            || is_on(source.settings, "lowercase");

        // The journal's trusted fields start with an underscore.
        let trusted_fields = [
            "systemd_unit",
            "hostname",
            "comm",
            "pid",
            "uid",
            "gid",
            "exe",
            "cmdline",
            "transport",
        ];
        let underscore = if strip && trusted_fields.contains(&field.as_str()) {
            "_"
        } else {
            ""
        };
        is_field.then(|| {
            events::copy_label_rule(
                &format!("__journal_{underscore}{field}"),
                &extracted_name(path),
            )
        })
    };

    let rules = pipeline.read.iter().filter_map(rule).collect();
    add_relabel(pipeline, source, rules, &mut body);
    add_log_source(
        pipeline,
        converter,
        source,
        "loki.source.journal",
        body,
        BlockBody::default(),
    );
}

fn convert_syslog(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("listen"),
        elsewhere("port"),
        elsewhere("mode"),
        ignored("parser", "the syslog format is detected automatically"),
        ignored("format", "the syslog format is detected automatically"),
        unsupported("path", "Unix sockets are not supported"),
        ignored(
            "receive_buffer_size",
            "the largest buffer that the system allows is used",
        ),
        inexact("raw_message_key", "log lines have no named fields"),
        unsupported(
            "source_address_key",
            "copy `__syslog_connection_ip_address` to a label with a relabel rule",
        ),
        ignored("unix_perm", "Unix sockets are not supported"),
    ];
    const META: &[(&str, &str)] = &[
        ("host", "__syslog_message_hostname"),
        ("ident", "__syslog_message_app_name"),
        ("msgid", "__syslog_message_msg_id"),
        ("pid", "__syslog_message_proc_id"),
        ("pri", "__syslog_message_severity"),
    ];

    convert_settings(converter, FIELDS, source.settings);
    if pipeline.read.contains("pri") {
        let message = "`pri` becomes the name of the severity rather than the numeric priority";
        converter.report.inexact(source.settings.line, message);
    }

    let mut listener = BlockBody::default();
    listener.set(
        "address",
        format_address(converter, source.settings, "5140"),
    );
    listener.set("use_incoming_timestamp", "true");
    match source.settings.text_of("mode").to_lowercase().as_str() {
        "udp" => listener.set("protocol", quote("udp")),
        "tcp" => {}
        _ => {
            let message = "Unix sockets are not supported; set `mode` to `udp` or `tcp`";
            converter.report.error(source.settings.line, message);
        }
    }

    let mut body = BlockBody::default();
    body.block("listener", listener);
    let rules = events::field_relabel_rules(&pipeline.read, META);
    add_relabel(pipeline, source, rules, &mut body);
    add_log_source(
        pipeline,
        converter,
        source,
        "loki.source.syslog",
        body,
        BlockBody::default(),
    );
}

/// Returns an expression for an input's listen address.
fn format_address(converter: &Converter, settings: &YamlNode, port: &str) -> String {
    let or = |key: &str, default: &str| match settings.text_of(key) {
        "" => default.to_owned(),
        text => text.to_owned(),
    };
    let address = format!("{}:{}", or("listen", "0.0.0.0"), or("port", port));
    converter.variables.expression(&address)
}

fn kubernetes_events(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const ACCOUNT: &str = "the pod's service account is used; see the `client` block";
    const FIELDS: &[FieldMapping] = &[
        elsewhere("kube_namespace"),
        ignored("kube_url", ACCOUNT),
        ignored("kube_ca_file", ACCOUNT),
        ignored("kube_ca_path", ACCOUNT),
        ignored("kube_token_file", ACCOUNT),
        ignored("kube_token_ttl", ACCOUNT),
        ignored(
            "kube_request_limit",
            "Corten watches Kubernetes events instead of polling for them",
        ),
        ignored(
            "kube_retention_time",
            "Corten watches Kubernetes events instead of polling for them",
        ),
        ignored(
            "kube_watch_timeout",
            "Corten watches Kubernetes events instead of polling for them",
        ),
        ignored(
            "interval_sec",
            "Corten watches Kubernetes events instead of polling for them",
        ),
        ignored(
            "interval_nsec",
            "Corten watches Kubernetes events instead of polling for them",
        ),
    ];

    convert_settings(converter, FIELDS, source.settings);

    let mut body = BlockBody::default();
    if let Some(namespace) = source.settings.get("kube_namespace") {
        body.set("namespaces", list(&[converter.text(namespace)]));
    }

    let component = "loki.source.kubernetes_events";
    add_log_source(
        pipeline,
        converter,
        source,
        component,
        body,
        BlockBody::default(),
    );
}

/// Adds an OTLP receiver with an output for each signal.
fn add_otlp_receiver(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    component: &str,
    signals: &[&'static str],
    mut body: BlockBody,
) {
    let mut output = BlockBody::default();
    for &signal in signals {
        let mut stages = BlockBody::default();
        if signal == "logs" {
            filters::add_stages(
                pipeline,
                converter,
                source.settings,
                &source.tag,
                &mut stages,
            );
        }

        let line = source.settings.line;
        let form = if stages.is_empty() {
            DataModel::Signal(signal)
        } else {
            DataModel::Lines
        };
        let receivers = pipeline.receivers(converter, line, &source.tag, form);

        if stages.is_empty() {
            if !receivers.is_empty() {
                output.set(signal, list(&receivers));
            }
            continue;
        }

        stages.set("forward_to", list(&receivers));
        let process = GeneratedBlock::new("loki.process", &source.key, stages);
        pipeline.wiring.transforms.push(process);

        let consumer = wiring::DataConsumer::new(DataModel::Lines, "loki.process", &source.key);
        let receivers = pipeline
            .wiring
            .reach(DataModel::Signal(signal), &[consumer]);
        output.set(signal, list(&receivers));
    }

    body.block("output", output);
    pipeline
        .wiring
        .sources
        .push(GeneratedBlock::new(component, &source.key, body));
}

const SERVER: &[FieldMapping] = &[
    elsewhere("listen"),
    elsewhere("port"),
    elsewhere("host"),
    unsupported(
        "tls",
        "set the server's `tls` block in the generated configuration",
    ),
    ignored("tag_from_uri", "Corten does not route by tag"),
    inexact("tag_key", "Corten does not route by tag"),
    elsewhere("tag_prefix"),
    ignored("raw_traces", "traces are forwarded unchanged"),
    inexact(
        "profiles_support",
        "receive profiles with `pyroscope.receive_http`",
    ),
    inexact(
        "successful_response_code",
        "responses follow the OTLP specification",
    ),
    ignored("http2", "HTTP/2 is always supported"),
    unsupported("shared_key", "authenticate clients in a proxy"),
    unsupported("security.users", "authenticate clients in a proxy"),
    unsupported("self_hostname", "authenticate clients in a proxy"),
    unsupported("unix_path", "Unix sockets are not supported"),
];

fn convert_otlp(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    convert_settings(converter, SERVER, source.settings);
    let mut http = BlockBody::default();
    http.set(
        "endpoint",
        format_address(converter, source.settings, "4318"),
    );
    let mut body = BlockBody::default();
    body.block("http", http);
    let signals = &["metrics", "logs", "traces"];
    add_otlp_receiver(
        pipeline,
        converter,
        source,
        "otelcol.receiver.otlp",
        signals,
        body,
    );
}

fn convert_forward(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const COMPONENT: &str = "otelcol.receiver.fluentforward";
    if !(converter.exists)(COMPONENT) {
        let message = format!(
            "the `forward` input is not converted: this version has no `{COMPONENT}`; have its \
             clients send OTLP"
        );
        converter.report.error(source.settings.line, message);
        return;
    }
    convert_settings(converter, SERVER, source.settings);
    let mut body = BlockBody::default();
    body.set(
        "endpoint",
        format_address(converter, source.settings, "24224"),
    );
    add_otlp_receiver(pipeline, converter, source, COMPONENT, &["logs"], body);
}

/// Adds a scrape of these targets.
fn add_scrape(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    targets: String,
) {
    let mut body = BlockBody::default();
    body.set("targets", targets);
    let plugin = source.settings.text_of("name").to_lowercase();
    let interval = match (source.settings.text_of("scrape_interval"), plugin.as_str()) {
        ("", "node_exporter_metrics") => "5",
        ("", "fluentbit_metrics") => "2",
        ("", _) => "10",
        (interval, _) => interval,
    };
    let interval = match interval.parse::<u64>() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => crate::scalar::normalize_duration(interval)
            .and_then(|interval| syntax::parse_duration(&interval).ok()),
    };
    if let Some(interval) = interval.filter(|interval| !interval.is_zero()) {
        wiring::set_scrape_interval(interval, None, &mut body);
    }
    let line = source.settings.line;
    pipeline.forward(converter, line, &source.tag, DataModel::Series, &mut body);
    let scrape = GeneratedBlock::new("prometheus.scrape", &source.key, body);
    pipeline.wiring.sources.push(scrape);
}

fn convert_scrape(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("host"),
        elsewhere("port"),
        elsewhere("metrics_path"),
        elsewhere("scrape_interval"),
        unsupported(
            "http_user",
            "set `basic_auth` in the generated configuration",
        ),
        unsupported(
            "http_passwd",
            "set `basic_auth` in the generated configuration",
        ),
        unsupported(
            "bearer_token",
            "set `authorization` in the generated configuration",
        ),
    ];

    convert_settings(converter, FIELDS, source.settings);

    let settings = source.settings;
    let host = format!("{}:{}", settings.text_of("host"), settings.text_of("port"));
    let url = format!(
        "http://{}{}",
        host.trim_end_matches(':'),
        settings.text_of("metrics_path")
    );

    let message = "the generated configuration adds `job` and `instance` labels, and the `up` and `scrape_*` series";
    converter.report.inexact(settings.line, message);

    if let Some(target) = wiring::url_to_target(converter, settings.line, &url) {
        add_scrape(pipeline, converter, source, list(&[target]));
    }
}

fn node_exporter(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    let message = "`prometheus.exporter.unix` has other default collectors, and its series get `job` and `instance` labels";
    converter.report.inexact(source.settings.line, message);
    convert_exporter(pipeline, converter, source, "prometheus.exporter.unix");
}

fn convert_own_metrics(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
) {
    let message = "the metrics have different names in Corten; update the dashboards and alerts that use \
         them";
    converter.report.inexact(source.settings.line, message);
    convert_exporter(pipeline, converter, source, "prometheus.exporter.self");
}

fn convert_exporter(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    source: &TaggedInput<'_>,
    component: &str,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("scrape_interval"),
        elsewhere("path.procfs"),
        elsewhere("path.sysfs"),
        elsewhere("path.rootfs"),
        unsupported(
            "path.textfile",
            "set `directory` in the `textfile` block of the generated configuration",
        ),
        unsupported(
            "metrics",
            "select collectors with `set_collectors` in the generated configuration",
        ),
        ignored("scrape_on_start", "metrics are collected on each scrape"),
    ];
    const PATHS: &[FieldMapping] = &[
        text("path.procfs").named("procfs_path"),
        text("path.sysfs").named("sysfs_path"),
        text("path.rootfs").named("rootfs_path"),
    ];

    convert_settings(converter, FIELDS, source.settings);

    let body = converter.part(PATHS, source.settings);
    pipeline
        .wiring
        .sources
        .push(GeneratedBlock::new(component, &source.key, body));

    let targets = format!("{component}.{}.targets", source.key);
    add_scrape(pipeline, converter, source, targets);
}
