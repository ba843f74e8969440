//! Converts Grafana Agent static mode. Its metrics, logs and traces sections are rewritten as
//! Prometheus, Promtail and Collector configurations and passed to those converters.

mod exporters;
mod integrations;
mod traces;

use crate::{
    Exists,
    body::BlockBody,
    otelcol, prometheus, promtail,
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{
        Converter, FieldMapping, also, block, elsewhere, group, ignored, moved, text, unsupported,
    },
    yaml::{NodeContent, YamlNode},
};

const FILE: &[FieldMapping] = &[
    elsewhere("server"),
    elsewhere("integrations"),
    group(
        "metrics",
        &[
            group(
                "global",
                &[also(prometheus::GLOBALS), elsewhere("remote_write")],
            ),
            elsewhere("configs"),
            moved("wal_directory", "use the `--storage.path` flag"),
            ignored("wal_cleanup_age", SINGLE_WAL),
            ignored("wal_cleanup_period", SINGLE_WAL),
            unsupported(
                "scraping_service",
                "enable `clustering` in each `prometheus.scrape` and set the `--cluster.*` \
                 flags",
            ),
        ],
    ),
    group(
        "logs",
        &[
            group(
                "global",
                &[elsewhere("clients"), elsewhere("file_watch_config")],
            ),
            elsewhere("configs"),
            elsewhere("positions_directory"),
        ],
    ),
    group("traces", &[elsewhere("configs")]),
    unsupported("agent_management", "use the `remotecfg` block"),
];

const SINGLE_WAL: &str = "Corten has a single WAL, which is truncated automatically";

const SERVER: &[FieldMapping] = &[
    elsewhere("log_level"),
    elsewhere("log_format"),
    elsewhere("http_tls_config"),
    unsupported("grpc_tls_config", "the admin server has no gRPC listener"),
];

const METRICS: &[FieldMapping] = &[
    elsewhere("name"),
    elsewhere("scrape_configs"),
    elsewhere("remote_write"),
    unsupported(
        "host_filter",
        "select this host's targets with a rule in `relabel_configs`",
    ),
    ignored(
        "host_filter_relabel_configs",
        "`host_filter` is not supported",
    ),
    ignored("wal_truncate_frequency", SINGLE_WAL),
    ignored("min_wal_time", SINGLE_WAL),
    ignored("max_wal_time", SINGLE_WAL),
    ignored(
        "remote_flush_deadline",
        "data that is unsent at shutdown stays in the WAL",
    ),
    ignored(
        "write_stale_on_shutdown",
        "series go stale unless another node or the restarted process continues them",
    ),
];

const LOGS: &[FieldMapping] = &[
    elsewhere("name"),
    elsewhere("clients"),
    elsewhere("positions"),
    elsewhere("scrape_configs"),
    elsewhere("target_config"),
    elsewhere("limits_config"),
];

/// Converts a configuration.
pub(crate) fn convert(root: &YamlNode, exists: Exists) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Braces, exists);
    converter.convert(FILE, root);
    let mut body = BlockBody::default();

    for instance in list_instances(root, "metrics") {
        converter.convert(METRICS, instance);
        let prefix = format!("metrics_{}", instance_name(&mut converter, instance));
        prometheus::add_components(
            &mut converter,
            &build_prometheus_config(root, instance),
            &prefix,
            &mut body,
        );
    }

    for instance in list_instances(root, "logs") {
        converter.convert(LOGS, instance);
        let prefix = format!("logs_{}", instance_name(&mut converter, instance));
        promtail::add_components(
            &mut converter,
            &build_promtail_config(root, instance),
            &prefix,
            &mut body,
        );
    }

    integrations::convert(&mut converter, root, &mut body);

    let trace_instances = list_instances(root, "traces");
    for instance in trace_instances {
        let collector = traces::build_collector_config(&mut converter, root, instance);
        let prefix = if trace_instances.len() > 1 {
            instance.text_of("name")
        } else {
            ""
        };
        otelcol::add_components(&mut converter, &collector, prefix, &mut body);
    }

    convert_server(&mut converter, root, &mut body);
    (converter, body)
}

/// Returns the instances in the `metrics`, `logs` or `traces` section.
fn list_instances<'a>(root: &'a YamlNode, section: &str) -> &'a [YamlNode] {
    let configs = root.get(section).and_then(|section| section.get("configs"));
    configs.map(YamlNode::elements).unwrap_or_default()
}

fn instance_name<'a>(converter: &mut Converter, instance: &'a YamlNode) -> &'a str {
    let name = instance.text_of("name");
    if name.is_empty() {
        let message = "this Grafana Agent instance requires a `name`";
        converter
            .report
            .add(DiagnosticLevel::Critical, instance.line, message);
    }
    name
}

/// Returns an instance's setting, falling back to `global`.
fn own_or_global(
    root: &YamlNode,
    section: &str,
    instance: &YamlNode,
    key: &str,
) -> Option<YamlNode> {
    let global = root.get(section).and_then(|section| section.get("global"));
    let global = global.and_then(|global| global.get(key));
    instance.get(key).or(global).cloned()
}

/// Returns the scrape job defaults in `metrics.global`.
fn scrape_defaults(root: &YamlNode) -> Option<YamlNode> {
    let mut global = root.get("metrics")?.get("global")?.clone();
    global.remove("remote_write");
    Some(global)
}

fn build_prometheus_config(root: &YamlNode, instance: &YamlNode) -> YamlNode {
    let write = own_or_global(root, "metrics", instance, "remote_write");
    YamlNode::map(
        instance.line,
        [
            ("global".to_owned(), scrape_defaults(root)),
            (
                "scrape_configs".to_owned(),
                instance.get("scrape_configs").cloned(),
            ),
            ("remote_write".to_owned(), write),
        ],
    )
}

fn build_promtail_config(root: &YamlNode, instance: &YamlNode) -> YamlNode {
    let logs = root.get("logs");
    let directory = logs
        .and_then(|logs| logs.get("positions_directory"))
        .and_then(YamlNode::text);
    let positions = directory.map(|directory| {
        let file = format!(
            "{}/{}.yml",
            directory.trim_end_matches('/'),
            instance.text_of("name")
        );
        let file = YamlNode::string(instance.line, &file);
        YamlNode::map(instance.line, [("filename".to_owned(), Some(file))])
    });

    let copy_setting = |key: &str| (key.to_owned(), instance.get(key).cloned());
    YamlNode::map(
        instance.line,
        [
            (
                "clients".to_owned(),
                own_or_global(root, "logs", instance, "clients"),
            ),
            (
                "positions".to_owned(),
                instance.get("positions").cloned().or(positions),
            ),
            (
                "global".to_owned(),
                logs.and_then(|logs| logs.get("global")).cloned(),
            ),
            copy_setting("scrape_configs"),
            copy_setting("target_config"),
            copy_setting("limits_config"),
        ],
    )
}

/// Converts the `server` section.
fn convert_server(converter: &mut Converter, root: &YamlNode, body: &mut BlockBody) {
    const LOGGING: &[FieldMapping] = &[
        text("log_level").named("level").default("info"),
        text("log_format").named("format").default("logfmt"),
    ];
    const HTTP: &[FieldMapping] = &[block(
        "http_tls_config",
        &[
            text("cert_file"),
            text("key_file"),
            text("client_ca_file"),
            text("client_auth_type"),
            text("min_version"),
            unsupported(
                "prefer_server_cipher_suites",
                "the client's cipher suite preference is used",
            ),
        ],
    )
    .named("tls")];

    let Some(server) = root.get("server") else {
        return;
    };
    if !matches!(server.content, NodeContent::Map(_)) {
        return;
    }

    converter.convert(SERVER, server);
    for (name, fields) in [("logging", LOGGING), ("http", HTTP)] {
        let arguments = converter.part(fields, server);
        if !arguments.is_empty() {
            body.block(name, arguments);
        }
    }
}
