//! Converts Promtail's non-file inputs.

mod services;

pub(super) use services::convert as services;

use super::JobConversion;
use crate::{
    body::{BlockBody, GeneratedBlock, quote},
    discovery::{DOCKER, numbered_label},
    http_client::{CLIENT, TLS},
    table::{
        Converter, FieldMapping, also, block, boolean, bytes, duration, elsewhere, ignored, map,
        moved, number, text, unsupported,
    },
    yaml::YamlNode,
};

pub(super) const MISSING: &str =
    "keep this job in Promtail or Alloy and push to a `loki.source.api` in Corten";

const JOURNAL: &[FieldMapping] = &[
    boolean("json").named("format_as_json"),
    duration("max_age").required(),
    text("path"),
    text("matches"),
    map("labels"),
];

const SYSLOG: &[FieldMapping] = &[
    text("listen_address").named("address"),
    text("listen_protocol").named("protocol").default("tcp"),
    duration("idle_timeout").default("120s"),
    boolean("label_structured_data"),
    map("labels"),
    boolean("use_incoming_timestamp"),
    boolean("use_rfc5424_message"),
    number("max_message_length"),
    block("tls_config", TLS),
    text("syslog_format").default("rfc5424"),
    block(
        "raw_format_options",
        &[boolean("use_null_terminator_delimiter")],
    ),
    block(
        "rfc3164_cisco_components",
        &[
            boolean("enable_all"),
            boolean("message_counter"),
            boolean("sequence_number"),
            boolean("hostname"),
            boolean("second_fractions"),
        ],
    ),
];

const GELF: &[FieldMapping] = &[
    text("listen_address").default("0.0.0.0:12201"),
    boolean("use_incoming_timestamp"),
    elsewhere("labels"),
];

const PUSH: &[FieldMapping] = &[
    elsewhere("server"),
    map("labels"),
    boolean("use_incoming_timestamp"),
    bytes("max_send_msg_size")
        .named("max_send_message_size")
        .default("100MiB"),
];

const SERVER_TLS: &[FieldMapping] = &[
    text("cert").named("cert_pem"),
    text("cert_file"),
    text("key").named("key_pem"),
    text("key_file"),
    text("client_auth_type"),
    text("client_ca_file"),
    text("client_ca"),
];

const HTTP: &[FieldMapping] = &[
    text("http_listen_address").named("listen_address"),
    number("http_listen_port").named("listen_port"),
    number("http_listen_conn_limit").named("conn_limit"),
    duration("http_server_read_timeout").named("server_read_timeout"),
    duration("http_server_write_timeout").named("server_write_timeout"),
    duration("http_server_idle_timeout").named("server_idle_timeout"),
    block("http_tls_config", SERVER_TLS).named("tls"),
];

const GRPC: &[FieldMapping] = &[
    text("grpc_listen_address").named("listen_address"),
    number("grpc_listen_port").named("listen_port"),
    number("grpc_listen_conn_limit").named("conn_limit"),
    duration("grpc_server_max_connection_age").named("max_connection_age"),
    duration("grpc_server_max_connection_age_grace").named("max_connection_age_grace"),
    duration("grpc_server_max_connection_idle").named("max_connection_idle"),
    number("grpc_server_max_recv_msg_size").named("server_max_recv_msg_size"),
    number("grpc_server_max_send_msg_size").named("server_max_send_msg_size"),
    number("grpc_server_max_concurrent_streams").named("server_max_concurrent_streams"),
    block("grpc_tls_config", SERVER_TLS).named("tls"),
];

const NO_EQUIVALENT: &str = "`loki.source.api` has no equivalent setting";
const FOR_ALL: &str = "it is set for the whole process in the `logging` block";

const REFUSED: &[FieldMapping] = &[
    unsupported("http_listen_network", NO_EQUIVALENT),
    unsupported("grpc_listen_network", NO_EQUIVALENT),
    unsupported(
        "tls_cipher_suites",
        "set `cipher_suites` in the `tls` block of the generated configuration",
    ),
    unsupported(
        "tls_min_version",
        "set `min_version` in the `tls` block of the generated configuration",
    ),
    unsupported(
        "http_path_prefix",
        "clients must push to `/loki/api/v1/push`; strip the prefix in a proxy",
    ),
    ignored(
        "register_instrumentation",
        "component metrics are always exposed",
    ),
    ignored(
        "graceful_shutdown_timeout",
        "in-flight requests always complete on shutdown",
    ),
    ignored("grpc_server_keepalive_time", NO_EQUIVALENT),
    ignored("grpc_server_keepalive_timeout", NO_EQUIVALENT),
    ignored("grpc_server_min_time_between_pings", NO_EQUIVALENT),
    ignored("grpc_server_ping_without_stream_allowed", NO_EQUIVALENT),
    moved("log_format", FOR_ALL),
    moved("log_level", FOR_ALL),
    ignored("log_source_ips_enabled", NO_EQUIVALENT),
    ignored("log_source_ips_header", NO_EQUIVALENT),
    ignored("log_source_ips_regex", NO_EQUIVALENT),
    ignored("log_request_at_info_level_enabled", NO_EQUIVALENT),
];

pub(super) fn convert_journal(job: &mut JobConversion<'_>, converter: &mut Converter) {
    let Some(journal) = job.node.entry("journal") else {
        return;
    };
    let mut source = converter.convert(JOURNAL, &journal.value);
    let mut position = BlockBody::default();
    position.set("file", job.positions(converter));
    position.set("name", quote(job.node.text_of("job_name")));
    source.block("legacy_position", position);
    connect_source(job, converter, &mut source);
    job.push("loki.source.journal", source);
}

/// Sets a source's static labels with relabel rules, for components that have no `labels` argument.
fn set_labels(job: &mut JobConversion<'_>, converter: &mut Converter, source: &YamlNode) {
    let labels = source
        .get("labels")
        .map(YamlNode::entries)
        .unwrap_or_default();
    for label in labels {
        if !job.targets.is_empty() {
            // The rules would also apply to the job's files.
            let message = format!(
                "the label `{}` is not set because this job also tails files; split it into \
                 two jobs",
                label.key
            );
            converter.report.warn(label.line, message);
            continue;
        }
        let mut rule = BlockBody::default();
        rule.set("target_label", quote(&label.key));
        // In a replacement, `$` starts a capture group reference.
        let value = converter.text(&label.value).replace('$', "$$");
        rule.set("replacement", value);
        job.presets.push(rule);
    }
}

pub(super) fn push_api(job: &mut JobConversion<'_>, converter: &mut Converter) {
    let Some(push) = job.node.entry("loki_push_api") else {
        return;
    };
    let mut source = BlockBody::default();
    convert_servers(converter, &push.value, &mut source);
    source.append(converter.convert(PUSH, &push.value));
    connect_source(job, converter, &mut source);
    job.push("loki.source.api", source);
}

/// Converts server settings to `http` and `grpc` blocks.
fn convert_servers(converter: &mut Converter, settings: &YamlNode, source: &mut BlockBody) {
    const SERVER: &[FieldMapping] = &[also(REFUSED), also(HTTP), also(GRPC)];
    let empty_node = YamlNode::empty(settings.line);
    let server = settings.get("server").unwrap_or(&empty_node);
    converter.convert(SERVER, server);
    source.block("http", converter.part(HTTP, server));
    let grpc = converter.part(GRPC, server);
    if !grpc.is_empty() {
        source.block("grpc", grpc);
    }
}

pub(super) fn convert_syslog(job: &mut JobConversion<'_>, converter: &mut Converter) {
    let Some(syslog) = job.node.entry("syslog") else {
        return;
    };
    let mut source = BlockBody::default();
    source.block("listener", converter.convert(SYSLOG, &syslog.value));
    connect_source(job, converter, &mut source);
    job.push("loki.source.syslog", source);
}

pub(super) fn convert_gelf(job: &mut JobConversion<'_>, converter: &mut Converter) {
    let Some(gelf) = job.node.entry("gelf") else {
        return;
    };
    let mut source = converter.convert(GELF, &gelf.value);
    set_labels(job, converter, &gelf.value);
    connect_source(job, converter, &mut source);
    job.push("loki.source.gelf", source);
}

/// Adds a discovery component and a source for each Docker daemon.
pub(super) fn convert_docker(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const READ: &[FieldMapping] = &[text("host"), duration("refresh_interval").default("60s")];
    let engines = job
        .node
        .get("docker_sd_configs")
        .map(YamlNode::elements)
        .unwrap_or_default();
    for (at, engine) in engines.iter().enumerate() {
        let label = numbered_label(&job.label, at);
        let find = converter.convert(DOCKER, engine);
        job.body
            .push(GeneratedBlock::new("discovery.docker", &label, find));
        let mut read = converter.part(READ, engine);
        read.set("targets", format!("discovery.docker.{label}.targets"));
        let client = converter.part(CLIENT, engine);
        if !client.is_empty() {
            read.block("http_client_config", client);
        }
        read.set("legacy_positions_file", job.positions(converter));
        connect_source(job, converter, &mut read);
        job.body
            .push(GeneratedBlock::new("loki.source.docker", &label, read));
    }
}

/// Sets a source's receivers and relabel rules.
fn connect_source(job: &mut JobConversion<'_>, converter: &mut Converter, source: &mut BlockBody) {
    source.set("forward_to", job.receivers(converter));
    if let Some(rules) = job.rules(converter) {
        source.set("relabel_rules", format!("{rules}.rules"));
    }
}
